//! All prompts of a configuration, with their deployments.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::{DEFAULT_LABEL, Prompt, PromptError};

/// Longest part of a name that an error message quotes.
const SHOWN_MAX: usize = 128;

/// The prompts by name.
#[derive(Clone, Debug, Default)]
pub struct PromptLibrary(BTreeMap<Box<str>, NamedPrompt>);

#[derive(Clone, Debug, Default)]
struct NamedPrompt {
    versions: BTreeMap<u32, Arc<Prompt>>,
    /// By label: the weight of each version.
    deployments: BTreeMap<Box<str>, BTreeMap<u32, u32>>,
}

/// How a request names a prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PromptReference<'a> {
    pub name: &'a str,
    pub(crate) version: PromptVersion<'a>,
}

/// Which version of a prompt a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PromptVersion<'a> {
    /// This one.
    Number(u32),
    /// One of the deployment with this label.
    Label(&'a str),
}

impl<'a> PromptReference<'a> {
    /// Reads `greeting`, `greeting@staging` or `greeting@3`.
    pub fn parse(text: &'a str) -> Result<Self, PromptError> {
        let (name, version) = text.split_once('@').unwrap_or((text, DEFAULT_LABEL));
        let malformed = || PromptError::Reference(shown(text));
        if name.is_empty() || version.is_empty() || version.contains('@') {
            return Err(malformed());
        }
        let version = if version.bytes().all(|byte| byte.is_ascii_digit()) {
            PromptVersion::Number(version.parse().map_err(|_| malformed())?)
        } else {
            PromptVersion::Label(version)
        };
        Ok(PromptReference { name, version })
    }
}

impl PromptLibrary {
    /// Adds a version of a prompt.
    pub(crate) fn add(&mut self, name: &str, version: u32, prompt: Prompt) {
        let named = self.0.entry(name.into()).or_default();
        named.versions.insert(version, Arc::new(prompt));
    }

    /// Adds a deployment: the weight of each version, one of which is not zero.
    pub(crate) fn deploy(&mut self, name: &str, label: &str, weights: BTreeMap<u32, u32>) {
        let named = self.0.entry(name.into()).or_default();
        named.deployments.insert(label.into(), weights);
    }

    /// The newest version of a prompt; 0 if there is none.
    pub fn last_version(&self, name: &str) -> u32 {
        let versions = self.0.get(name).map(|named| &named.versions);
        let last = versions.and_then(|versions| versions.last_key_value());
        last.map_or(0, |(version, _)| *version)
    }

    /// The teams of each version of a prompt; `None` for a version that all keys may use.
    pub fn teams_of(&self, name: &str) -> Vec<Option<&[String]>> {
        let versions = self
            .0
            .get(name)
            .into_iter()
            .flat_map(|named| named.versions.values());
        versions.map(|it| it.teams.as_deref()).collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the version that a request uses. If the deployment has several, `point` chooses:
    /// equal numbers get the same version, and evenly distributed ones get each by its weight.
    pub fn find(
        &self,
        reference: PromptReference<'_>,
        team: Option<&str>,
        point: impl FnOnce() -> u64,
    ) -> Result<&Arc<Prompt>, PromptError> {
        // The prompts of other teams look like ones that do not exist.
        let is_allowed = |prompt: &Arc<Prompt>| {
            prompt
                .teams
                .as_ref()
                .is_none_or(|teams| teams.iter().any(|it| Some(it.as_str()) == team))
        };
        let named = self
            .0
            .get(reference.name)
            .filter(|named| named.versions.values().any(is_allowed));
        let named = named.ok_or_else(|| PromptError::Unknown(shown(reference.name)))?;
        let version = match reference.version {
            PromptVersion::Number(version) => version,
            PromptVersion::Label(label) => {
                let weights = named.deployments.get(label);
                let weights = weights.ok_or_else(|| PromptError::Deployment {
                    prompt: reference.name.into(),
                    label: shown(label),
                })?;
                choose(weights, point)
            }
        };
        let prompt = named.versions.get(&version).filter(|it| is_allowed(it));
        prompt.ok_or_else(|| PromptError::Version {
            prompt: reference.name.into(),
            version,
        })
    }
}

/// Chooses a version by weight. Older versions come first, so conversations only move to a newer one
/// while its weight grows.
fn choose(weights: &BTreeMap<u32, u32>, point: impl FnOnce() -> u64) -> u32 {
    let mut used = weights.iter().filter(|(_, weight)| **weight > 0);
    let Some((last, _)) = used.next_back() else {
        return 0;
    };
    if used.next_back().is_none() {
        return *last;
    }
    let total: u128 = weights.values().map(|weight| u128::from(*weight)).sum();
    let mut at = (u128::from(point()) * total) >> 64;
    for (version, weight) in weights {
        let weight = u128::from(*weight);
        if at < weight {
            return *version;
        }
        at -= weight;
    }
    *last
}

fn shown(text: &str) -> Box<str> {
    let short: String = text.chars().take(SHOWN_MAX).collect();
    short.into()
}

#[cfg(test)]
mod tests {
    use gateway_protocol::PromptParameters;
    use proptest::prelude::*;

    use super::*;

    fn library() -> PromptLibrary {
        let mut library = PromptLibrary::default();
        for version in [1, 2, 10] {
            let prompt = Prompt {
                teams: None,
                name: format!("greeting@{version}").into(),
                messages: Vec::new(),
                variables: BTreeMap::new(),
                parameters: PromptParameters::default(),
            };
            library.add("greeting", version, prompt);
        }
        library.deploy("greeting", "production", BTreeMap::from([(1, 1), (2, 0)]));
        library.deploy("greeting", "staging", BTreeMap::from([(2, 1), (10, 1)]));
        library
    }

    #[test]
    fn names_lead_to_a_version() {
        let library = library();
        for (name, point, expected) in [
            ("greeting", u64::MAX, "greeting@1"),
            ("greeting@2", 0, "greeting@2"),
            ("greeting@staging", u64::MAX / 2, "greeting@2"),
            ("greeting@staging", u64::MAX / 2 + 1, "greeting@10"),
            ("greeting@3", 0, "the prompt 'greeting' has no version 3"),
            (
                "greeting@x",
                0,
                "the prompt 'greeting' has no deployment 'x'",
            ),
            ("x@1", 0, "there is no prompt 'x'"),
            ("", 0, "'' is not the name of a prompt"),
            ("a@", 0, "'a@' is not the name of a prompt"),
            ("a@b@c", 0, "'a@b@c' is not the name of a prompt"),
            ("a@99999999999", 0, "'a@99999999999' is not the name"),
        ] {
            let reference = PromptReference::parse(name);
            let found = reference.and_then(|it| library.find(it, None, || point));
            let found = found.map_or_else(|error| error.to_string(), |it| it.name.to_string());
            assert!(found.starts_with(expected), "{name}: {found}");
        }
    }

    proptest! {
        #[test]
        fn a_growing_version_only_gains(point: u64, old in 1..100_u32, new in 0..100_u32, more in 0..100_u32) {
            let of = |new| choose(&BTreeMap::from([(1, old), (2, new)]), || point);
            prop_assert!(of(new) <= of(new + more));
        }

        #[test]
        fn versions_are_chosen_by_weight(weights in prop::collection::btree_map(0..9_u32, 0..9_u32, 1..5)) {
            let total: u32 = weights.values().sum();
            prop_assume!(total > 0);
            let mut found = BTreeMap::new();
            for part in 0..total {
                // The middle of each part of the whole range.
                let point = (u128::from(part * 2 + 1) << 64) / u128::from(total * 2);
                *found.entry(choose(&weights, || point as u64)).or_insert(0) += 1;
            }
            let expected: BTreeMap<u32, u32> = weights.into_iter().filter(|(_, weight)| *weight > 0).collect();
            prop_assert_eq!(found, expected);
        }
    }
}
