//! Announces usage before it happens, so that a crash does not hide it.
//!
//! A node uses a strict limit only up to its last announcement. That of a short window counts once
//! it is on the node's disk, so a node that is cut off can use all of its rights. That of a long
//! window counts once the store or a majority has it, so the others can use the rest if the node is
//! lost.

use std::time::Duration;

use policy::{Counter, Timestamp, unannounced_usage};

use super::balance::Holder;
use super::cell_name::RightsCellKind;
use super::state::{Announcement, Unreported};
use super::term::Term;
use crate::cell::{Amounts, Slot};
use crate::core::{Core, Now};

/// A node announces what it will use in this time.
const ANNOUNCED_AHEAD: Duration = Duration::from_millis(150);

/// At least, it announces this part of the limit. It announces up to twice as much for eight of
/// its largest requests, and in any case three of them.
const LEAST_ANNOUNCED: u64 = 64;

/// When a node begins to use a limit, it announces at least this part of it.
const FIRST_PART: u64 = 16;

/// The rate counts up to this many times what the process has used itself.
const MOST_GROWTH: u64 = 4;

impl Core {
    /// Announces ahead of demand what this node is going to use. If it is killed, its next run knows
    /// what may have been used without a record.
    pub(super) fn announce_usage(
        &mut self,
        slot: Slot,
        counter: &Counter,
        limit: u64,
        term: Term,
        holders: &[Holder],
        now: Now,
    ) {
        let me = self.config.me;
        let is_long = counter.id().is_long();
        let used = counter.own_total(now.wall);
        let mine = holders.iter().find(|holder| holder.node == me.node);
        let (rate, free) = mine.map_or((0.0, 0), |holder| (holder.rate, holder.free));
        let received = match is_long {
            true if !self.keeps_share(now.mono) => return,
            true => self.version_of_majority(),
            false => self.durable_version(),
        };
        let rights = self.counter_sync.rights(slot);
        let refused = rights.refused_by(me.node, term.index);
        let request = counter.largest_request().max(rights.largest_request());
        let announced = rights.announced_in(me, term.index);
        let idle = limit / LEAST_ANNOUNCED * 2;
        let least = match used {
            0 => idle,
            // How fast the limit will be used is not known at first.
            _ if announced <= idle => limit / FIRST_PART,
            _ => limit / LEAST_ANNOUNCED,
        };
        // After a start, the usage of earlier runs looks like a burst.
        let ahead = ((rate * ANNOUNCED_AHEAD.as_secs_f64()) as u64)
            .min(used.saturating_mul(MOST_GROWTH))
            .max(least)
            .max((request.saturating_mul(8)).min(limit / LEAST_ANNOUNCED * 2))
            .max(request.max(refused).saturating_mul(3));
        // After a crash, an announcement beyond the node's rights would block those of the others.
        let ahead = if is_long { ahead } else { ahead.min(free) };
        let total = used.saturating_add(ahead);
        let is_needed = used > 0 || refused > 0 || is_long;
        let runs_out = used.saturating_add((ahead / 4 * 3).max(refused)) >= announced;
        let is_due = total > announced && runs_out;
        if is_needed && is_due && !rights.is_announcing() {
            // Whoever has the announcement relies on it, also if this node never learns that.
            if is_long && total < counter.announced_usage(limit, now.wall) {
                counter.set_announced_usage(total, total, term.announced_until(counter.id()));
            }
            self.publish_announcement(counter, term, total, now);
            let version = self.counter_sync.published_version();
            self.counter_sync
                .rights(slot)
                .note_announcing(Announcement {
                    term: term.index,
                    total,
                    version,
                });
        }
        let rights = self.counter_sync.rights(slot);
        if let Some(announced) = rights.take_announced(received) {
            let more_at = announced.total.saturating_sub(ahead / 4 * 3);
            let term = Term::new(counter.id(), announced.term);
            let until = term.map_or(now.wall, |term| term.announced_until(counter.id()));
            counter.set_announced_usage(announced.total, more_at, until);
        } else if rights.is_announcing() {
            self.counter_sync.evaluate_again(slot);
            if is_long {
                self.store_sync.hurry(now.mono);
            }
        }
    }

    pub(super) fn publish_announcement(
        &mut self,
        counter: &Counter,
        term: Term,
        total: u64,
        now: Now,
    ) {
        let amounts = Amounts {
            used: if counter.id().is_long() { total } else { 0 },
            held: total,
        };
        self.publish_rights(counter, RightsCellKind::Announced, term, |_| amounts, now);
    }

    /// Records what earlier runs of this node may have used without a record.
    pub(super) fn note_unreported(&mut self, slot: Slot, counter: &Counter, term: Term, now: Now) {
        let id = counter.id();
        let (me, keys) = (self.config.me, self.counter_sync.own_keys());
        let rights = self.counter_sync.rights(slot);
        let received = rights.transfers.received_by(&keys, term.index);
        let by_earlier_keys =
            received.saturating_sub(rights.transfers.received_by(&[me.node], term.index));
        let excess = rights.excess_at_exit(&keys);
        let request = counter.largest_request().max(rights.largest_request());
        let known = counter.last_limit().map(|(limit, _)| limit);
        let limit = known.or_else(|| rights.reported_limit(term.index));
        // Nodes announce their usage of long windows before they use them.
        let limit = limit.filter(|_| !id.is_long());
        let unannounced = limit.map(|limit| unannounced_usage(id, limit, request.max(1)));
        let mut unreported = self
            .counter_sync
            .unreported(slot, id, unannounced, now.wall);
        let until = id.expires_at(id.epoch(now.wall));
        let mut block = |most, amount| {
            let until = until.unwrap_or(Timestamp::NEVER);
            unreported.insert(
                me,
                Unreported {
                    most,
                    amount,
                    until,
                },
            );
        };
        if !self.knows_earlier_runs() {
            // Only one node may know what an earlier run of this one announced last. It may have
            // used all that it had received. The share of this node is blocked likewise. What was
            // given to an earlier key is blocked however late this node learns of it.
            block(by_earlier_keys, received);
        } else if excess > 0 && !self.has_heard_all() {
            // The store may lack the usage of an unreachable node.
            block(excess, excess);
        }
        let rights = self.counter_sync.rights(slot);
        rights.note_unreported(&unreported);
        let published = rights.withheld_by(me, term.index);
        // Otherwise the others take these rights for free ones, and give this node none.
        let held = self.counter_sync.withheld(slot, id, now.wall);
        if held != published {
            let amounts = Amounts { used: 0, held };
            self.publish_rights(counter, RightsCellKind::Withheld, term, |_| amounts, now);
        }
    }
}
