//! Confirms claims to eventual limits with the peers, so that a burst gets what one node would serve.
//!
//! A request beyond this node's own part of a limit waits, and the node sends its claim to all peers.
//! Each answers at once, after its current usage and its own claims. Claims are ordered by Lamport
//! timestamps, as in the mutual exclusion of Ricart and Agrawala, so with all answers a node knows every
//! older claim. It confirms its own if that fits beside them, denies it if the usage alone leaves no
//! room, and otherwise waits for them to end. The usage of a request is sent before the end of its claim.
//!
//! For example, A and B each claim the last request of a limit. A's stamp is smaller, so A confirms when
//! B has answered. B waits, receives A's usage, and denies.
//!
//! Serving comes first: a silent peer is not waited for (`peers.rs`), and after [`MAX_CLAIM_WAIT`] a
//! claim is decided by what is known. For some seconds after either, limits report the larger bound
//! that holds without claims.

mod book;
mod peers;

use std::collections::BTreeSet;
use std::time::Duration;

use policy::{ClaimNeed, ClaimOutcome, MAX_CLAIM_WAIT};

use self::book::ClaimBook;
use self::peers::ClaimPeers;
use crate::bound::Bound;
use crate::cell::Slot;
use crate::core::{Core, Effect, LATE_TICK_GAP, Now};
use crate::message::{BATCH_CLAIMS, CAP_CLAIMS, ClaimUpdate, Frame};
use crate::origin::NodeKey;

/// How long limits report the bound without claims after a peer could not take part.
const DOUBT: Duration = Duration::from_secs(10);

/// An event about the claims of this node's requests.
#[derive(Debug)]
pub enum ClaimInput {
    /// A request waits; answered by `Effect::ClaimDecided`.
    Wait {
        id: u64,
        needs: Vec<ClaimNeed>,
        timeout: Duration,
    },
    /// The request has made its reservation, or has given up.
    Done { id: u64 },
    /// No other input is ready, so what [`Core::has_claims_to_flush`] reports is sent as one batch.
    Flush,
}

/// The claims of all nodes, and what is still to be sent.
#[derive(Debug)]
pub(super) struct Claims {
    book: ClaimBook,
    peers: ClaimPeers,
    /// Counters whose current usage must precede the next frames.
    to_publish: BTreeSet<Slot>,
    needs_flush: bool,
    doubted_until: Duration,
}

impl Claims {
    pub(super) fn new(me: NodeKey) -> Self {
        Self {
            book: ClaimBook::new(me),
            peers: ClaimPeers::default(),
            to_publish: BTreeSet::new(),
            needs_flush: false,
            doubted_until: Duration::ZERO,
        }
    }

    /// Returns true if all live nodes have recently taken part in all claims.
    pub(super) fn are_exact(&self, now: Duration) -> bool {
        now >= self.doubted_until
    }
}

impl Core {
    /// Returns true if the driver should pass [`ClaimInput::Flush`] once it has no other input.
    pub fn has_claims_to_flush(&self) -> bool {
        self.claims.needs_flush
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
            // The tick finds out that this process did not run, and then flushes.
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
        for claim in update.added {
            match claims.book.add_remote(from, &claim, now.mono, counters) {
                Some(slots) => claims.to_publish.extend(slots),
                None => {
                    self.local.figures.claims_unconfirmed += 1;
                    claims.doubted_until = now.mono + DOUBT;
                }
            }
        }
        for stamp in update.ended {
            claims.book.remove(stamp, from, counters);
        }
    }

    /// Starts afresh with the peer of a new link, because frames of the last one may be lost.
    pub(super) fn link_claims(&mut self, node: NodeKey, caps: u64) {
        let claims = &mut self.claims;
        claims.book.remove_of(node, &mut self.counter_sync);
        claims
            .peers
            .reset(node, caps & self.local.config.caps & CAP_CLAIMS != 0);
        claims.needs_flush = true;
    }

    /// Makes the waiting claims again after a pause of this process, in which the peers may have let
    /// them lapse.
    pub(super) fn resume_claims(&mut self, now: Now) {
        let claims = &mut self.claims;
        claims.peers.excuse_silence(now.mono);
        claims
            .book
            .renew(MAX_CLAIM_WAIT, now, &mut self.counter_sync);
        claims.doubted_until = now.mono + DOUBT;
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
        counters.table().require_claims(awaited > 0);
        if awaited + 1 < counters.table().nodes() || self.partition.has_silent_nodes() {
            claims.doubted_until = now.mono + DOUBT;
        }
        let head = counters.published_version();
        let acknowledged = claims.peers.awaited().map(|node| {
            let link = self.local.link(node);
            link.map_or(0, |link| head - link.sync.unacked(head))
        });
        counters.confirm_up_to(acknowledged.min().unwrap_or(u64::MAX));
        self.flush_claims(now);
    }

    fn flush_claims(&mut self, now: Now) {
        let claims = &mut self.claims;
        claims.needs_flush = false;
        if claims.book.is_full() {
            self.local.reached.insert(Bound::Claims, now.mono);
        }
        let answered = claims.peers.answered_by_all();
        for decision in claims.book.decide(answered, now, &mut self.counter_sync) {
            if decision.is_late {
                self.local.figures.claims_unconfirmed += 1;
                if decision.outcome == ClaimOutcome::Confirmed {
                    claims.doubted_until = now.mono + DOUBT;
                }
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
            // The answer comes last, because it promises that all older claims were sent.
            if !ended.is_empty() || answered > 0 {
                let (added, ended) = (Vec::new(), ended.clone());
                let update = ClaimUpdate {
                    added,
                    ended,
                    answered,
                };
                self.local.send(node, Frame::Claims(update));
            }
        }
    }
}
