//! Admission beyond this node's own part of an eventual limit.
//!
//! Such a request gives its reservations back, and gets a rejection that names a *claim*: what it needs
//! of each eventual limit. The caller has the cluster confirm that with the peers, and tries again with
//! the outcome. A confirmed claim replaces the own part, and the limit itself is checked as before.

use std::sync::Arc;
use std::time::Duration;

use super::take::{TEMPORARY_RETRY, unconfirmed_rejection};
use crate::decision::Rejection;
use crate::limit::Limit;
use crate::limit::discount::Hold;
use crate::scope::Unit;
use crate::time::Timestamp;

/// The longest that one admission waits for its peers.
pub const MAX_CLAIM_WAIT: Duration = Duration::from_millis(500);

/// What one request claims of one eventual limit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimNeed {
    /// The limit's counter, as text.
    pub counter: Arc<str>,
    /// The amount of the limit.
    pub limit: u64,
    /// What the request would reserve now.
    pub amount: u64,
    /// What it reserves if other requests take its discount meanwhile.
    pub most: u64,
}

/// How a claim has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// No other node counts on the claimed amounts.
    Confirmed,
    /// The usage and the older claims of all nodes leave too little of a limit.
    Denied {
        /// The limit's counter, as text.
        counter: Arc<str>,
        /// What a smaller request could get.
        left: u64,
    },
    /// The cluster code of this node does not respond, so the known usage decides.
    Unanswered,
}

/// What the claims of one admission have brought so far.
#[derive(Debug, Default)]
pub struct ClaimState {
    confirmed: Vec<ClaimNeed>,
    denials: Vec<(Arc<str>, u64)>,
    /// True once the peers have sent their current usage.
    has_asked: bool,
    is_unanswered: bool,
}

impl ClaimNeed {
    fn new(limit: &Limit, hold: &Hold, now: Timestamp) -> Self {
        let amount = limit.amount_at(now);
        Self {
            counter: Arc::clone(limit.counter().text()),
            limit: amount,
            amount: hold.amount.min(amount),
            most: hold.amount.saturating_add(hold.discount).min(amount),
        }
    }
}

impl ClaimState {
    /// Ends the current claim, and returns the one to make after this rejection, if any.
    pub fn next_claim(&mut self, rejection: &mut Rejection) -> Option<Vec<ClaimNeed>> {
        let mut earlier = std::mem::take(&mut self.confirmed);
        let mut needs = std::mem::take(&mut rejection.claim);
        if needs.is_empty() {
            return None;
        }
        if let Some(demand) = rejection.unmet_demand.take() {
            demand.retract();
        }
        // An admission of several steps repeats those that have passed.
        earlier.retain(|old| needs.iter().all(|new| new.counter != old.counter));
        needs.append(&mut earlier);
        Some(needs)
    }

    /// Records how the claim to `needs` has ended.
    pub fn record(&mut self, needs: Vec<ClaimNeed>, outcome: ClaimOutcome) {
        self.has_asked = true;
        match outcome {
            ClaimOutcome::Confirmed => self.confirmed = needs,
            ClaimOutcome::Denied { counter, left } => self.denials.push((counter, left)),
            ClaimOutcome::Unanswered => self.is_unanswered = true,
        }
    }

    /// Checks that each of these reservations is within the own part or confirmed.
    ///
    /// # Errors
    /// They must be released. The rejection has the claim to all of them, so that one round suffices.
    #[expect(clippy::result_large_err, reason = "a refusal is moved once")]
    pub(crate) fn check<'a>(
        &self,
        reserved: impl Iterator<Item = (&'a Limit, &'a Hold)> + Clone,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let shared = reserved.filter(|(limit, hold)| hold.amount > 0 && is_claimed(limit, now));
        let is_unconfirmed = |(limit, hold): &(&Limit, &Hold)| {
            let counter = limit.counter();
            let covers = |it: &ClaimNeed| it.counter == *counter.text() && it.most >= hold.amount;
            !self.is_unanswered
                && !self.confirmed.iter().any(covers)
                && !counter.is_within_own_part(hold.amount, limit.bound(now), now)
        };
        let Some((limit, hold)) = shared.clone().find(is_unconfirmed) else {
            return Ok(());
        };
        let needs = shared.map(|(limit, hold)| ClaimNeed::new(limit, hold, now));
        Err(Rejection {
            claim: needs.collect(),
            ..unconfirmed_rejection(limit, hold.amount, now)
        })
    }

    /// Returns what older claims have left of a limit, if that is less than `amount`.
    pub(super) fn denial(&self, limit: &Limit, amount: u64) -> Option<u64> {
        let mut denials = self.denials.iter().rev();
        let denial = denials.find(|(id, left)| *left < amount && id == limit.counter().text());
        denial.map(|(_, left)| *left)
    }

    /// Makes a rejection provisional if only reservations on other nodes are in the way. They may have
    /// ended already: a client's next request can arrive here before the news of its last one.
    pub(super) fn ask_peers(
        &self,
        rejection: &mut Rejection,
        limit: &Limit,
        hold: &Hold,
        now: Timestamp,
    ) {
        // A request in a queue tries again in any case.
        if self.has_asked || !is_claimed(limit, now) || rejection.would_wait() {
            return;
        }
        let counter = limit.counter();
        let attainable = counter.attainable(limit.bound(now), now);
        if rejection.least <= attainable.saturating_sub(counter.own_total(now)) {
            rejection.claim = vec![ClaimNeed {
                amount: rejection.least,
                ..ClaimNeed::new(limit, hold, now)
            }];
        }
    }
}

/// A shadow limit must not make a request wait.
fn is_claimed(limit: &Limit, now: Timestamp) -> bool {
    !limit.shadow && limit.counter().claiming_nodes(limit.bound(now)) > 0
}

impl Rejection {
    /// Counts requests that the cluster knows of, and this node's counter does not have yet.
    pub(super) fn reduce_to(&mut self, left: u64) {
        let taken = self.limit.saturating_sub(left);
        match self.unit {
            Unit::Concurrent => self.used = taken,
            _ => self.reserved = taken.saturating_sub(self.used),
        }
        self.remaining = left;
        self.retry_after = self.retry_after.max(TEMPORARY_RETRY);
    }
}
