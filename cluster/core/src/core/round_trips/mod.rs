//! Round trips to all members for a diagnosis: over UDP, over TCP and over the link.
//!
//! Each result is reported as soon as it arrives, or as a failure after [`PING_TIMEOUT`]; then the
//! diagnosis ends. Round trips change no other state: a member that does not answer is not
//! suspected because of them. A datagram may be lost, so it is sent up to [`MAX_DATAGRAMS`] times.

pub(super) mod state;

use std::net::SocketAddr;
use std::time::Duration;

use crate::core::effect::Diagnosis;
use crate::core::round_trips::state::{Channel, PING_TIMEOUT, PendingPing, PingRound};
use crate::core::{Effect, LocalNode, Now, RoundTrips};
use crate::membership::{Ping, RESERVED_PINGS};
use crate::message::Frame;
use crate::origin::NodeKey;
use crate::reachability::ExchangeFailure;

/// Wait before a datagram without an answer is sent again.
const RESEND_DELAY: Duration = Duration::from_millis(500);

/// Most datagrams per member.
const MAX_DATAGRAMS: u8 = RESERVED_PINGS - 1;

impl RoundTrips {
    /// Sends a ping to each member over each channel.
    pub(super) fn begin_round_trips(
        &mut self,
        id: u64,
        members: Vec<(NodeKey, String, SocketAddr)>,
        now: Now,
        local: &mut LocalNode,
    ) {
        let mut round = PingRound {
            until: now.mono + PING_TIMEOUT,
            first: local.membership.ping_numbers(),
            awaited: Vec::new(),
        };
        for (node, name, addr) in members {
            let link = local.link(node);
            let up = link.map_or(Duration::ZERO, |link| link.up_for(now.mono));
            for channel in Channel::ALL {
                let mut awaited = PendingPing {
                    node,
                    channel,
                    name: name.clone(),
                    addr,
                    up,
                    sent: Vec::new(),
                };
                let sent = match channel {
                    Channel::Udp => ping_by_gossip(node, false, round.over_udp(1), now, local),
                    Channel::Tcp => ping_by_gossip(node, true, round.first, now, local),
                    Channel::Grpc => ping_by_link(node, now, local),
                };
                match sent {
                    Ok(number) => {
                        awaited.sent.push((number, now.mono));
                        round.awaited.push(awaited);
                    }
                    Err(detail) => report_round_trip(id, awaited, Err(detail), local),
                }
            }
        }
        self.0.insert(id, round);
        self.close_rounds(local);
    }

    /// Handles a member's answer to a ping over UDP or TCP.
    pub(super) fn ping_answered(&mut self, ping: Ping, now: Now, local: &mut LocalNode) {
        let channel = if ping.by_tcp {
            Channel::Tcp
        } else {
            Channel::Udp
        };
        self.round_trip_ended(ping.to, channel, ping.number.into(), now, local);
    }

    /// Handles a member's answer to a ping over its link.
    pub(super) fn link_answered(
        &mut self,
        node: NodeKey,
        number: u64,
        now: Now,
        local: &mut LocalNode,
    ) {
        self.round_trip_ended(node, Channel::Grpc, number, now, local);
    }

    fn round_trip_ended(
        &mut self,
        node: NodeKey,
        channel: Channel,
        number: u64,
        now: Now,
        local: &mut LocalNode,
    ) {
        let sent = |awaited: &PendingPing| {
            let of = awaited.node == node && awaited.channel == channel;
            let mut sent = awaited.sent.iter().filter(|(sent, _)| *sent == number);
            sent.next().filter(|_| of).map(|(_, at)| *at)
        };
        for (id, awaited) in self.take(|awaited| sent(awaited).is_some()) {
            let at = sent(&awaited).unwrap_or(now.mono);
            let took = now.mono.saturating_sub(at);
            report_round_trip(id, awaited, Ok(took), local);
        }
        self.close_rounds(local);
    }

    /// Handles a failed exchange. One that broke off or timed out may be older than the ping.
    pub(super) fn exchange_failed(
        &mut self,
        to: SocketAddr,
        failure: ExchangeFailure,
        local: &mut LocalNode,
    ) {
        let detail = match failure {
            ExchangeFailure::Refused => format!("{to} refused the connection"),
            ExchangeFailure::NoRoom => "not sent: this node has too many exchanges".to_owned(),
            ExchangeFailure::Broken | ExchangeFailure::TimedOut => return,
        };
        let failed = |awaited: &PendingPing| awaited.channel == Channel::Tcp && awaited.addr == to;
        for (id, awaited) in self.take(failed) {
            report_round_trip(id, awaited, Err(detail.clone()), local);
        }
        self.close_rounds(local);
    }

    /// Resends datagrams, and reports pings without an answer after their deadline.
    pub(super) fn poll_round_trips(&mut self, now: Now, local: &mut LocalNode) {
        for (id, round) in &mut self.0 {
            if now.mono >= round.until {
                for awaited in round.take(|_| true) {
                    let detail = awaited.unanswered();
                    report_round_trip(*id, awaited, Err(detail), local);
                }
            }
            let tries = (1..=MAX_DATAGRAMS)
                .map(|nth| round.over_udp(nth))
                .collect::<Vec<_>>();
            let late = |awaited: &&mut PendingPing| {
                let last = awaited.sent.last().map(|(_, at)| *at);
                awaited.channel == Channel::Udp
                    && awaited.sent.len() < tries.len()
                    && last.is_some_and(|last| now.mono >= last + RESEND_DELAY)
            };
            for awaited in round.awaited.iter_mut().filter(late) {
                let number = tries[awaited.sent.len()];
                if let Ok(number) = ping_by_gossip(awaited.node, false, number, now, local) {
                    awaited.sent.push((number, now.mono));
                }
            }
        }
        self.close_rounds(local);
    }

    /// Reports all pending pings as failed, because this node leaves.
    pub(super) fn end_round_trips(&mut self, local: &mut LocalNode) {
        for (id, awaited) in self.take(|_| true) {
            report_round_trip(id, awaited, Err("this node is leaving".to_owned()), local);
        }
        self.close_rounds(local);
    }

    fn close_rounds(&mut self, local: &mut LocalNode) {
        let effects = &mut local.effects;
        self.0.retain(|id, round| {
            let waits = !round.awaited.is_empty();
            if !waits {
                effects.push(Effect::DiagnosisEnded { id: *id });
            }
            waits
        });
    }
}

fn ping_by_gossip(
    to: NodeKey,
    by_tcp: bool,
    number: u8,
    now: Now,
    local: &mut LocalNode,
) -> Result<u64, String> {
    let ping = Ping { to, by_tcp, number };
    if local.membership.ping(ping, now.mono) {
        Ok(number.into())
    } else {
        Err("not sent: too many exchanges with this member are pending".to_owned())
    }
}

fn ping_by_link(node: NodeKey, now: Now, local: &mut LocalNode) -> Result<u64, String> {
    let Some(link) = local.link_mut(node) else {
        return Err(why_no_link(node, local));
    };
    let (number, sent) = (link.new_ping(), now.mono);
    local.send(node, Frame::Ping { number, sent });
    Ok(number)
}

fn why_no_link(node: NodeKey, local: &LocalNode) -> String {
    if node < local.config.me.node {
        let port = local.config.grpc_port;
        return format!("no gRPC connection from the member to port {port} of this node");
    }
    let failures = local
        .peers
        .get(&node)
        .map_or(0, |peer| peer.dial_failures());
    match local.membership.by_node(node) {
        Some(member) => {
            let addr = member.identity.link_addr();
            format!("no gRPC connection: {failures} attempts to reach {addr} failed")
        }
        None => "no gRPC connection".to_owned(),
    }
}

fn report_round_trip(
    id: u64,
    awaited: PendingPing,
    came: Result<Duration, String>,
    local: &mut LocalNode,
) {
    let diagnosis = Diagnosis {
        check: awaited.channel.as_str(),
        ok: came.is_ok(),
        took: came.as_ref().ok().copied(),
        detail: match came {
            Ok(_) => awaited.answered(),
            Err(detail) => detail,
        },
        node: awaited.name,
    };
    local.effects.push(Effect::Diagnosed { id, diagnosis });
}
