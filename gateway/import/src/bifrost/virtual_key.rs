//! Converts Bifrost's `governance.virtual_keys`.

use super::BifrostImport;
use super::limits::Owner;
use super::permissions::{ModelListOwner, Permissions};
use crate::amount::shares;
use crate::names::{Alphabet, NameAllocator};
use crate::plan::{self, Grant, VirtualKey};
use crate::source::SourceNode;

/// A virtual key's grant of one provider, before the weights of all its grants are scaled.
struct GrantDraft {
    grant: Grant,
    permissions: Option<Permissions>,
    /// Weight of the provider in the source.
    weight: u64,
    /// The numerator and the denominator of this address's share of the provider's weight.
    part: (u64, u64),
}

/// Weights are multiplied by this before they are divided among addresses, so that the integer division loses
/// little precision.
const FINE: u64 = 1_000_000;

impl<'a> BifrostImport<'a> {
    pub(super) fn virtual_keys(&mut self, nodes: &'a [SourceNode]) {
        let mut names = NameAllocator::default();
        for node in nodes {
            let wanted = node.text("name").unwrap_or("key");
            let name = names.take(self.notes, &node.at, wanted, Alphabet::Any);
            let id = node.text("id").unwrap_or(wanted);
            self.owners.insert(("virtual_key", id), name.clone());
            let value = match node.field("value") {
                Some(value) => self.notes.secret(value, &["key", &name]),
                None => {
                    let why = "the value of this virtual key is only in Bifrost's database";
                    self.notes.missing_secret(node, &["key", &name], why)
                }
            };
            let owner = Owner::new(node, "virtual_key_id", id);
            let mut key = VirtualKey {
                name,
                comment: node.text("description").unwrap_or_default().to_owned(),
                value,
                active: node.flag("is_active").unwrap_or(true),
                team: self.owner(node, "team", "team_id"),
                customer: self.owner(node, "customer", "customer_id"),
                access_profile: self.owner(node, "access profile", "access_profile"),
                limits: self.limits(owner),
                ..VirtualKey::default()
            };
            self.expiry(&mut key, node);
            self.keys.insert(key.name.clone(), self.plan.keys.len());
            self.plan.keys.push(key);
            self.grants(node, owner.aligned);
        }
    }

    /// Sets a virtual key's expiry. An invalid expiry disables the key, which must not outlive the original.
    fn expiry(&mut self, key: &mut VirtualKey, node: &'a SourceNode) {
        let Some(field) = node.field("expires_at") else {
            return;
        };
        match field.as_text() {
            Some(text) if policy::Timestamp::from_rfc3339(text).is_some() => {
                key.expires_at = Some(text.to_owned());
            }
            _ => {
                self.notes
                    .add(field, "not a valid timestamp: the virtual key is disabled");
                key.active = false;
            }
        }
    }

    /// Grants the providers in `provider_configs` to the virtual key that was added last.
    fn grants(&mut self, key: &'a SourceNode, aligned: bool) {
        let nodes = key.items("provider_configs");
        let weights = self.grant_weights(nodes);
        let mut drafts: Vec<GrantDraft> = Vec::new();
        let mut named: Vec<usize> = Vec::new();
        for (node, weight) in nodes.iter().zip(&weights) {
            let Some(source) = node.text("provider") else {
                continue;
            };
            let providers = self.providers_of(node, source);
            if providers.iter().any(|provider| named.contains(provider)) {
                let why = "not imported: the virtual key already has this provider";
                self.notes.add(node, why);
                continue;
            }
            named.extend(&providers);
            self.drafts(node, *weight, aligned, &providers, &mut drafts);
        }
        if key.flag("allow_all_providers") == Some(true) {
            // If any listed provider has a weight, the unlisted providers get 0 and serve only as fallbacks.
            let weight = u64::from(nodes.iter().all(|node| node.field("weight").is_none()));
            let others = self.providers.values().flatten().copied();
            let mut others: Vec<usize> = others.filter(|other| !named.contains(other)).collect();
            others.sort_unstable();
            for provider in others {
                drafts.push(GrantDraft {
                    grant: Grant::new(&self.plan.providers[provider].name),
                    permissions: None,
                    weight,
                    part: (1, 1),
                });
            }
            if let Some(field) = key.field("allow_all_providers") {
                let why = "the virtual key gets all providers of this file; add providers that you \
                           configure later";
                self.notes.at(&field.at, why);
            }
        }
        if drafts.is_empty()
            && self
                .plan
                .keys
                .last()
                .is_none_or(|it| it.access_profile.is_none())
        {
            self.notes.at(
                &key.at,
                "the virtual key has no provider: all its requests are refused",
            );
        }
        self.add_grants(drafts);
    }

    fn add_grants(&mut self, drafts: Vec<GrantDraft>) {
        let parts = drafts.iter().map(|draft| {
            let (part, all) = draft.part;
            (draft.weight * FINE * part / all.max(1)).to_string()
        });
        let weights = shares(&parts.collect::<Vec<_>>());
        let index = self.plan.keys.len().saturating_sub(1);
        let Some(key) = self.plan.keys.last_mut() else {
            return;
        };
        for (draft, weight) in drafts.into_iter().zip(weights) {
            if let Some(permissions) = draft.permissions {
                let holder = ModelListOwner::Grant(index, key.grants.len());
                self.permissions.push((holder, permissions));
            }
            key.grants.push(Grant {
                weight,
                ..draft.grant
            });
        }
    }

    /// Adds the grants for one provider of a virtual key to `drafts`, one per address of the provider.
    fn drafts(
        &mut self,
        node: &'a SourceNode,
        weight: u64,
        aligned: bool,
        providers: &[usize],
        drafts: &mut Vec<GrantDraft>,
    ) {
        node.mark_read(&["virtual_key_id", "id"]);
        let keys: Vec<(usize, Option<Vec<usize>>)> = providers
            .iter()
            .map(|provider| (*provider, self.tied_to(node, *provider)))
            .filter(|(_, keys)| keys.as_ref().is_none_or(|keys| !keys.is_empty()))
            .collect();
        if keys.is_empty() && !providers.is_empty() {
            let why = "the virtual key does not get this provider: `key_ids` is missing or names \
                       no imported credential";
            self.notes.add(node, why);
        }
        let share = |(provider, keys): &(usize, Option<Vec<usize>>)| {
            let all = self.plan.providers[*provider].keys.iter().enumerate();
            let own =
                all.filter(|(index, _)| keys.as_ref().is_none_or(|keys| keys.contains(index)));
            own.map(|(_, key)| key.weight).sum::<u64>()
        };
        let parts: Vec<u64> = keys.iter().map(share).collect();
        let all: u64 = parts.iter().sum();
        let id = node.peek("id").unwrap_or_default();
        for (index, (provider, keys)) in keys.into_iter().enumerate() {
            let permissions = self.permissions(node, "allowed_models", &[provider], Vec::new());
            let name = match keys {
                Some(keys) => self.split(node, provider, keys),
                None => self.plan.providers[provider].name.clone(),
            };
            let owner = Owner {
                node,
                field: "provider_config_id",
                id,
                aligned,
            };
            if index == 1 {
                let why = "the provider has several addresses; its limits apply only to the first";
                self.notes.at(&node.at, why);
            }
            let limits = match index {
                0 => self.limits(owner),
                _ => plan::Limits::default(),
            };
            let grant = Grant {
                limits,
                ..Grant::new(&name)
            };
            drafts.push(GrantDraft {
                grant,
                permissions: Some(permissions),
                weight,
                part: if all == 0 {
                    (1, 1)
                } else {
                    (parts[index], all)
                },
            });
        }
    }

    /// Returns the weights of a key's providers, which are equal if none has a weight. Otherwise a provider
    /// without a weight gets 0, and serves only as a fallback.
    fn grant_weights(&mut self, nodes: &'a [SourceNode]) -> Vec<u64> {
        let none = nodes.iter().all(|node| node.field("weight").is_none());
        let mut numbers = Vec::new();
        for node in nodes {
            if node.field("weight").is_none() && !none {
                let why = "the provider has no weight: it is used only when the others fail";
                self.notes.at(&node.at, why);
            }
            let absent = if none { "1" } else { "0" };
            numbers.push(self.weight(node, absent));
        }
        shares(&numbers)
    }
}
