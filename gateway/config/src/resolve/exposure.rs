//! Finds the guardrails that send text to a provider which its owner may not use.
//!
//! A team's `providers` keep its prompts on the premises, but a guardrail calls its own provider
//! regardless. Skipping the check would weaken the guardrail, and a refusal would stop a configuration
//! that works, so Tyr warns.

use std::collections::{BTreeMap, BTreeSet};

use policy::VirtualKey;

use crate::file::{AllowedProvider, ConfigFile};
use crate::live::LiveConfig;
use crate::problem::FieldPath;

/// The text of each warning, and the position of its guardrail.
pub(crate) type ExposureWarnings = BTreeMap<String, usize>;

/// The guardrails that would expose each team or customer, by its kind and name.
#[derive(Debug, Default)]
pub(crate) struct Exposures(BTreeMap<(&'static str, String), Vec<Exposure>>);

#[derive(Debug)]
struct Exposure {
    guardrail: String,
    position: usize,
    /// False if it takes a key or an access profile that names the guardrail.
    is_inherited: bool,
    /// The access profiles that name the guardrail.
    profiles: Vec<String>,
    warning: String,
}

/// The `providers` and `guardrails` of a team or customer.
type OwnerLists<'a> = (&'a Option<Vec<AllowedProvider>>, &'a Vec<String>);

impl Exposures {
    pub(super) fn new(file: &ConfigFile) -> Self {
        let mut exposures = Self::default();
        let mut customers = BTreeMap::new();
        for customer in &file.customers {
            let lists = (&customer.providers, &customer.guardrails);
            exposures.add(file, "customer", &customer.name, &[lists]);
            customers.insert(&customer.name, lists);
        }
        for team in &file.teams {
            let mut levels = vec![(&team.providers, &team.guardrails)];
            levels.extend(team.customer.as_ref().and_then(|name| customers.get(name)));
            exposures.add(file, "team", &team.name, &levels);
        }
        exposures
    }

    fn add(
        &mut self,
        file: &ConfigFile,
        kind: &'static str,
        owner: &str,
        levels: &[OwnerLists<'_>],
    ) {
        let allowed = levels
            .iter()
            .filter_map(|(providers, _)| providers.as_ref())
            .map(|list| BTreeSet::from_iter(list.iter().map(|provider| &provider.name)))
            .reduce(|of_team, of_customer| &of_team & &of_customer);
        let Some(allowed) = allowed else { return };
        for (position, guardrail) in file.guardrails.iter().enumerate() {
            let name = &guardrail.name;
            if let Some(provider) = &guardrail.provider
                && !allowed.contains(provider)
                && !allowed
                    .iter()
                    .all(|used| guardrail.except_providers.contains(used))
            {
                self.0.entry((kind, owner.to_owned())).or_default().push(Exposure {
                    guardrail: name.clone(),
                    position,
                    is_inherited: guardrail.global || levels.iter().any(|(_, names)| names.contains(name)),
profiles: file.access_profiles.iter().filter(|profile| profile.guardrails.contains(name)).map(|profile| profile.name.clone()).collect(),
 warning: format!(
                        "guardrail '{name}' sends the text of {kind} '{owner}' to provider '{provider}', which the {kind} \
                         may not use; list the {kind}'s providers in the guardrail's `except_providers`"
                    ),
                });
            }
        }
    }

    /// The warnings that hold for all keys of an owner.
    pub(super) fn of_owners(&self) -> ExposureWarnings {
        warnings(
            self.0
                .values()
                .flatten()
                .filter(|exposure| exposure.is_inherited),
        )
    }

    /// The warnings about the guardrails that a key or its access profile adds.
    pub(super) fn of_key(
        &self,
        team: Option<&str>,
        customer: Option<&str>,
        options: Option<&policy::KeyOptions>,
    ) -> ExposureWarnings {
        let owner = team
            .map(|name| ("team", name))
            .or(customer.map(|name| ("customer", name)));
        let Some(((kind, name), options)) = owner.zip(options) else {
            return ExposureWarnings::new();
        };
        let exposures = self.0.get(&(kind, name.to_owned())).into_iter().flatten();
        warnings(exposures.filter(|exposure| {
            let is_own = options
                .content
                .guardrails
                .iter()
                .any(|name| **name == exposure.guardrail);
            let is_of_profile = exposure
                .profiles
                .iter()
                .any(|name| Some(&**name) == options.access_profile.as_deref());
            !exposure.is_inherited && (is_own || is_of_profile)
        }))
    }
}

/// All warnings about a running configuration, whose entities come from the file and from the API.
pub fn exposure_warnings(live: &LiveConfig) -> ExposureWarnings {
    let exposures = &live.entries.names().exposures;
    let mut all = exposures.of_owners();
    // There may be a million keys.
    if exposures
        .0
        .values()
        .flatten()
        .any(|exposure| !exposure.is_inherited)
    {
        for key in live.policy.keys() {
            let VirtualKey {
                team,
                customer,
                options,
                ..
            } = &*key;
            all.extend(exposures.of_key(team.as_deref(), customer.as_deref(), options.as_deref()));
        }
    }
    all
}

pub(super) fn provider_field(position: usize) -> FieldPath {
    FieldPath::root()
        .key("guardrails")
        .index(position)
        .key("provider")
}

fn warnings<'a>(exposures: impl Iterator<Item = &'a Exposure>) -> ExposureWarnings {
    exposures
        .map(|exposure| (exposure.warning.clone(), exposure.position))
        .collect()
}
