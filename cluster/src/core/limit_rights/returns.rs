//! Returns rights that their giver blocks and this node cannot use.
//!
//! A giver blocks rights to a sliding window for one window after their term, because it cannot know
//! when the receiver used them. The receiver knows. It keeps what covers its usage in the window and
//! what it has passed on, and returns the rest. Otherwise most of a limit would be blocked after each
//! pause.
//!
//! A giver also blocks rights before their term. As a rule these are renewals, which the receiver can
//! use already. Others remain if nodes restart after their clocks were set back.

use policy::Counter;

use super::cell_name::RightsCellKind;
use super::term::Term;
use crate::cell::{Amounts, Slot};
use crate::core::{Core, Now};
use crate::origin::NodeKey;

impl Core {
    /// Returns what this node does not need of the rights that it had in the term before `term`.
    /// The counter must have what is known of its rights.
    pub(super) fn return_rights(
        &mut self,
        slot: Slot,
        counter: &Counter,
        limit: u64,
        term: Term,
        now: Now,
    ) {
        let id = counter.id();
        // An earlier run may have used or returned them.
        if !id.slides() || !self.knows_earlier_runs() {
            return;
        }
        let Some(ended) = Term::new(id, term.index - 1).filter(|it| now.wall < it.returns_at)
        else {
            return;
        };
        let keys = self.counter_sync.own_keys();
        let rights = self.counter_sync.rights(slot);
        let mut receipts = rights
            .transfers
            .expired_receipts(self.config.me.node, id, now.wall);
        // It keeps those of unreachable givers first, who could not hand them out again.
        let is_reachable = |giver| rights.holders().any(|it| it.node == giver && it.reachable);
        receipts.sort_by_key(|(giver, _)| is_reachable(*giver));
        // This cannot grow: a node admits no request beyond its current rights.
        let beyond = counter.usage_beyond_rights(limit, now.wall);
        let mut needed = beyond.saturating_add(rights.transfers.passed_on_by(&keys, id, now.wall));
        for (giver, amount) in receipts {
            let spare = amount.saturating_sub(needed);
            needed = needed.saturating_sub(amount);
            self.return_to(counter, giver, ended, spare, now);
        }
    }

    /// Returns what this node has received for terms after `term`, except renewals.
    pub(super) fn return_future_rights(
        &mut self,
        slot: Slot,
        counter: &Counter,
        limit: u64,
        term: Term,
        now: Now,
    ) {
        let (me, id) = (self.config.me.node, counter.id());
        let transfers = &self.counter_sync.rights(slot).transfers;
        let receipts = transfers.future_receipts(me, id, term, now.wall);
        if receipts.is_empty() || !self.knows_earlier_runs() {
            return;
        }
        let keys = self.counter_sync.own_keys();
        let transfers = &self.counter_sync.rights(slot).transfers;
        let rights = counter.rights(limit, now.wall).unwrap_or_default();
        let share = rights.saturating_sub(transfers.received_by(&keys, term.index));
        for (giver, future, amount) in receipts {
            // What it has passed on has to return first.
            let transfers = &self.counter_sync.rights(slot).transfers;
            let spare = share
                .saturating_add(transfers.received_by(&keys, future.index))
                .saturating_sub(transfers.given_in(future.index, &keys));
            self.return_to(counter, giver, future, amount.min(spare), now);
        }
        self.apply_rights(slot, counter, now);
    }

    fn return_to(&mut self, counter: &Counter, giver: NodeKey, term: Term, more: u64, now: Now) {
        let add = |before: Amounts| Amounts {
            used: before.used.saturating_add(more),
            held: 0,
        };
        self.publish_rights(counter, RightsCellKind::Returned(giver), term, add, now);
    }
}
