//! The `models` of a limit.
//!
//! A selector is compared with the model that serves a request, never with the name that the client
//! wrote. One model can be reached under several names, so all of them count: its name in Tyr, its name
//! at the provider, the model behind a deployment, and its name at its maker, each with or without a
//! release date.
//!
//! Selectors keep names instead of `ModelId`s, because a virtual key outlives the models of a snapshot.

use std::sync::Arc;

use sha2::{Digest, Sha256};

use crate::model::{Model, ModelId};
use crate::name_pattern::{name_matches, undated};
use crate::snapshot::Snapshot;

/// The longest list of models that the name of a limit spells out, in characters.
const SPELLED_OUT_MAX: usize = 60;

/// Names of models or aliases. A model's name may begin with `provider/`, and may contain `*`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ModelSelector(Arc<[String]>);

impl ModelSelector {
    /// Returns `None` for an empty list. Order and duplicates do not matter.
    #[must_use]
    pub fn new(patterns: &[String]) -> Option<Self> {
        let mut patterns = patterns.to_vec();
        patterns.sort_unstable();
        patterns.dedup();
        (!patterns.is_empty()).then(|| Self(patterns.into()))
    }

    /// The names, sorted.
    #[must_use]
    pub fn patterns(&self) -> &[String] {
        &self.0
    }

    /// The name of a limit that has none, which sets its counter apart from those of other models.
    /// It is stored, so it must stay the same in every release.
    #[must_use]
    pub fn limit_name(&self) -> String {
        let list = self.0.join(",");
        let Some((end, _)) = list.char_indices().nth(SPELLED_OUT_MAX) else {
            return list;
        };
        let digest = Sha256::digest(list.as_bytes());
        let hash = u32::from_be_bytes([digest[0], digest[1], digest[2], digest[3]]);
        format!("{}~{hash:08x}", &list[..end])
    }

    /// Returns true if requests that `model` serves count in the limit.
    #[must_use]
    pub fn covers(&self, snapshot: &Snapshot, model: &Model) -> bool {
        let provider = &snapshot.provider(model.provider).name;
        // A provider's pattern may serve the model of an entry once more, under its upstream name.
        let is_same = |id: &ModelId| {
            let named = snapshot.model(*id);
            let is_twin = model.is_implicit
                && Self::matches(&named.upstream_name, provider, &model.upstream_name);
            named.provider == model.provider && (named.name == model.name || is_twin)
        };
        let resolves_to_model = |name: &str| {
            let choices = snapshot
                .aliases()
                .get(name)
                .or_else(|| snapshot.names().get(name));
            choices
                .into_iter()
                .flatten()
                .chain(snapshot.qualified().get(name))
                .any(is_same)
        };
        [
            &model.name,
            &model.upstream_name,
            &model.base_model,
            &model.identity,
        ]
        .iter()
        .any(|name| self.covers_name(provider, name))
            || self.0.iter().any(|name| resolves_to_model(name))
    }

    /// The same for one name of a model, which need not be configured.
    #[must_use]
    pub fn covers_name(&self, provider: &str, model: &str) -> bool {
        self.0
            .iter()
            .any(|pattern| Self::matches(pattern, provider, model))
    }

    /// Returns true if one pattern covers one name of a provider's model.
    #[must_use]
    pub fn matches(pattern: &str, provider: &str, model: &str) -> bool {
        let at_provider = pattern
            .strip_prefix(provider)
            .and_then(|rest| rest.strip_prefix('/'));
        // The name of a model may itself contain a slash.
        at_provider
            .into_iter()
            .chain([pattern])
            .any(|pattern| name_matches(pattern, model) || name_matches(pattern, undated(model)))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_covers_its_releases_and_no_other_model() {
        for (pattern, model, expected) in [
            ("gpt-5", "gpt-5-2026-03-05", true),
            ("gpt-5", "gpt-5-mini", false),
            ("gpt-5-2026-03-05", "gpt-5", false),
            ("azure/gpt-*", "gpt-5", true),
            ("openai/gpt-5", "gpt-5", false),
            ("meta/llama", "meta/llama", true),
        ] {
            assert_eq!(
                ModelSelector::matches(pattern, "azure", model),
                expected,
                "{pattern} {model}"
            );
        }
    }

    #[test]
    fn the_name_of_a_limit_is_bounded_and_ignores_the_order() {
        let name = |models: [&str; 2]| {
            ModelSelector::new(&models.map(str::to_owned))
                .unwrap()
                .limit_name()
        };
        assert_eq!(name(["b", "a"]), "a,b");
        let long = "a".repeat(200);
        assert_eq!(name([&long, "b"]).len(), SPELLED_OUT_MAX + 9);
        assert_ne!(name([&long, "b"]), name([&long, "c"]));
    }
}
