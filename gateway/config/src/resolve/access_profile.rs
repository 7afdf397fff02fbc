//! `access_profiles`.
//!
//! A key is built with its profile's providers, tools and limits as if they were its own, so requests
//! pay nothing for a profile. In return, a change of the profile builds its keys again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use policy::ScopeKind;
use serde_json::json;

use super::key::{KeyPlan, grants};
use super::limit::{LimitFields, check_models, scope};
use super::mcp_access::tool_list;
use super::unknown_name::unknown;
use super::{Checks, EntityNames};
use crate::file::ConfigFile;
use crate::index::{EntityKind, Member, RecordKind};
use crate::live::LiveConfig;
use crate::problem::FieldPath;

pub(super) fn check_all(checks: &mut Checks<'_>, names: &EntityNames, file: &ConfigFile) {
    let mut seen = BTreeMap::new();
    for (index, profile) in file.access_profiles.iter().enumerate() {
        let at = FieldPath::root().key("access_profiles").index(index);
        checks.once(&mut seen, "access profile", &profile.name, &at.key("name"));
        grants(
            checks,
            names,
            &at,
            (ScopeKind::VirtualKeyProvider, &profile.name),
            &profile.providers,
        );
        let limits = LimitFields(&profile.rate_limits, &profile.budgets);
        check_models(checks, names, &at, limits);
        tool_list(checks, names, &at, profile.mcp.as_ref());
        scope(checks, &at, ScopeKind::VirtualKey, &profile.name, limits);
    }
}

/// Adds the providers, tools and limits of a key's access profile, unless the key has its own. The
/// limits of a team member's profile count per person, even if an operator has given the key another
/// profile.
pub(super) fn inherit(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    member: Option<&Member>,
    key: &mut KeyPlan,
) {
    let mut find = |name: &str| {
        let profile = names.access_profiles.get(name);
        if profile.is_none() {
            // A missing profile is never tolerated, because the key would escape that profile's limits.
            checks.problem(
                &at.key("access_profile"),
                unknown(
                    EntityKind::AccessProfile,
                    name,
                    names.access_profiles.keys(),
                ),
            );
        }
        profile
    };
    let of_key = key
        .options
        .as_ref()
        .and_then(|it| find(it.access_profile.as_deref()?));
    let of_person = member.and_then(|member| {
        let assignment = member.assignment.as_ref()?;
        Some((
            member.person.as_str(),
            assignment,
            find(assignment.access_profile.as_deref()?)?,
        ))
    });
    if of_key.is_none() && of_person.is_none() {
        return;
    }
    // The problems of a profile are reported once, at the profile.
    let quiet = &mut Checks::new(checks.source, checks.references, checks.ring);
    if let Some((person, _, profile)) = of_person {
        key.person_scope = Some(scope(
            quiet,
            at,
            ScopeKind::Person,
            person,
            LimitFields(&profile.rate_limits, &profile.budgets),
        ));
    }
    let Some(profile) = of_key else {
        return;
    };
    let shared = of_person.filter(|(.., theirs)| theirs.name == profile.name);
    let owner = shared.map_or(
        (ScopeKind::VirtualKeyProvider, &*key.name),
        |(person, ..)| (ScopeKind::Person, person),
    );
    let mut inherited = grants(quiet, names, at, owner, &profile.providers);
    inherited.retain(|grant| {
        key.grants.iter().all(|own| own.provider != grant.provider)
            && shared.is_none_or(|(_, assignment, _)| assignment.allows(&grant.provider))
    });
    key.grants.extend(inherited);
    if shared.is_none() {
        let written = LimitFields(&profile.rate_limits, &profile.budgets);
        let mut limits = scope(quiet, at, ScopeKind::VirtualKey, &key.name, written).limits;
        limits.retain(|limit| key.scope.limits.iter().all(|own| own.id != limit.id));
        key.scope.limits.extend(limits);
    }
    if key.tools.is_none() {
        key.tools = tool_list(quiet, names, at, profile.mcp.as_ref()).map(Arc::new);
    }
}

impl LiveConfig {
    pub fn has_access_profiles(&self) -> bool {
        !self.entries.names().access_profiles.is_empty()
    }
}

/// Returns the keys whose access profile or team membership may have changed. It scans all keys only if
/// a profile or the list of providers has changed.
pub(super) fn outdated_keys(before: &EntityNames, live: &LiveConfig) -> Vec<Arc<str>> {
    let now = &live.entries.names().access_profiles;
    let changed = before
        .access_profiles
        .iter()
        .filter(|(name, old)| json!(now.get(*name)) != json!(old));
    let changed = BTreeSet::from_iter(changed.map(|(name, _)| &**name));
    let (old, new) = (&before.memberships, &live.entries.names().memberships);
    let affects_people = live.entries.has_stored(RecordKind::Login)
        && (!changed.is_empty() || old.providers != new.providers);
    let keys = (affects_people || !changed.is_empty())
        .then(|| live.policy.keys())
        .into_iter()
        .flatten();
    let of_profiles = keys.filter(|key| {
        affects_people && key.person().is_some()
            || key.access_profile().is_some_and(|it| changed.contains(it))
    });
    // Rebuild only the keys of people whose team, customer or providers have changed. Comparing those costs
    // far less than building a key, and most changes to teams affect nobody.
    let people =
        (!affects_people && old != new).then(|| live.entries.all_stored(RecordKind::Person));
    let moved = people.into_iter().flatten().filter(|(name, _)| {
        let person = live.entries.person(name);
        person.is_none_or(|it| old.assign(&it) != new.assign(&it))
    });
    let of_moved = moved.flat_map(|(name, _)| live.policy.keys_of_person(name));
    of_profiles
        .chain(of_moved)
        .map(|key| key.name.clone())
        .collect()
}
