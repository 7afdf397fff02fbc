//! Repeats the hub's erasures of end users in the database of a site.
//!
//! The hub keeps its latest erasures in a fixed number of slots, and sends them like entities. All sites
//! get all of them, because the hub does not know which users an offline site has served.

use std::collections::BTreeMap;

use cluster_store::site::{SiteRow, SiteStore};
use cluster_store::{ContentStore, ErasedUser, ErasureScope, StoreError, new_pseudonym};
use policy::{KeyHash, Timestamp};
use proto::site as wire;
use serde::{Deserialize, Serialize};

/// A recorded erasure. It has only a salted hash of the user's name, so it reveals no name by itself.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct UserErasure {
    /// The time of the erasure in Unix milliseconds, which is also the salt of the hash.
    at_ms: u64,
    sha256: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    scope: Option<ErasureScope>,
}

impl UserErasure {
    /// The entity kind under which erasures are stored and sent to sites.
    pub const KIND: &str = "user_erasure";

    #[must_use]
    pub fn new(user: ErasedUser<'_>, at: Timestamp) -> Self {
        // The separator is part of the hash, which hubs and sites of version 0.5 compare.
        let separator = if user.scope.is_some() { ':' } else { '/' };
        let salted = format!("{}{separator}{}", at.0, user.name);
        Self {
            at_ms: at.0,
            sha256: hex::encode(KeyHash::new(salted.as_bytes()).0),
            scope: user.scope.cloned(),
        }
    }

    /// Erases these users in a database that still has their names.
    pub(crate) fn repeat(erasures: &[Self], content: &ContentStore) -> Result<(), StoreError> {
        let is_erased = |name: &str| erasures.iter().any(|it| it.user_named(name).is_some());
        for name in content.users(is_erased)? {
            for user in erasures.iter().filter_map(|it| it.user_named(&name)) {
                let records = content.erase_user(user, &new_pseudonym())?;
                tracing::info!(records, "repeated the erasure of an end user");
            }
        }
        Ok(())
    }

    /// Returns the user to erase if `name` matches the hash of this erasure.
    fn user_named<'a>(&'a self, name: &'a str) -> Option<ErasedUser<'a>> {
        let user = ErasedUser {
            name,
            scope: self.scope.as_ref(),
        };
        (Self::new(user, Timestamp(self.at_ms)).sha256 == self.sha256).then_some(user)
    }
}

/// The erasures of end users that a site has received, by slot. A slot is the name of the erasure's entity.
/// There is a fixed number of them, so later erasures reuse them.
#[derive(Clone, Debug, Default)]
pub(super) struct ReceivedErasures(BTreeMap<String, UserErasure>);

impl ReceivedErasures {
    pub(super) fn extend(&mut self, erasures: Vec<wire::Entity>) {
        let parse = |erasure: wire::Entity| {
            Some((erasure.name, serde_json::from_str(&erasure.body?).ok()?))
        };
        self.0.extend(erasures.into_iter().filter_map(parse));
    }

    /// Queues failed erasures for another attempt. A newer erasure with the same entity name takes
    /// precedence.
    pub(super) fn put_back(&mut self, mut failed: Self) {
        failed.0.append(&mut self.0);
        *self = failed;
    }

    /// Runs the erasures that this site has not run yet. None runs twice, because the user may have
    /// returned since. Blocks.
    pub(super) fn apply(
        mut self,
        state: &SiteStore,
        content: &ContentStore,
        recorder: &crate::Recorder,
    ) -> Result<(), StoreError> {
        if self.0.is_empty() {
            return Ok(());
        }
        for row in state.load()? {
            if let SiteRow::Erasure { slot, at_ms } = row
                && self.0.get(&slot).is_some_and(|it| it.at_ms == at_ms)
            {
                self.0.remove(&slot);
            }
        }
        if self.0.is_empty() {
            return Ok(());
        }
        recorder.flush_paced();
        UserErasure::repeat(&Vec::from_iter(self.0.values().cloned()), content)?;
        let done = self
            .0
            .into_iter()
            .map(|(slot, UserErasure { at_ms, .. })| SiteRow::Erasure { slot, at_ms });
        state.save(&Vec::from_iter(done))
    }
}
