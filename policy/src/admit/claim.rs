//! Admits requests that exceed this node's own part of an eventual limit.
//!
//! A node may use its own part of a limit without contacting its peers. A request that needs more releases
//! its reservations and gets a provisional rejection with a *claim*: the amount that it needs of each
//! eventual limit. The caller has the peers confirm the claim, and then repeats the admission. A confirmed
//! claim replaces only the check of the own part. The limit itself is still checked.
//!
//! For example, the own part is $5 and a request needs $8. The first admission returns a claim to $8. After
//! the peers confirm it, the second admission reserves the $8.

use std::sync::Arc;

use super::take::{TEMPORARY_RETRY, unconfirmed_rejection};
use crate::counter::Seniority;
use crate::decision::Rejection;
use crate::limit::Limit;
use crate::limit::discount::Hold;
use crate::scope::Unit;
use crate::time::Timestamp;

/// The amount of one eventual limit that a request asks the other nodes to confirm. Such a claim is needed if
/// the amount exceeds what this node may admit without asking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ClaimNeed {
    /// The limit's counter, as text.
    pub counter: Arc<str>,
    pub limit: u64,
    /// The amount that the request would reserve now. It may be less than the most that the request can use.
    pub amount: u64,
    /// The most that the request may reserve. It needs this much if other requests have meanwhile used up the
    /// slack that lets a request reserve less than its worst case.
    pub most: u64,
}

/// The result of asking the other nodes to confirm the amounts that a request needs.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClaimOutcome {
    /// The peers know of the claim, so the request may reserve the claimed amounts.
    Confirmed {
        /// The counters on which older claims were still open, each with the amount that they leave. The
        /// counters do not show those requests yet.
        contended: Vec<(Arc<str>, u64)>,
    },
    /// The usage and the older claims of all nodes leave too little of one limit.
    Denied {
        /// The limit's counter, as text.
        counter: Arc<str>,
        /// The amount of the limit that is still available to a smaller request.
        left: u64,
    },
    /// The cluster code of this node does not respond, so the request is checked only against the usage that
    /// this node knows.
    Unanswered,
}

/// The outcomes of the claims that one admission has made so far.
#[derive(Debug, Default)]
pub struct ClaimState {
    /// Decides which standing claims of waiting requests are ahead; `None` until this request has waited.
    pub seniority: Option<Seniority>,
    confirmed: Vec<ClaimNeed>,
    /// What older claims left of the limits on which the latest confirmed claim has met some.
    contended: Vec<(Arc<str>, u64)>,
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
    /// Ends the current claim. Returns the next claim to make, if `rejection` asks for one.
    pub fn next_claim(&mut self, rejection: &mut Rejection) -> Option<Vec<ClaimNeed>> {
        let mut earlier = std::mem::take(&mut self.confirmed);
        let mut needs = std::mem::take(&mut rejection.claim);
        if needs.is_empty() {
            return None;
        }
        if let Some(demand) = rejection.unmet_demand.take() {
            demand.retract();
        }
        // An admission with several steps repeats the steps that passed, so it claims their limits again.
        earlier.retain(|old| needs.iter().all(|new| new.counter != old.counter));
        needs.append(&mut earlier);
        Some(needs)
    }

    /// Records how the claim to `needs` has ended.
    pub fn record(&mut self, needs: Vec<ClaimNeed>, outcome: ClaimOutcome) {
        self.has_asked = true;
        match outcome {
            ClaimOutcome::Confirmed { contended } => {
                (self.confirmed, self.contended) = (needs, contended);
            }
            ClaimOutcome::Denied { counter, left } => self.denials.push((counter, left)),
            ClaimOutcome::Unanswered => self.is_unanswered = true,
        }
    }

    /// Checks that each reservation is within what this node may admit without asking, or that the peers have
    /// confirmed a claim to it.
    ///
    /// # Errors
    /// The caller must release the reservations. The rejection claims all of them, so one round trip
    /// suffices.
    #[expect(clippy::result_large_err, reason = "a refusal is moved once")]
    pub(crate) fn check<'a>(
        &self,
        reserved: impl Iterator<Item = (&'a Limit, &'a Hold)> + Clone,
        now: Timestamp,
    ) -> Result<(), Rejection> {
        let shared = reserved.filter(|(limit, hold)| {
            hold.amount > 0 && (is_claimed(limit, now) || needs_fleet_usage(limit, now))
        });
        let is_unconfirmed = |(limit, hold): &(&Limit, &Hold)| {
            let counter = limit.counter();
            let covers = |it: &ClaimNeed| it.counter == *counter.text() && it.most >= hold.amount;
            // Only the peers' replies show whether a request runs alone, and so keeps its `max_tokens`.
            let must_ask = || {
                hold.allowance.is_some()
                    || needs_fleet_usage(limit, now)
                    || !counter.is_within_own_part(hold.amount, limit.bound(now), now)
            };
            !self.is_unanswered && !self.confirmed.iter().any(covers) && must_ask()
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

    /// Returns what the claims of other requests have left of a limit; `None` if this one has met none.
    pub(super) fn left_by_peers(&self, limit: &Limit) -> Option<u64> {
        let met = self.contended.iter().chain(&self.denials);
        let of_limit = met.filter(|(counter, _)| counter == limit.counter().text());
        of_limit.map(|(_, left)| *left).min()
    }

    /// Returns what older claims have left of a limit, if that is less than `amount`.
    pub(super) fn denial(&self, limit: &Limit, amount: u64) -> Option<u64> {
        let mut denials = self.denials.iter().rev();
        let denial = denials.find(|(id, left)| *left < amount && id == limit.counter().text());
        denial.map(|(_, left)| *left)
    }

    /// Makes a rejection provisional if only reservations on other nodes leave no room. Those reservations
    /// may have ended already: a client's next request can arrive before its last one is replicated.
    pub(super) fn ask_peers(
        &self,
        rejection: &mut Rejection,
        limit: &Limit,
        hold: &Hold,
        now: Timestamp,
    ) {
        // A queued request is retried anyway, so it needs no claim.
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

/// Returns true if requests may need a claim to this limit. A shadow limit never makes a request wait.
fn is_claimed(limit: &Limit, now: Timestamp) -> bool {
    !limit.shadow && limit.counter().claiming_nodes(limit.bound(now)) > 0
}

/// Returns true if an edge site must ask its hub about this limit. The hub's response confirms the claim.
fn needs_fleet_usage(limit: &Limit, now: Timestamp) -> bool {
    !limit.shadow && limit.counter().needs_fleet_usage(limit.bound(now), now)
}

impl Rejection {
    /// Lowers the remaining amount to `left`, to account for requests on other nodes that this node's counter
    /// does not include yet.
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
