//! Virtual keys that may use only some credentials of a provider.
//!
//! In Tyr, a virtual key may use every credential of its providers. The import
//! therefore creates a separate provider with these credentials, and only such
//! virtual keys get it.

use super::BifrostImport;
use crate::names::Alphabet;
use crate::plan::{Credential, Model, Provider, Target};
use crate::source::SourceNode;

/// A provider with a subset of another provider's credentials.
#[derive(Debug)]
pub(super) struct Split {
    /// Index of the original provider.
    whole: usize,
    /// Indices of its credentials.
    keys: Vec<usize>,
    name: String,
}

impl<'a> BifrostImport<'a> {
    /// Returns the credentials of `provider` in `key_ids`; `None` if all are allowed.
    pub(super) fn tied_to(&mut self, node: &'a SourceNode, provider: usize) -> Option<Vec<usize>> {
        let items = node.items("key_ids");
        if items.is_empty() && self.empty_is_all {
            return None;
        }
        let mut keys = Vec::new();
        for item in items {
            let id = item.as_text().unwrap_or_default();
            if id == "*" {
                return None;
            }
            let known = self.credentials.get(id).into_iter().flatten();
            keys.extend(known.filter(|(at, _)| *at == provider).map(|(_, key)| *key));
        }
        keys.sort_unstable();
        keys.dedup();
        let all = self.plan.providers[provider].keys.len();
        (keys.len() < all).then_some(keys)
    }

    /// Returns the name of the provider that has only these credentials.
    pub(super) fn split(&mut self, node: &'a SourceNode, whole: usize, keys: Vec<usize>) -> String {
        let known = |split: &&Split| split.whole == whole && split.keys == keys;
        if let Some(split) = self.splits.iter().find(known) {
            return split.name.clone();
        }
        let provider = &self.plan.providers[whole];
        let first = keys.first().map_or("", |key| &provider.keys[*key].name);
        let wanted = format!("{}-{first}", provider.name).replace(' ', "-");
        let name = self
            .provider_names
            .fit(&wanted, Alphabet::Provider, |_| true);
        let why = format!(
            "these credentials become the provider `{name}`; the limits of `{0}` do not apply to it, \
             and its clients must send `MODEL` in place of `{0}/MODEL`",
            provider.name
        );
        self.notes
            .at(&node.field("key_ids").unwrap_or(node).at, why);
        self.splits.push(Split {
            whole,
            keys,
            name: name.clone(),
        });
        name
    }

    /// Adds the providers, with the models of the original ones. Rules that send
    /// requests to an original provider get the new one as a target with weight 0,
    /// for the virtual keys that may use only that.
    pub(super) fn finish_splits(&mut self) {
        for split in std::mem::take(&mut self.splits) {
            let whole = &self.plan.providers[split.whole];
            let keys = split
                .keys
                .iter()
                .map(|key| Credential::clone(&whole.keys[*key]));
            let mut provider = Provider {
                name: split.name.clone(),
                kind: whole.kind,
                base_url: whole.base_url.clone(),
                private: whole.private,
                keys: keys.collect(),
                auth: whole.auth.clone(),
                models: whole.models.clone(),
                network: whole.network.clone(),
                ..Provider::default()
            };
            if let [key] = provider.keys.as_mut_slice() {
                key.weight = 1;
            }
            let whole = whole.name.clone();
            let models = self
                .plan
                .models
                .iter()
                .filter(|model| model.provider == whole);
            let models: Vec<Model> = models
                .map(|model| Model {
                    at: model.at.clone(),
                    name: model.name.clone(),
                    provider: split.name.clone(),
                    upstream: model.upstream.clone(),
                    price: model.price.clone(),
                    listed: model.listed.clone(),
                    max_output_tokens: model.max_output_tokens,
                    ..Model::default()
                })
                .collect();
            self.plan.models.extend(models);
            for (_, rule) in &mut self.plan.rules {
                let is_there = |target: &&Target| target.provider.as_ref() == Some(&whole);
                let also = rule.targets.iter().filter(is_there).map(|target| Target {
                    provider: Some(split.name.clone()),
                    model: target.model.clone(),
                    key: None,
                    weight: 0,
                });
                let also: Vec<Target> = also.collect();
                rule.targets.extend(also);
            }
            self.plan.providers.push(provider);
        }
    }
}
