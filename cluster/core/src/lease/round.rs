//! Changes leases in batches, called rounds. A process runs one round at a time.
//!
//! Usually a round is one call to the store. It first polls the peers if it recalls their leases, or if the
//! store may lack their claims. Without the store, the poll alone decides. A failed round is abandoned, and
//! the claims of the next round replace whatever it wrote.
//!
//! For example, 1,200 leases that are due for renewal take 3 rounds of at most 500, about 60 ms apart.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use super::escrow::{LeaseState, sum};
use super::router::Route;
use super::{Caller, KnownUsage, LeaseEffect, Leases, POLL_TIMEOUT, Purpose};
use crate::cell::Amounts;
use crate::lease_message::{
    Claim, LeaseCall, LeaseGrant, LeaseGrants, LeaseMessage, LeasePoll, LeaseRequest, LedgerView,
};
use crate::origin::Origin;
use crate::time::Now;

/// The most leases that are changed in one round, which is usually one call to the store.
pub(super) const MAX_ROUND_LEASES: usize = 500;

/// The most claims (reports of a lease) that one poll collects from all peers together.
const POLLED_CLAIMS: usize = 2_000;

/// The mean interval between two batches of lease changes. It allows about 17 store transactions a second.
const MEAN_ROUND_INTERVAL: Duration = Duration::from_millis(60);

/// The mean interval between rounds while requests wait, on a node with fewer than [`MANY_LEASES`] leases.
const URGENT_INTERVAL: Duration = Duration::from_millis(5);
const MANY_LEASES: usize = 2_000;

/// The most rounds for waiting requests that may follow each other without a pause.
const MAX_ROUND_BURST: u32 = 8;

#[derive(Debug)]
pub(super) struct Round {
    pub(super) route: Route,
    /// The poll that was sent to the peers. Its `asked` is empty if the round needed no poll.
    poll: LeasePoll,
    /// The polled peers that have not replied yet.
    awaited: BTreeSet<Origin>,
    /// The names of all members that the peers have listed in their replies.
    named: BTreeSet<String>,
    /// True if this node, or a peer that has replied, has a complete copy of the store's leases of failed
    /// nodes and edge sites.
    has_ledger: bool,
    /// True if the poll asked the peers about all limits of the round, and not only about those whose unused
    /// leases this node wants back.
    is_verified: bool,
    counters: Vec<Arc<str>>,
    /// The claims of other processes that the store call reports; `None` until the call is sent.
    reports: Option<Vec<Claim>>,
    /// When the poll or the call was sent.
    sent_at: Duration,
}

impl Round {
    /// Returns each process's usage from the replicated counters. Reservations of polled processes are left
    /// out, because their claims include them.
    fn totals(&self, request: &LeaseRequest, usage: &dyn KnownUsage) -> BTreeMap<Origin, u64> {
        let counted = usage
            .by_process(&request.claim.counter, &request.epochs)
            .into_iter();
        let total = |(process, amounts): (Origin, Amounts)| {
            (
                process,
                amounts.counted(!self.poll.asked.contains(&process)).total(),
            )
        };
        counted.map(total).collect()
    }
}

impl Leases {
    /// Begins the next round, if one is due.
    pub(super) fn begin_round(&mut self, usage: &dyn KnownUsage, now: Now) {
        let interval = if self.own.len() < MANY_LEASES {
            URGENT_INTERVAL
        } else {
            MEAN_ROUND_INTERVAL
        };
        let is_regular =
            now.mono >= self.last_round + MEAN_ROUND_INTERVAL && now.mono >= self.paced_until;
        let is_urgent =
            !self.urgent.is_empty() && now.mono + interval * MAX_ROUND_BURST >= self.paced_until;
        let has_work = !self.due.is_empty() || self.has_unstored;
        let is_blocked = self.round.is_some() || self.is_closed || self.awaits_ledger();
        if is_blocked || !(is_urgent || is_regular && has_work) {
            return;
        }
        let Some(route) = self.router.choose(now.mono) else {
            self.router.stalled_since.get_or_insert(now.mono);
            return;
        };
        let is_verified = self.router.must_verify(now.mono);
        let (counters, recalled) = self.next_batch(is_verified, now);
        let reports = route != Route::Peers && self.has_unstored;
        if counters.is_empty() && !reports {
            return;
        }
        (self.last_round, self.paced_until) = (now.mono, self.paced_until.max(now.mono) + interval);
        self.rounds += 1;
        let mut poll = LeasePoll {
            round: self.rounds,
            counters: if is_verified { &counters } else { &recalled }.clone(),
            recalled,
            ..LeasePoll::default()
        };
        if route == Route::Peers {
            self.site_calls.clear();
            let requests = self.requests(&counters, now).into_iter();
            poll.claims = requests.map(|request| request.claim).collect();
        }
        if !poll.counters.is_empty() {
            poll.asked = self.router.pollable();
        }
        for peer in &poll.asked {
            self.send(*peer, LeaseMessage::Poll(poll.clone()));
        }
        self.round = Some(Round {
            route,
            awaited: poll.asked.iter().copied().collect(),
            poll,
            named: BTreeSet::new(),
            has_ledger: self.ledger.is_complete,
            is_verified,
            counters,
            reports: None,
            sent_at: now.mono,
        });
        self.continue_after_poll(usage, now);
    }

    /// Returns the counters of the next round, and the subset whose leases it recalls from the peers.
    fn next_batch(&mut self, polls_all: bool, now: Now) -> (Vec<Arc<str>>, Vec<Arc<str>>) {
        let most_polled =
            (POLLED_CLAIMS / self.router.fleet.reachable.len().max(1)).min(MAX_ROUND_LEASES);
        let most = if polls_all {
            most_polled
        } else {
            MAX_ROUND_LEASES
        };
        let (mut counters, mut recalled) = (Vec::new(), Vec::new());
        while counters.len() < most && recalled.len() < most_polled {
            if let Some(counter) = self.urgent.pop() {
                let lease = self.own.get(&counter);
                let Some(lease) = lease.filter(|it| it.unused(now) < it.waiters.total()) else {
                    self.changed.insert(counter);
                    continue;
                };
                recalled.extend(lease.is_contended(now).then(|| Arc::clone(&counter)));
                self.due.remove(&counter);
                counters.push(counter);
            } else if let Some(counter) = self.due.pop() {
                counters.extend(self.own.contains_key(&counter).then_some(counter));
            } else {
                break;
            }
        }
        (counters, recalled)
    }

    fn requests(&mut self, counters: &[Arc<str>], now: Now) -> Vec<LeaseRequest> {
        let nodes = self.router.fleet.members.len() as u64;
        let request = |counter| {
            Some(
                self.own
                    .get_mut(counter)?
                    .request(&mut self.holder, nodes, now),
            )
        };
        counters.iter().filter_map(request).collect()
    }

    pub(super) fn on_poll_reply(
        &mut self,
        from: Origin,
        id: u64,
        members: Vec<String>,
        ledger: LedgerView,
        now: Now,
    ) {
        self.router.silent.remove(&from);
        if let Some(round) = self.round.as_mut().filter(|round| round.poll.round == id) {
            round.awaited.remove(&from);
            round.named.extend(members);
            round.has_ledger |= ledger.is_complete;
            // If there are no edge sites, a peer's complete ledger has no site totals to copy, so this node's
            // ledger counts as complete too.
            self.ledger.is_complete |=
                round.route == Route::Peers && ledger.is_complete && !ledger.has_sites;
            self.ledger.merge(ledger.site_totals, now.mono);
        }
    }

    /// Continues the round once all polled peers have replied: calls the store, or decides without it.
    pub(super) fn continue_after_poll(&mut self, usage: &dyn KnownUsage, now: Now) {
        let is_polled = |round: &mut Round| round.reports.is_none() && round.awaited.is_empty();
        let Some(mut round) = self.round.take_if(is_polled) else {
            return;
        };
        if now.mono >= round.sent_at + POLL_TIMEOUT {
            return self.abandon(round, now);
        }
        if round.route == Route::Peers {
            let named = std::mem::take(&mut round.named).into_iter().collect();
            return if self
                .router
                .confirm(&round.poll.asked, named, round.has_ledger, now.mono)
            {
                self.finish(&round, None, usage, now)
            } else {
                self.abandon(round, now)
            };
        }
        let requests = self.requests(&round.counters, now);
        round.counters = requests
            .iter()
            .map(|it| Arc::clone(&it.claim.counter))
            .collect();
        let batch: BTreeSet<&Arc<str>> = round.counters.iter().collect();
        let required = batch.iter().flat_map(|it| self.known.unstored_of(it));
        let others = self
            .known
            .unstored()
            .filter(|it| !batch.contains(&it.counter));
        let others = others.take(if self.has_unstored {
            MAX_ROUND_LEASES
        } else {
            0
        });
        let reports: Vec<Claim> = required.chain(others).cloned().collect();
        self.has_unstored &= reports.len() >= MAX_ROUND_LEASES;
        (round.reports, round.sent_at) = (Some(reports.clone()), now.mono);
        self.last_call = Some(now.mono);
        self.call(
            round.route,
            round.poll.round,
            LeaseCall { reports, requests },
        );
        self.round = Some(round);
    }

    pub(super) fn call(&mut self, route: Route, round: u64, call: LeaseCall) {
        if let Route::Relay(peer) = route {
            return self.send(peer, LeaseMessage::Call { round, call });
        }
        self.stats.calls += 1;
        self.open_calls += 1;
        let caller = Caller(Purpose::Round(round));
        self.effects.push(LeaseEffect::Call { caller, call });
    }

    pub(super) fn on_call_reply(
        &mut self,
        route: Route,
        id: u64,
        result: Result<LeaseGrants, ()>,
        usage: &dyn KnownUsage,
        now: Now,
    ) {
        let is_awaited = |it: &mut Round| (it.route, it.poll.round) == (route, id);
        let round = self
            .round
            .take_if(|it| is_awaited(it) && it.reports.is_some());
        let Ok(LeaseGrants { store_id, grants }) = result else {
            self.router.note_failure(route);
            return round.into_iter().for_each(|round| self.abandon(round, now));
        };
        self.has_new_store = self.ledger.is_of_another_store(store_id);
        if self.router.note_response(store_id, route, now.mono) {
            tracing::info!(
                "the store was restarted or replaced: leases are checked with all nodes"
            );
            self.known.mark_unstored();
            // The reply may belong to a probe and not to a round. Abandon a running round in that case too,
            // because it polled the peers before the store was replaced.
            let round = round.or_else(|| self.round.take());
            return round.into_iter().for_each(|round| self.abandon(round, now));
        }
        match round {
            Some(round) if grants.len() != round.counters.len() => self.abandon(round, now),
            Some(round) => {
                let reports = round.reports.iter().flatten();
                reports.for_each(|claim| self.known.mark_stored(claim));
                self.finish(&round, Some(grants), usage, now);
            }
            None => {}
        }
    }

    /// Applies the store's `grants`. If they are `None`, computes the grants from the replies to the poll.
    fn finish(
        &mut self,
        round: &Round,
        grants: Option<Vec<LeaseGrant>>,
        usage: &dyn KnownUsage,
        now: Now,
    ) {
        self.router.stalled_since = None;
        let mut grants = grants.into_iter().flatten();
        for counter in &round.counters {
            let stored = grants.next();
            let Some(pending) = self.own.get_mut(counter).and_then(|it| it.pending.take()) else {
                self.changed.insert(Arc::clone(counter));
                continue;
            };
            let request = &pending.request;
            let claimed = stored.as_ref().map_or(request.claim.leased, |it| it.amount);
            let grant = match stored {
                Some(grant) if round.is_verified => self.verify(round, request, grant, usage, now),
                Some(grant) => grant,
                None => self.decide_without_store(request, round.totals(request, usage), now),
            };
            if let Some(lease) = self.own.get_mut(counter) {
                lease.accept(&pending, &grant, claimed, now);
                lease.is_stored = round.route != Route::Peers;
            }
            self.due.remove(counter);
            self.changed.insert(Arc::clone(counter));
            self.wake_covered(counter, now);
            let recalled = round.poll.recalled.contains(counter);
            self.deny_hopeless(counter, request.remaining_limit, &grant, recalled, now);
        }
    }

    /// Lowers a grant by usage that the store may lack. That is the usage of processes that were not polled,
    /// because they run an earlier version or ended before a restore.
    fn verify(
        &self,
        round: &Round,
        request: &LeaseRequest,
        mut grant: LeaseGrant,
        usage: &dyn KnownUsage,
        now: Now,
    ) -> LeaseGrant {
        let asked = &round.poll.asked;
        let mut totals = round.totals(request, usage);
        totals.retain(|process, _| !asked.contains(process));
        // The store has newer data on the peers' leases, so take only the usage from their claims.
        let claims = self.known.of(&request.claim.counter, now);
        let claims = claims.filter(|(claim, _)| asked.contains(&claim.holder));
        let used = request
            .decide(totals, claims.map(|(it, _)| (it, LeaseState::Expired)))
            .taken;
        let leases = grant.others.iter().filter(|it| asked.contains(&it.holder));
        grant.taken = grant
            .taken
            .max(sum(leases.map(|it| it.amount).chain([used])));
        grant.amount = grant
            .amount
            .min(request.remaining_limit.saturating_sub(grant.taken));
        grant
    }

    /// Gives up on a round whose response is overdue.
    pub(super) fn watch_round(&mut self, now: Now) {
        let Some(round) = &self.round else {
            return;
        };
        let is_overdue = now.mono >= round.sent_at + self.router.patience();
        let gives_up = if round.reports.is_none() {
            let silent = round.awaited.iter().filter(|_| is_overdue);
            let silent = silent.map(|peer| (*peer, now.mono + POLL_TIMEOUT));
            self.router.silent.extend(silent);
            is_overdue || round.awaited.iter().any(|peer| !self.router.reaches(*peer))
        } else if is_overdue {
            self.router.note_failure(round.route);
            self.router.stalled_since.get_or_insert(now.mono);
            // Keep waiting for the store unless another route exists: a late lease is better than none.
            let is_lost = round.route != Route::Store && now.mono >= round.sent_at + POLL_TIMEOUT;
            is_lost || !self.waiters.is_empty() && self.router.choose(now.mono).is_some()
        } else {
            false
        };
        if let Some(round) = self.round.take_if(|_| gives_up) {
            self.abandon(round, now);
        }
    }

    /// Gives up a round and queues its leases again. The next round's claims replace whatever this one wrote.
    fn abandon(&mut self, round: Round, now: Now) {
        self.router.stalled_since.get_or_insert(now.mono);
        for counter in round.counters {
            if let Some(lease) = self.own.get_mut(&counter) {
                (lease.pending, lease.is_stored) = (None, false);
                if !lease.waiters.is_empty() {
                    self.urgent.insert(Arc::clone(&counter));
                }
                self.due.insert(counter);
            }
        }
    }
}
