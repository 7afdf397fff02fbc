//! Converts LiteLLM's lists of allowed models to Tyr's providers and models.
//!
//! An item of such a list is a name, an alias, a pattern or an access group. Tyr's lists have only names
//! or `*`, so the index holds each imported model with everything that selects it. An entry such as
//! `openai/*` adds the models of the price list, and a placeholder for future ones.

use std::collections::{BTreeMap, BTreeSet};

use policy::name_matches;

use crate::litellm::LiteLlmImport;
use crate::plan::{Grant, Limits, listed_mode, listed_models};
use crate::source::SourceNode;

/// Positions in the index; `None` allows all models.
pub(super) type AllowedModels = Option<BTreeSet<usize>>;

/// Narrows `allowed` to the models that `other` also has.
pub(super) fn intersect(allowed: &mut AllowedModels, other: &AllowedModels) {
    match (allowed.as_mut(), other) {
        (Some(own), Some(other)) => own.retain(|model| other.contains(model)),
        (Some(_), None) => {}
        (None, _) => allowed.clone_from(other),
    }
}

#[derive(Debug)]
struct IndexedModel {
    provider: String,
    /// Its name in Tyr; `None` for the future models of a pattern.
    name: Option<String>,
    /// The names that LiteLLM's clients request it by.
    public_names: Vec<String>,
    /// The `model_name` of the entry that serves it in LiteLLM; empty if there is none.
    entry: String,
}

#[derive(Debug, Default)]
pub(super) struct ModelIndex {
    providers: Vec<String>,
    models: Vec<IndexedModel>,
    /// The entries of each access group of the file.
    access_groups: BTreeMap<String, BTreeSet<String>>,
}

impl ModelIndex {
    /// `mentioned` has the names in the database, which may be older releases of listed models.
    pub(super) fn new(
        file: &LiteLlmImport<'_>,
        root: &SourceNode,
        mentioned: &BTreeSet<&str>,
    ) -> Self {
        let mut index = Self::default();
        for (position, provider) in file.plan.providers.iter().enumerate() {
            index.providers.push(provider.name.clone());
            index.add_entries(file, position);
            index.add_patterns(file, position, mentioned);
        }
        for model in &mut index.models {
            for (alias, target) in &file.aliases {
                if model.public_names.iter().any(|name| name == target) {
                    model.public_names.push((*alias).to_owned());
                }
            }
        }
        for entry in root.items("model_list") {
            let groups = entry
                .field("model_info")
                .and_then(|info| info.texts("access_groups"));
            for group in groups.unwrap_or_default() {
                let members = index.access_groups.entry(group.to_owned()).or_default();
                members.extend(entry.peek("model_name").map(|name| name.trim().to_owned()));
            }
        }
        index
    }

    fn add_entries(&mut self, file: &LiteLlmImport<'_>, position: usize) {
        let provider = &file.plan.providers[position];
        let vendor = file.places[position].source.as_str();
        for model in file
            .plan
            .models
            .iter()
            .filter(|model| model.provider == provider.name)
        {
            let mut public_names = vec![model.name.clone()];
            // LiteLLM infers these vendors from a model's name, so `openai/*` also allows `gpt-4o`.
            if matches!(vendor, "openai" | "anthropic")
                && listed_mode(provider, &model.name).is_some()
            {
                public_names.push(format!("{vendor}/{}", model.name));
            }
            self.models.push(IndexedModel {
                provider: provider.name.clone(),
                name: Some(model.name.clone()),
                public_names,
                entry: model.name.clone(),
            });
        }
    }

    fn add_patterns(
        &mut self,
        file: &LiteLlmImport<'_>,
        position: usize,
        mentioned: &BTreeSet<&str>,
    ) {
        let provider = &file.plan.providers[position];
        for wildcard in file
            .wildcards
            .iter()
            .filter(|wildcard| wildcard.provider == position)
        {
            let vendor = file.places[position].source.as_str();
            let prefix = wildcard
                .public
                .split_once('/')
                .map_or(vendor, |(prefix, _)| prefix);
            let prefix = format!("{prefix}/");
            let mut names: BTreeSet<String> = mentioned
                .iter()
                .map(|name| {
                    name.strip_prefix(prefix.as_str())
                        .unwrap_or(name)
                        .to_owned()
                })
                .filter(|name| !name.contains('*') && listed_mode(provider, name).is_some())
                .chain(listed_models(provider))
                .filter(|name| {
                    provider
                        .models
                        .iter()
                        .any(|pattern| name_matches(pattern, name))
                })
                .collect();
            for model in file
                .plan
                .models
                .iter()
                .filter(|model| model.provider == provider.name)
            {
                names.remove(&model.name);
            }
            for name in names {
                let mut public_names = vec![format!("{prefix}{name}"), name.clone()];
                if !public_names
                    .iter()
                    .any(|name| name_matches(wildcard.public, name))
                {
                    continue;
                }
                // The most specific entry decides which access groups have the model.
                let entry = file
                    .order
                    .iter()
                    .copied()
                    .filter(|entry| public_names.iter().any(|name| name_matches(entry, name)))
                    .filter(|entry| entry.contains('*'))
                    .max_by_key(|entry| entry.len());
                // A name with an entry of its own never reaches the provider of a pattern.
                public_names.retain(|name| !file.names.contains(name.as_str()));
                let is_reachable = public_names
                    .iter()
                    .any(|name| name_matches(wildcard.public, name));
                self.models.push(IndexedModel {
                    provider: provider.name.clone(),
                    name: Some(name),
                    public_names,
                    entry: entry
                        .filter(|_| is_reachable)
                        .unwrap_or_default()
                        .to_owned(),
                });
            }
            self.models.push(IndexedModel {
                provider: provider.name.clone(),
                name: None,
                public_names: vec![wildcard.public.to_owned()],
                entry: wildcard.public.to_owned(),
            });
        }
    }

    /// Returns the models that one item of a list selects.
    pub(super) fn select(&self, item: &str) -> BTreeSet<usize> {
        let group = self.access_groups.get(item);
        let is_selected = |model: &IndexedModel| {
            group.is_some_and(|entries| entries.contains(&model.entry))
                || model
                    .public_names
                    .iter()
                    .any(|name| name_matches(item, name))
        };
        (0..self.models.len())
            .filter(|position| is_selected(&self.models[*position]))
            .collect()
    }

    /// Returns the `models` of a limit on `item`. An unknown name is kept for a model that is added later.
    pub(super) fn limit_selector(&self, item: &str) -> BTreeSet<String> {
        let selected = self
            .select(item)
            .into_iter()
            .map(|position| &self.models[position]);
        let mut names: BTreeSet<String> = selected
            .filter_map(|model| Some(format!("{}/{}", model.provider, model.name.as_ref()?)))
            .collect();
        if names.is_empty() {
            names.insert(item.to_owned());
        }
        names
    }

    pub(super) fn grants(&self, allowed: &AllowedModels) -> Vec<Grant> {
        self.providers
            .iter()
            .map(|provider| Grant {
                provider: provider.clone(),
                models: allowed
                    .as_ref()
                    .and_then(|allowed| self.names_at(provider, allowed)),
                weight: 1,
                limits: Limits::default(),
            })
            .filter(|grant| !grant.models.as_ref().is_some_and(Vec::is_empty))
            .collect()
    }

    /// Returns the allowed models of a provider; `None` if these are all present and future ones.
    fn names_at(&self, provider: &str, allowed: &BTreeSet<usize>) -> Option<Vec<String>> {
        let (granted, denied): (Vec<_>, Vec<_>) = self
            .models
            .iter()
            .enumerate()
            .filter(|(_, model)| model.provider == provider)
            .partition(|(position, _)| allowed.contains(position));
        if denied.is_empty() && granted.iter().any(|(_, model)| model.name.is_none()) {
            return None;
        }
        let names: BTreeSet<_> = granted
            .iter()
            .filter_map(|(_, model)| model.name.clone())
            .collect();
        Some(names.into_iter().collect())
    }
}
