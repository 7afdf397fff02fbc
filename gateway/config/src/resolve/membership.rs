//! Maps a person's OpenID Connect groups to a team or customer, and to the teams that they lead.
//!
//! The mapping comes from `members` and `leads` of teams, and from `teams` and `customers` of
//! `admin.oidc`. A person gets at most one team: the alphabetically first that matches. For example,
//! Ann's groups are in the `members` of `search` and `ads`, and `admin.oidc` maps her to `web`. She
//! belongs to `ads`. A customer applies only to a person without a team.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::{Checks, EntityNames};
use crate::file::{ConfigFile, OidcIssuer};
use crate::index::{Assignment, EntityKind, PersonRecord};
use crate::problem::FieldPath;

/// Everything that decides which team, customer and providers a person gets. Personal keys are rebuilt
/// when it changes.
#[derive(Debug, Default, PartialEq)]
pub struct Memberships {
    /// The teams whose `members` name each group.
    members: BTreeMap<String, Vec<TeamGroup>>,
    /// The teams whose `leads` name each group.
    leads: BTreeMap<String, Vec<TeamGroup>>,
    /// The mappings of `admin.oidc`, by issuer name.
    issuers: BTreeMap<String, IssuerMapping>,
    teams: BTreeSet<Arc<str>>,
    customers: BTreeSet<Arc<str>>,
    /// The names of all providers, in the order of the configuration.
    pub(crate) providers: Vec<String>,
}

/// A team that names a group in its `members` or `leads`.
#[derive(Clone, Debug, PartialEq)]
struct TeamGroup {
    team: String,
    /// The issuer that the group must come from. `None` accepts any, which is allowed only with one
    /// issuer.
    issuer: Option<String>,
    access_profile: Option<String>,
}

/// The fields of an entry of `admin.oidc` that decide the access of personal keys.
#[derive(Debug, PartialEq)]
struct IssuerMapping {
    teams: BTreeMap<String, String>,
    customers: BTreeMap<String, String>,
    providers: Option<Vec<String>>,
}

impl Memberships {
    /// Returns what a person's groups entitle them to, or `None` if they have neither a team nor a
    /// customer.
    pub(crate) fn assign(&self, person: &PersonRecord) -> Option<Assignment> {
        let by_issuer = self
            .by_issuer(&person.issuer, &person.groups)
            .unwrap_or_else(|| person.by_issuer.clone());
        let mapped_team = by_issuer.team.filter(|name| self.teams.contains(&**name));
        let listed =
            matching(&self.members, &person.issuer, &person.groups).min_by_key(|it| &it.team);
        let listed =
            listed.filter(|it| mapped_team.as_ref().is_none_or(|mapped| it.team <= *mapped));
        let team = listed.map(|it| it.team.clone()).or(mapped_team);
        let customer = by_issuer
            .customer
            .filter(|name| team.is_none() && self.customers.contains(&**name));
        (team.is_some() || customer.is_some()).then(|| Assignment {
            team,
            customer,
            access_profile: listed.and_then(|it| it.access_profile.clone()),
            providers: by_issuer.providers,
        })
    }

    /// Returns what the issuer's entry in `admin.oidc` assigns to these groups, or `None` if this node
    /// has no such entry.
    pub fn by_issuer(&self, issuer: &str, groups: &[String]) -> Option<Assignment> {
        let mapping = self.issuers.get(issuer)?;
        let first = |by_group: &BTreeMap<String, String>| {
            let group = groups
                .iter()
                .filter(|it| by_group.contains_key(*it))
                .min()?;
            by_group.get(group).cloned()
        };
        Some(Assignment {
            team: first(&mapping.teams),
            customer: first(&mapping.customers),
            access_profile: None,
            providers: mapping.providers.clone(),
        })
    }

    /// Returns the teams that someone with these groups leads.
    pub fn led_teams(&self, issuer: &str, groups: &[String]) -> Vec<String> {
        matching(&self.leads, issuer, groups)
            .map(|it| it.team.clone())
            .collect()
    }

    /// Returns true if the group appears in a team's `members` or `leads`, or in the issuer's `teams`
    /// or `customers`.
    pub(crate) fn knows(&self, issuer: &str, group: &String) -> bool {
        let groups = std::slice::from_ref(group);
        [&self.members, &self.leads]
            .iter()
            .any(|by_group| matching(by_group, issuer, groups).next().is_some())
            || self
                .by_issuer(issuer, groups)
                .is_some_and(|it| it.team.or(it.customer).is_some())
    }
}

fn matching<'a>(
    by_group: &'a BTreeMap<String, Vec<TeamGroup>>,
    issuer: &'a str,
    groups: &'a [String],
) -> impl Iterator<Item = &'a TeamGroup> {
    let all = groups
        .iter()
        .filter_map(|group| by_group.get(group))
        .flatten();
    all.filter(move |it| it.issuer.as_ref().is_none_or(|name| name == issuer))
}

pub(super) fn memberships(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &ConfigFile,
) -> Memberships {
    let mapping = |it: &OidcIssuer| IssuerMapping {
        teams: it.teams.clone(),
        customers: it.customers.clone(),
        providers: it.providers.clone(),
    };
    let mut all = Memberships {
        issuers: file
            .admin
            .oidc
            .iter()
            .map(|it| (it.name.clone(), mapping(it)))
            .collect(),
        teams: names.teams.clone(),
        customers: names.customers.clone(),
        providers: file.providers.iter().map(|it| it.name.clone()).collect(),
        ..Memberships::default()
    };
    for (index, team) in file
        .teams
        .iter()
        .enumerate()
        .filter(|(_, team)| names.has_team(&team.name))
    {
        let members = team
            .members
            .as_ref()
            .map(|it| (&it.groups, &it.issuer, it.access_profile.clone()));
        let leads = team.leads.as_ref().map(|it| (&it.groups, &it.issuer, None));
        for (field, people, by_group) in [
            ("members", members, &mut all.members),
            ("leads", leads, &mut all.leads),
        ] {
            let Some((groups, issuer, access_profile)) = people else {
                continue;
            };
            let entry = TeamGroup {
                team: team.name.clone(),
                issuer: issuer.clone(),
                access_profile,
            };
            if is_usable(
                checks,
                names,
                &FieldPath::root().key("teams").index(index).key(field),
                &entry,
                &file.admin.oidc,
            ) {
                for group in groups {
                    by_group
                        .entry(group.clone())
                        .or_default()
                        .push(entry.clone());
                }
            }
        }
    }
    all
}

/// Checks a team's `members` or `leads`. Returns false if the entry must be ignored, because it would
/// grant more access than its author meant.
fn is_usable(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    entry: &TeamGroup,
    issuers: &[OidcIssuer],
) -> bool {
    match &entry.issuer {
        None if issuers.len() > 1 => {
            checks.unsafe_setting(at, "needs `issuer`, because `admin.oidc` has several, and each can have a group of any name");
            return false;
        }
        // A node without any issuer serves no sign-ins, so an unknown issuer is no mistake there.
        Some(name) if !issuers.is_empty() && issuers.iter().all(|it| it.name != *name) => {
            checks.warning(
                &at.key("issuer"),
                super::unknown_name::no_such("issuer", name, issuers.iter().map(|it| &it.name)),
            );
        }
        _ => {}
    }
    let missing = entry
        .access_profile
        .as_deref()
        .filter(|name| !names.access_profiles.contains_key(*name));
    if let Some(name) = missing {
        checks.missing_name(
            &at.key("access_profile"),
            EntityKind::AccessProfile,
            name,
            names.access_profiles.keys(),
        );
    }
    missing.is_none()
}
