//! Finds the guardrails that would send a key's prompts to a provider which the key may not use.
//!
//! An operator can use a list of `providers` to keep prompts on the premises, so no guardrail may
//! bypass that list. Skipping the guardrail would weaken it, so Tyr refuses the request instead. This
//! module warns the operator before that happens.
//!
//! For example, the team `legal` may use only `vllm`, and a global guardrail calls `openai`. Every
//! request of `legal` would be refused, so the check reports the guardrail and the team.

use std::collections::{BTreeMap, BTreeSet};

use policy::KeyOptions;

use crate::file::{AllowedProvider, ConfigFile};
use crate::live::LiveConfig;
use crate::problem::FieldPath;

/// The search through a running configuration's keys stops after this many warnings.
const WARNINGS_MAX: usize = 100;

/// Maps the text of each warning to the position of its guardrail in `guardrails`.
pub(crate) type ExposureWarnings = BTreeMap<String, usize>;

/// The guardrails that call a provider, and the entities that could use them. Empty if no guardrail
/// calls one.
#[derive(Debug, Default)]
pub(crate) struct Exposures {
    guardrails: Vec<ProviderGuardrail>,
    /// The settings of teams, customers and access profiles, by kind and name.
    levels: BTreeMap<(&'static str, String), Level>,
}

#[derive(Debug)]
struct ProviderGuardrail {
    name: String,
    position: usize,
    provider: String,
    is_global: bool,
    except_providers: Vec<String>,
}

/// The guardrails and provider restrictions that a key inherits from a team, customer or access
/// profile.
#[derive(Debug)]
struct Level {
    guardrails: Vec<String>,
    /// The allowed providers. `None` allows every provider.
    providers: Option<BTreeSet<String>>,
    customer: Option<String>,
}

/// The fields of a virtual key that decide where its prompts may go.
pub(super) struct KeyAccess<'a> {
    pub(super) name: &'a str,
    pub(super) team: Option<&'a str>,
    pub(super) customer: Option<&'a str>,
    pub(super) options: Option<&'a KeyOptions>,
    pub(super) providers: Vec<&'a str>,
}

impl Exposures {
    pub(super) fn new(file: &ConfigFile) -> Self {
        let guardrails = file.guardrails.iter().enumerate();
        let guardrails = Vec::from_iter(guardrails.filter_map(|(position, it)| {
            Some(ProviderGuardrail {
                name: it.name.clone(),
                position,
                provider: it.provider.clone()?,
                is_global: it.global,
                except_providers: it.except_providers.clone(),
            })
        }));
        if guardrails.is_empty() {
            return Self::default();
        }
        let level =
            |guardrails: &[String], providers: &Option<Vec<AllowedProvider>>, customer| Level {
                guardrails: guardrails.to_vec(),
                providers: providers
                    .as_ref()
                    .map(|all| all.iter().map(|it| it.name.clone()).collect()),
                customer,
            };
        let mut levels = BTreeMap::new();
        for it in &file.customers {
            levels.insert(
                ("customer", it.name.clone()),
                level(&it.guardrails, &it.providers, None),
            );
        }
        for it in &file.teams {
            levels.insert(
                ("team", it.name.clone()),
                level(&it.guardrails, &it.providers, it.customer.clone()),
            );
        }
        for it in &file.access_profiles {
            levels.insert(
                ("profile", it.name.clone()),
                level(&it.guardrails, &None, None),
            );
        }
        Self { guardrails, levels }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.guardrails.is_empty()
    }

    /// Returns a warning for each guardrail that would send a key's prompts to a provider that the key may
    /// not use. Such requests are refused.
    pub(super) fn of_key(&self, key: &KeyAccess<'_>) -> ExposureWarnings {
        let level = |kind, name: Option<&str>| self.levels.get_key_value(&(kind, name?.to_owned()));
        let team = level("team", key.team);
        let customer = key
            .customer
            .or(team.and_then(|(_, it)| it.customer.as_deref()));
        let profile = key.options.and_then(|it| it.access_profile.as_deref());
        let levels = [team, level("customer", customer), level("profile", profile)];
        let levels = || levels.iter().flatten();
        let restricted_by = |provider: &str| {
            let bars = |it: &Level| {
                it.providers
                    .as_ref()
                    .is_some_and(|all| !all.contains(provider))
            };
            let owner = levels().find(|(_, it)| bars(it));
            let owner = owner.map(|((kind, name), _)| (*kind, name.as_str()));
            owner.or((!key.providers.contains(&provider)).then_some(("virtual key", key.name)))
        };
        let mut warnings = ExposureWarnings::new();
        for guardrail in &self.guardrails {
            let ProviderGuardrail { name, provider, .. } = guardrail;
            let mut own = key.options.iter().flat_map(|it| &it.content.guardrails);
            let applies = guardrail.is_global
                || own.any(|it| **it == **name)
                || levels().any(|(_, it)| it.guardrails.contains(name));
            let is_checked = |used: &&str| {
                restricted_by(used).is_none()
                    && !guardrail.except_providers.iter().any(|it| it == used)
            };
            if let Some((kind, owner)) = restricted_by(provider)
                && applies
                && key.providers.iter().any(is_checked)
            {
                let warning = format!(
                    "guardrail '{name}' would send prompts to provider '{provider}', which {kind} '{owner}' may not use, so \
                     its requests are refused: add `{{name: {provider}, models: []}}` to its `providers`, or list these in \
                     the guardrail's `except_providers`"
                );
                warnings.insert(warning, guardrail.position);
            }
        }
        warnings
    }
}

/// Returns the warnings about guardrails that would send prompts to a provider that a key may not use. It
/// covers the keys of both the file and the store.
pub fn exposure_warnings(live: &LiveConfig) -> ExposureWarnings {
    let exposures = &live.entries.names().exposures;
    let mut all = ExposureWarnings::new();
    // Skip the scan if no guardrail calls a provider, because there may be a million keys.
    for key in live.policy.keys().take_while(|_| !exposures.is_empty()) {
        all.extend(exposures.of_key(&KeyAccess {
            name: &key.name,
            team: key.team.as_deref(),
            customer: key.customer.as_deref(),
            options: key.options.as_deref(),
            providers: key.grants.iter().map(|grant| &*grant.provider).collect(),
        }));
        if all.len() >= WARNINGS_MAX {
            break;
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
