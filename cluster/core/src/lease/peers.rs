//! Handles the lease messages of other nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::own_lease::OwnLease;
use super::router::Route;
use super::{Caller, KnownUsage, LeaseEffect, Leases, POLL_TIMEOUT, Purpose};
use crate::lease_message::{Claim, LeaseMessage, LeasePoll};
use crate::origin::Origin;
use crate::time::Now;

impl Leases {
    pub(super) fn on_message(
        &mut self,
        from: Origin,
        message: LeaseMessage,
        usage: &dyn KnownUsage,
        now: Now,
    ) {
        match message {
            // Without a reply, the sender gets no lease that this node would not remember.
            LeaseMessage::Poll(poll) if self.known.is_full() && !poll.claims.is_empty() => {}
            LeaseMessage::Poll(poll) => self.answer_poll(from, poll, now),
            LeaseMessage::PollReply {
                round,
                claims,
                members,
                ledger,
            } => {
                if round == self.rounds && self.round.is_some() {
                    self.learn(claims, now);
                }
                self.on_poll_reply(from, round, members, ledger, now);
                self.continue_after_poll(usage, now);
            }
            LeaseMessage::Call { round, .. } if self.router.store_is_away || self.is_closed => {
                let result = Err(());
                self.send(from, LeaseMessage::CallReply { round, result });
            }
            LeaseMessage::Call { round, call } => {
                self.stats.calls += 1;
                let caller = Caller(Purpose::Relay(from, round));
                self.effects.push(LeaseEffect::Call { caller, call });
            }
            LeaseMessage::CallReply { round, result } => {
                self.on_call_reply(Route::Relay(from), round, result, usage, now);
            }
        }
    }

    /// Remembers claims of other processes until the store has them.
    pub(crate) fn learn(&mut self, claims: Vec<Claim>, now: Now) {
        for claim in claims {
            if claim.holder != self.holder.origin {
                self.known.add(claim, now.mono);
            }
        }
    }

    fn answer_poll(&mut self, from: Origin, poll: LeasePoll, now: Now) {
        let is_without_store = !poll.claims.is_empty();
        if is_without_store {
            self.site_calls.clear();
        }
        self.learn(poll.claims, now);
        // A lease from the store may rest on the claim of a peer that answered this poll before it made
        // that claim. Then none of the three would have seen both others.
        let tells_all = is_without_store
            && self
                .last_call
                .is_some_and(|at| now.mono < at + POLL_TIMEOUT);
        let recalled: BTreeSet<Arc<str>> = poll.recalled.into_iter().collect();
        let mut claims = Vec::new();
        for counter in &poll.counters {
            claims.extend(self.own_claim(from, counter, recalled.contains(counter), now));
            let known = self.known.of(counter, now).map(|(claim, _)| claim);
            let is_news =
                |it: &&Claim| it.holder != from && (tells_all || !poll.asked.contains(&it.holder));
            claims.extend(known.filter(is_news).cloned());
        }
        let decided = if is_without_store {
            &poll.counters[..]
        } else {
            &[]
        };
        let reply = LeaseMessage::PollReply {
            round: poll.round,
            ledger: self.ledger.view_of(decided, now.wall),
            claims,
            members: if is_without_store {
                self.router.members()
            } else {
                Vec::new()
            },
        };
        self.send(from, reply);
    }

    /// Returns the claim of this process, after a recall without what it does not use.
    pub(super) fn own_claim(
        &mut self,
        from: Origin,
        counter: &str,
        recall: bool,
        now: Now,
    ) -> Option<Claim> {
        if self.is_closed {
            let mut last = self.known.of(counter, now).map(|(claim, _)| claim);
            return last.find(|it| it.holder == self.holder.origin).cloned();
        }
        let Some(lease) = self.own.get_mut(counter) else {
            // A lease that was returned leaves its usage.
            let counter = self.table.find(&counter.parse().ok()?)?;
            counter.last_limit()?;
            let claim = OwnLease::new(counter, now.mono).shrink(0, &mut self.holder, now);
            return (!claim.settled.is_empty() && claim.leased == 0).then_some(claim);
        };
        if recall {
            lease.note_contention(now);
        }
        // Without the store, two nodes that ask at once would each count the other's request.
        let asks_peers = self
            .round
            .as_ref()
            .is_some_and(|it| it.route == Route::Peers);
        let yields = recall && asks_peers && from < self.holder.origin;
        Some(match &lease.pending {
            Some(pending) if !yields => pending.request.claim.clone(),
            _ if recall => lease.shrink(lease.waiters.woken(), &mut self.holder, now),
            _ => lease.shrink(u64::MAX, &mut self.holder, now),
        })
    }
}
