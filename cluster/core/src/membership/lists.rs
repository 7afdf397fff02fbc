//! Exchanges over TCP: full member lists, and packets that UDP does not deliver.
//!
//! After an exchange each side knows all members that either one knew. A list never declares a live
//! member dead; only gossip and the member's link do. A dead entry is accepted for unknown members
//! and for this node itself, which then takes a new identity.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::Duration;

use foca::State;

use super::notice::{Intent, Notice};
use super::wire::{Exchange, Lists};
use super::{Identity, Membership, MembershipError};
use crate::reachability::ExchangeFailure;

/// Most dead members in a list.
const MAX_LISTED_DEAD: usize = 256;

impl Membership {
    /// Handles an exchange that a peer requested and returns the response.
    ///
    /// # Errors
    ///
    /// If the request is malformed, comes from another cluster or from a process with this node's
    /// key, or if this node has left.
    pub(crate) fn on_exchange_request(
        &mut self,
        bytes: &[u8],
        now: Duration,
    ) -> Result<Vec<u8>, MembershipError> {
        if !self.begin(now) {
            return Err(MembershipError::Left);
        }
        let answer = match self.read(bytes)? {
            Exchange::Lists(lists) => {
                self.merge(lists, now);
                Exchange::Lists(self.lists())
            }
            Exchange::Wrapped { from, packets } => {
                self.swim.capture(from);
                for packet in packets {
                    self.packet(&packet, true, now);
                }
                Exchange::Wrapped {
                    from: self.me().addr,
                    packets: self.swim.captured(),
                }
            }
        };
        self.refresh(now);
        Ok(answer.encode())
    }

    /// Handles the outcome of an exchange that this node requested.
    pub(crate) fn on_exchange_response(
        &mut self,
        to: SocketAddr,
        answer: Result<&[u8], ExchangeFailure>,
        now: Duration,
    ) {
        if !self.begin(now) {
            return;
        }
        let failed = answer.as_ref().err();
        let by_peer = failed.is_some_and(|why| *why != ExchangeFailure::NoRoom);
        self.swim.exchange_ended(to, by_peer);
        match answer.map(|bytes| self.read(bytes)) {
            Ok(Ok(Exchange::Lists(lists))) => {
                self.join.answered(to, lists.from.node);
                self.merge(lists, now);
            }
            Ok(Ok(Exchange::Wrapped { packets, .. })) => {
                for packet in packets {
                    self.packet(&packet, true, now);
                }
            }
            Ok(Err(error)) => {
                tracing::warn!(%to, %error, "member list exchange failed");
                self.join.failed(to, ExchangeFailure::Broken);
            }
            Err(failure) => {
                self.swim.stats_mut().exchanges_failed += 1;
                self.join.failed(to, failure);
            }
        }
        self.refresh(now);
    }

    /// Requests the member list of `to` and sends this node's own.
    pub(super) fn exchange_lists_with(&mut self, to: SocketAddr, now: Duration) {
        let lists = Exchange::Lists(self.lists());
        self.swim.exchange(to, lists, now);
    }

    fn read(&mut self, bytes: &[u8]) -> Result<Exchange, MembershipError> {
        let me = self.me().node;
        let read = Exchange::decode(bytes).and_then(|exchange| match &exchange {
            Exchange::Lists(lists) if lists.cluster != self.cluster => {
                Err(MembershipError::OtherCluster)
            }
            Exchange::Lists(lists) if lists.from.node == me => {
                let now = self.now;
                self.duplicate_detector
                    .heard(self.swim.me(), &lists.from, now);
                Err(MembershipError::Ourselves)
            }
            _ => Ok(exchange),
        });
        if read.is_err() {
            self.swim.stats_mut().malformed += 1;
        }
        read
    }

    /// The lists to send: members and their notices.
    fn lists(&self) -> Lists {
        let (live, dead): (Vec<_>, Vec<_>) = self
            .swim
            .states()
            .cloned()
            .partition(|member| member.state() != State::Down);
        let members = live
            .into_iter()
            .chain(dead.into_iter().take(MAX_LISTED_DEAD));
        let mut notices = Vec::new();
        if self.draining {
            notices.push(Notice::new(self.me().origin(), Intent::Drain));
        }
        for member in self.members.values() {
            let flags = [
                (member.announced_drain, Intent::Drain),
                (member.announced_leave, Intent::Leave),
            ];
            let said = flags.into_iter().filter(|(said, _)| *said);
            notices.extend(said.map(|(_, intent)| Notice::new(member.origin(), intent)));
        }
        Lists {
            cluster: self.cluster.clone(),
            from: self.me().clone(),
            members: members.collect(),
            notices,
        }
    }

    fn merge(&mut self, lists: Lists, now: Duration) {
        let me = self.me().clone();
        let lists_us = lists
            .members
            .iter()
            .any(|member| *member.id() == me && member.state() != State::Down);
        let live: BTreeSet<SocketAddr> = self
            .swim
            .states()
            .filter(|member| member.state() != State::Down)
            .map(|member| member.id().addr)
            .collect();
        for member in &lists.members {
            // Gossip does not deliver these to a node that the others declared dead.
            let alive = member.state() != State::Down;
            self.duplicate_detector
                .on_gossip(&me, member.id(), alive, now);
        }
        self.swim.forget_earlier_run(&lists.from, now);
        let mut news = vec![foca::Member::alive(lists.from.clone())];
        news.extend(
            lists
                .members
                .into_iter()
                .filter(|member| is_news(member, &me, &live)),
        );
        self.swim.apply(news, now);
        for notice in lists.notices {
            self.on_notice(notice, now);
        }
        self.refresh_members(now);
        self.heard(&lists.from, lists_us, now);
    }
}

/// Returns true if this node accepts what a list says about a member.
fn is_news(member: &foca::Member<Identity>, me: &Identity, live: &BTreeSet<SocketAddr>) -> bool {
    let id = member.id();
    if id == me {
        return true;
    }
    if id.node == me.node || id.addr == me.addr {
        // Only earlier identities of this node itself are accepted here.
        return id.node == me.node && id.addr == me.addr && (id.boot, id.bump) < (me.boot, me.bump);
    }
    member.state() != State::Down || !live.contains(&id.addr)
}
