//! Maps the claims of a verified token to virtual keys.
//!
//! An identity requires exact values of some claims. The index lists it under one of them, so a
//! lookup costs one search for each claim of the token, however many keys have identities. The
//! maps are persistent, like the other maps of a snapshot.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use crate::virtual_key::KeyHash;

/// One value in a token. A list yields one claim for each element.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claim {
    /// A JSON pointer (RFC 6901), such as `/sub`.
    pub pointer: String,
    pub value: String,
}

/// The tokens that authenticate as a virtual key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Identity {
    /// The issuer's name in the configuration.
    pub issuer: Arc<str>,
    /// A token must have all of these. An empty set matches no token.
    pub claims: BTreeSet<Claim>,
}

/// The identities of all keys of a snapshot.
#[derive(Clone, Debug, Default)]
pub struct IdentityIndex {
    by_claim: RedBlackTreeMapSync<Claim, Candidates>,
}

/// The hashes of keys, by their name and one of their identities.
type Candidates = RedBlackTreeMapSync<(Arc<str>, Identity), KeyHash>;

impl Identity {
    /// The longest value is the one that other identities are least likely to share.
    fn indexed_claim(&self) -> Option<&Claim> {
        self.claims.iter().max_by_key(|claim| claim.value.len())
    }
}

impl IdentityIndex {
    pub(crate) fn insert(&mut self, key: &Arc<str>, hash: KeyHash, identity: &Identity) {
        self.update(identity, |candidates| {
            candidates.insert_mut((Arc::clone(key), identity.clone()), hash);
        });
    }

    pub(crate) fn remove(&mut self, key: &Arc<str>, identity: &Identity) {
        self.update(identity, |candidates| {
            candidates.remove_mut(&(Arc::clone(key), identity.clone()));
        });
    }

    fn update(&mut self, identity: &Identity, change: impl FnOnce(&mut Candidates)) {
        let Some(claim) = identity.indexed_claim() else {
            return;
        };
        let mut candidates = self.by_claim.get(claim).cloned().unwrap_or_default();
        change(&mut candidates);
        if candidates.is_empty() {
            self.by_claim.remove_mut(claim);
        } else {
            self.by_claim.insert_mut(claim.clone(), candidates);
        }
    }

    /// Returns the names and hashes of the keys that a token matches, whatever their state.
    #[must_use]
    pub fn matching_keys(
        &self,
        issuer: &str,
        claims: &BTreeSet<Claim>,
    ) -> BTreeMap<Arc<str>, KeyHash> {
        claims
            .iter()
            .filter_map(|claim| self.by_claim.get(claim))
            .flatten()
            .filter(|((_, identity), _)| {
                *identity.issuer == *issuer && identity.claims.is_subset(claims)
            })
            .map(|((key, _), hash)| (Arc::clone(key), *hash))
            .collect()
    }
}
