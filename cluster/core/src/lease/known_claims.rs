//! The claims of other processes that this one knows.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use super::POLL_TIMEOUT;
use super::escrow::LeaseState;
use crate::lease_message::Claim;
use crate::origin::Origin;
use crate::time::Now;

/// With so many claims, a node confirms no further lease without the store.
const MAX_CLAIMS: usize = 500_000;

/// The newest claims, by counter, holder and period.
#[derive(Debug, Default)]
pub(super) struct KnownClaims {
    claims: BTreeMap<Arc<str>, BTreeMap<(Origin, i64), KnownClaim>>,
    /// Their number at the last sweep, and those added since.
    len: usize,
}

#[derive(Debug)]
struct KnownClaim {
    claim: Claim,
    received_at: Duration,
    is_stored: bool,
    is_stranded: bool,
}

impl KnownClaims {
    pub(super) fn is_full(&self) -> bool {
        self.len >= MAX_CLAIMS
    }

    /// Adds a claim that the store may lack.
    pub(super) fn add(&mut self, claim: Claim, now: Duration) {
        self.insert(claim, false, now);
    }

    /// Replaces the stranded claims, which come from the store.
    pub(super) fn set_stranded(&mut self, claims: impl Iterator<Item = Claim>, now: Duration) {
        self.retain(|known| !known.is_stranded || !known.is_stored);
        for claim in claims {
            self.insert(claim, true, now);
        }
    }

    fn insert(&mut self, claim: Claim, is_stranded: bool, received_at: Duration) {
        let of_counter = self.claims.entry(Arc::clone(&claim.counter)).or_default();
        let key = (claim.holder, claim.period);
        let is_older =
            |it: &KnownClaim| (it.claim.version, it.is_stranded) < (claim.version, is_stranded);
        if of_counter.get(&key).is_none_or(is_older) {
            let known = KnownClaim {
                claim,
                received_at,
                is_stored: is_stranded,
                is_stranded,
            };
            self.len += usize::from(of_counter.insert(key, known).is_none());
        }
    }

    /// Returns the claims to one limit.
    pub(super) fn of(&self, counter: &str, now: Now) -> impl Iterator<Item = (&Claim, LeaseState)> {
        self.entries(counter).map(move |known| {
            let state = match known.is_stranded {
                _ if known.claim.expires_at <= now.wall => LeaseState::Expired,
                true => LeaseState::Stranded,
                false => LeaseState::Active,
            };
            (&known.claim, state)
        })
    }

    /// Returns the claims to one limit that the store may lack.
    pub(super) fn unstored_of(&self, counter: &str) -> impl Iterator<Item = &Claim> {
        let unstored = self.entries(counter).filter(|known| !known.is_stored);
        unstored.map(|known| &known.claim)
    }

    /// Returns all claims that the store may lack.
    pub(super) fn unstored(&self) -> impl Iterator<Item = &Claim> {
        self.claims.keys().flat_map(|it| self.unstored_of(it))
    }

    /// Returns the claims that stay true however late the next process reads them.
    pub(super) fn lasting(&self) -> impl Iterator<Item = &Claim> {
        let all = self.claims.values().flat_map(BTreeMap::values);
        all.filter(|it| it.is_stranded || !it.is_stored && !it.claim.can_strand())
            .map(|known| &known.claim)
    }

    pub(super) fn mark_stored(&mut self, claim: &Claim) {
        let of_counter = self.claims.get_mut(&claim.counter);
        if let Some(known) = of_counter.and_then(|it| it.get_mut(&(claim.holder, claim.period))) {
            known.is_stored |= known.claim.version == claim.version;
        }
    }

    /// Records that the store may have lost any claim.
    pub(super) fn mark_unstored(&mut self) {
        let all = self.claims.values_mut().flat_map(BTreeMap::values_mut);
        all.for_each(|known| known.is_stored = false);
    }

    /// Removes claims that have expired or that the store has, once no poll can need them.
    pub(super) fn sweep(&mut self, now: Now) {
        self.retain(|known| {
            let is_needed = known.is_stranded || !known.is_stored;
            now.mono < known.received_at + POLL_TIMEOUT
                || is_needed && now.wall < known.claim.expires_at
        });
    }

    fn retain(&mut self, keep: impl Fn(&KnownClaim) -> bool) {
        self.claims.retain(|_, of_counter| {
            of_counter.retain(|_, known| keep(known));
            !of_counter.is_empty()
        });
        self.len = self.claims.values().map(BTreeMap::len).sum();
    }

    fn entries<'a>(&'a self, counter: &str) -> impl Iterator<Item = &'a KnownClaim> + use<'a> {
        self.claims
            .get(counter)
            .into_iter()
            .flat_map(BTreeMap::values)
    }
}
