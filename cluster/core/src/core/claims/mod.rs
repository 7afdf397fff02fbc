//! Confirms claims to eventual limits with the peers, so that a burst on many nodes gets no more than one
//! node would admit.
//!
//! A request beyond this node's own part of a limit waits while the node sends its claim to all peers. Each
//! peer sends its current usage and its own claims, and then acknowledges the claim. Claims are ordered by
//! Lamport timestamps, as in the mutual exclusion of Ricart and Agrawala, so a node that has all
//! acknowledgements knows every older claim. It confirms its claim if that fits in addition to the older
//! ones, denies it if the usage alone leaves no room, and otherwise waits for the older claims to end. A node
//! always sends the usage of a request before the end of its claim.
//!
//! For example, A and B each claim the last request of a limit. A's stamp is smaller, so A confirms its claim
//! when B has acknowledged it. B waits, receives A's usage, and denies its own claim.
//!
//! Availability comes first: a node does not wait for a silent peer (`peers.rs`), and after
//! [`Core::claim_wait`] it decides from the known usage. Both are counted (`unconfirmed.rs`). For 10 s after
//! either event, limits report the larger maximum overshoot that applies without claims.
//!
//! Requests that wait in a queue hold standing claims instead, which need no confirmation (`standing.rs`).

mod book;
mod peers;
mod standing;
mod unconfirmed;

use std::collections::BTreeSet;
use std::time::Duration;

use policy::ClaimNeed;

use self::book::ClaimBook;
use self::peers::ClaimPeers;
use self::standing::StandingClaimSync;
use self::unconfirmed::UnconfirmedAdmissions;
use crate::bound::Bound;
use crate::cell::Slot;
use crate::core::{Core, Effect, LATE_TICK_GAP, Now};
use crate::message::{BATCH_CLAIMS, BATCH_QUEUES, CAP_CLAIMS, ClaimUpdate, Frame};
use crate::origin::NodeKey;

/// How long one admission may wait for its peers while all of them are near.
pub const MIN_CLAIM_WAIT: Duration = Duration::from_millis(500);

/// How long limits report the larger maximum overshoot after a peer could not take part in claims.
const INEXACT_FOR: Duration = Duration::from_secs(10);

/// An event about the claims of this node's requests.
#[derive(Debug)]
pub enum ClaimInput {
    /// A request starts to wait for its claim. The core responds with `Effect::ClaimDecided`.
    Wait {
        id: u64,
        needs: Vec<ClaimNeed>,
        timeout: Duration,
    },
    /// The request has made its reservation, or has given up.
    Done { id: u64 },
    /// A request has stopped waiting for this thread, and was decided by the usage that this node knows.
    Unanswered,
    /// The driver has no other input ready, so pending claims are decided and sent as one batch.
    Flush,
}

/// The open claims of all nodes, and the updates that are still to be sent.
#[derive(Debug)]
pub(super) struct Claims {
    book: ClaimBook,
    peers: ClaimPeers,
    standing: StandingClaimSync,
    pub(super) unconfirmed: UnconfirmedAdmissions,
    /// Counters whose current usage must be sent before the next claim updates.
    to_publish: BTreeSet<Slot>,
    needs_flush: bool,
    inexact_until: Duration,
}

impl Claims {
    pub(super) fn new(me: NodeKey) -> Self {
        Self {
            book: ClaimBook::new(me),
            peers: ClaimPeers::default(),
            standing: StandingClaimSync::default(),
            unconfirmed: UnconfirmedAdmissions::default(),
            to_publish: BTreeSet::new(),
            needs_flush: false,
            inexact_until: Duration::ZERO,
        }
    }

    /// Returns true if all live nodes have recently taken part in all claims.
    pub(super) fn are_exact(&self, now: Duration) -> bool {
        now >= self.inexact_until
    }

    fn note_unconfirmed_admission(&mut self, now: Duration) {
        self.inexact_until = now + INEXACT_FOR;
        self.unconfirmed.note(now);
    }
}

impl Core {
    /// Returns true if the driver should pass [`ClaimInput::Flush`] once it has no other input.
    pub fn has_claims_to_flush(&self) -> bool {
        self.claims.needs_flush
    }

    /// Returns how long one admission may wait for its claims. It needs one round trip for the replies, and
    /// may need another for older claims to end.
    pub fn claim_wait(&self) -> Duration {
        MIN_CLAIM_WAIT.max(3 * self.claims.peers.longest_round_trip(&self.local))
    }

    pub(super) fn on_claim_input(&mut self, input: ClaimInput, now: Now) {
        let (claims, counters) = (&mut self.claims, &mut self.counter_sync);
        claims.needs_flush = true;
        match input {
            ClaimInput::Wait { id, needs, timeout } => {
                self.local.figures.claims += 1;
                claims.book.add_own(id, needs, timeout, now, counters);
            }
            ClaimInput::Done { id } => claims.to_publish.extend(claims.book.end_own(id, counters)),
            ClaimInput::Unanswered => {
                self.local.figures.claims_unconfirmed += 1;
                claims.note_unconfirmed_admission(now.mono);
            }
            // The process was paused. Run a full tick, which handles the pause before it flushes.
            ClaimInput::Flush if now.mono >= self.ticked + LATE_TICK_GAP => self.tick(now),
            ClaimInput::Flush => self.flush_claims(now),
        }
    }

    pub(super) fn on_claim_update(&mut self, from: NodeKey, update: ClaimUpdate, now: Now) {
        let (claims, counters) = (&mut self.claims, &mut self.counter_sync);
        if !claims.peers.on_update(from, &update, now.mono) {
            return;
        }
        claims.needs_flush = true;
        for queue in update.queues {
            if !claims
                .standing
                .merge(from, queue, counters.table(), now.mono)
            {
                self.local.reached.insert(Bound::Claims, now.mono);
            }
        }
        for claim in update.added {
            match claims.book.add_remote(from, &claim, now.mono, counters) {
                Some(slots) => claims.to_publish.extend(slots),
                None => {
                    self.local.figures.claims_unconfirmed += 1;
                    claims.inexact_until = now.mono + INEXACT_FOR;
                }
            }
        }
        for stamp in update.ended {
            claims.book.remove(stamp, from, counters);
        }
    }

    /// Resets the claims of a peer when a new link comes up, because frames of the previous link may be lost.
    pub(super) fn link_claims(&mut self, node: NodeKey, caps: u64) {
        let claims = &mut self.claims;
        claims.book.remove_of(node, &mut self.counter_sync);
        claims
            .peers
            .reset(node, caps & self.local.config.caps & CAP_CLAIMS != 0);
        claims.needs_flush = true;
    }

    /// Renews the waiting claims after this process was paused, because they may have expired on the peers.
    pub(super) fn resume_claims(&mut self, now: Now) {
        let timeout = self.claim_wait();
        let claims = &mut self.claims;
        claims.peers.excuse_silence(now.mono);
        claims.book.renew(timeout, now, &mut self.counter_sync);
        claims.inexact_until = now.mono + INEXACT_FOR;
    }

    pub(super) fn tick_claims(&mut self, now: Now) {
        let (claims, counters) = (&mut self.claims, &mut self.counter_sync);
        for node in claims.peers.find_silent(now.mono, &self.local) {
            claims.book.remove_of(node, counters);
        }
        claims
            .to_publish
            .extend(claims.book.expire(now.mono, counters));
        let awaited = claims.peers.awaited().count() as u64;
        // A skipped peer confirms nothing. So requests beyond this node's own part still make claims, which
        // are counted as unconfirmed.
        let linked = Vec::from_iter(
            claims
                .peers
                .awaited()
                .chain(claims.peers.skipped(&self.local)),
        );
        counters.table().require_claims(!linked.is_empty());
        if awaited + 1 < counters.table().nodes() || self.partition.has_silent_nodes() {
            claims.inexact_until = now.mono + INEXACT_FOR;
        }
        let head = counters.published_version();
        let acknowledged = linked.into_iter().map(|node| {
            let link = self.local.link(node);
            link.map_or(0, |link| head - link.sync.unacked(head))
        });
        counters.confirm_up_to(acknowledged.min().unwrap_or(u64::MAX));
        self.flush_claims(now);
        self.sync_standing_claims(now.mono);
    }

    fn sync_standing_claims(&mut self, now: Duration) {
        let Claims {
            standing, peers, ..
        } = &mut self.claims;
        let queues = standing.updates(self.counter_sync.take_changed_queues(), now);
        if standing.is_full() {
            self.local.reached.insert(Bound::Claims, now);
        }
        for batch in queues.chunks(BATCH_QUEUES) {
            for node in peers.awaited() {
                let update = ClaimUpdate {
                    queues: batch.to_vec(),
                    ..ClaimUpdate::default()
                };
                self.local.send(node, Frame::Claims(update));
            }
        }
    }

    fn flush_claims(&mut self, now: Now) {
        let claims = &mut self.claims;
        claims.needs_flush = false;
        if claims.book.is_full() {
            self.local.reached.insert(Bound::Claims, now.mono);
        }
        let answered = claims.peers.answered_by_all();
        let has_skipped = claims.peers.skipped(&self.local).next().is_some();
        for decision in claims.book.decide(answered, now, &mut self.counter_sync) {
            let is_unconfirmed = decision.is_confirmed() && (decision.is_late || has_skipped);
            self.local.figures.claims_unconfirmed += u64::from(is_unconfirmed || decision.is_late);
            if is_unconfirmed {
                claims.note_unconfirmed_admission(now.mono);
            }
            let (id, outcome) = (decision.id, decision.outcome);
            self.local
                .effects
                .push(Effect::ClaimDecided { id, outcome });
        }
        let slots = std::mem::take(&mut claims.to_publish);
        self.publish_now(&slots, now);
        self.send_claim_updates(&slots, now);
    }

    fn send_claim_updates(&mut self, slots: &BTreeSet<Slot>, now: Now) {
        let Claims { book, peers, .. } = &mut self.claims;
        let ended = book.take_ended();
        for (node, peer) in peers.iter_mut() {
            let added = book.own_after(peer.sent(), &self.counter_sync);
            let answered = peer.note_sending(&added, now.mono);
            if added.is_empty() && ended.is_empty() && answered == 0 {
                continue;
            }
            self.counter_sync.send_ahead(slots, node, &mut self.local);
            for batch in added.chunks(BATCH_CLAIMS) {
                let update = ClaimUpdate {
                    added: batch.to_vec(),
                    ..ClaimUpdate::default()
                };
                self.local.send(node, Frame::Claims(update));
            }
            // The acknowledgement comes last, because it promises that all older claims were sent.
            if !ended.is_empty() || answered > 0 {
                let (added, ended) = (Vec::new(), ended.clone());
                let update = ClaimUpdate {
                    added,
                    ended,
                    answered,
                    queues: Vec::new(),
                };
                self.local.send(node, Frame::Claims(update));
            }
        }
    }
}
