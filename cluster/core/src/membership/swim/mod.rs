//! Gossip with the SWIM protocol, as foca implements it.
//!
//! This module adds what foca lacks: TCP where UDP fails, Lifeguard's longer timeouts while this
//! node itself is late, and slower suspicion while probes are lost.
//!
//! It is a deterministic sans-I/O state machine. Packets that cannot be decoded are counted. If
//! foca returns an error, its state is unchanged.

mod path;
mod probe;
mod rejoin;
mod timers;

use std::collections::BTreeMap;
use std::fmt;
use std::net::SocketAddr;
use std::num::{NonZeroU8, NonZeroU32, NonZeroUsize};
use std::sync::mpsc::Receiver;
use std::time::Duration;

use bytes::BufMut;
use foca::{Codec, Config, Foca, Header, Message, Notification, Runtime, State, Timer};
use rand::SeedableRng;
use rand::rngs::StdRng;
use tracing::{debug, info};

use self::path::{PacketTransport, PeerTransports};
use self::probe::{FIRST_PROBES, Probe};
use self::rejoin::RejoinBackoff;
pub(super) use self::timers::LATE_TICK_THRESHOLD;
use self::timers::Timers;
use super::effect::{GossipStats, MembershipEffect, Ping};
use super::identity::Identity;
use super::notice::{Notice, NoticeHandler};
use super::wire::{Exchange, MAX_WRAPPED_DATAGRAMS, WireCodec};
use super::{DATAGRAM_BYTES, MembershipConfig, RESERVED_PINGS};

/// Addresses of removed members that may be kept before they are cleaned up.
const SPARE_PATHS: usize = 16;

/// How many times at least each node sends a change that it learns. Doubled while probes are lost.
const MIN_TRANSMISSIONS: u8 = 4;
/// Most members that this node informs directly when it leaves. The others learn it by gossip.
const MAX_LEAVE_RECIPIENTS: usize = 64;

/// The sender of a packet.
#[derive(Debug)]
pub(super) struct PacketSender {
    pub(super) from: Identity,
    /// The sender lists this node with its current identity.
    pub(super) lists_us: bool,
}

pub(super) struct Swim {
    foca: Foca<Identity, WireCodec, StdRng, NoticeHandler>,
    inbox: Receiver<Notice>,
    outbox: Outbox,
    timers: Timers,
    rejoins: RejoinBackoff,
    paths: PeerTransports,
    probe: Option<Probe>,
    /// Packets to send over TCP when the call ends.
    wraps: BTreeMap<SocketAddr, Vec<Vec<u8>>>,
    /// Packets for a peer whose wrapped packets are being handled. They become the response.
    captured: Option<(SocketAddr, Vec<Vec<u8>>)>,
    /// The peer whose UDP probe is being answered.
    answers_by_udp: Option<SocketAddr>,
    effects: Vec<MembershipEffect>,
    suspicion: Duration,
    failure_threshold: u32,
    /// Offset of the ping numbers that were reserved last.
    pings: u8,
    made_for: Conditions,
    stats: GossipStats,
}

/// What foca's configuration depends on.
#[derive(Clone, Copy, Debug, PartialEq)]
struct Conditions {
    /// The cluster size, rounded up to a power of two.
    members: u32,
    /// True while probes are lost.
    lossy: bool,
}

impl Swim {
    pub(super) fn new(me: Identity, config: &MembershipConfig, seed: u64) -> Self {
        let (board, inbox) = NoticeHandler::new();
        let made_for = Conditions {
            members: 2,
            lossy: true,
        };
        let foca = Foca::with_custom_broadcast(
            me,
            foca_config(made_for, config.suspicion),
            StdRng::seed_from_u64(seed),
            WireCodec,
            board,
        );
        Self {
            foca,
            inbox,
            outbox: Outbox::default(),
            timers: Timers::default(),
            rejoins: RejoinBackoff::default(),
            paths: PeerTransports::default(),
            probe: None,
            wraps: BTreeMap::new(),
            captured: None,
            answers_by_udp: None,
            effects: Vec::new(),
            suspicion: config.suspicion,
            failure_threshold: config.failure_threshold,
            pings: 0,
            made_for,
            stats: GossipStats::default(),
        }
    }

    pub(super) fn me(&self) -> &Identity {
        self.foca.identity()
    }

    /// All members that gossip knows, including dead ones.
    pub(super) fn states(&self) -> impl Iterator<Item = &foca::Member<Identity>> {
        self.foca.iter_membership_state()
    }

    pub(super) fn stats(&self) -> GossipStats {
        self.stats
    }

    pub(super) fn stats_mut(&mut self) -> &mut GossipStats {
        &mut self.stats
    }

    /// Number of members whose packets go over TCP because UDP does not reach them.
    pub(super) fn wrapped_peers(&self) -> usize {
        self.paths.wrapped()
    }

    #[cfg(test)]
    pub(super) fn health(&self) -> u32 {
        self.timers.health()
    }

    pub(super) fn due(&self) -> Option<Duration> {
        self.timers.due()
    }

    pub(super) fn overdue(&self, now: Duration) -> Duration {
        self.timers.overdue(now)
    }

    pub(super) fn note_lateness(&mut self, late: Duration, now: Duration) {
        self.timers.note_lateness(late, now);
    }

    /// Returns the notices that arrived since the last call.
    pub(super) fn take_notices(&mut self) -> Vec<Notice> {
        self.inbox.try_iter().collect()
    }

    /// Returns true if this process took a new identity since the last call, because other nodes
    /// declared it dead.
    pub(super) fn take_rejoined(&mut self, now: Duration) -> bool {
        let rejoined = std::mem::take(&mut self.outbox.rejoined);
        if rejoined {
            self.rejoins.note(now);
        }
        rejoined
    }

    /// Returns the packets and exchanges to send.
    pub(super) fn take_effects(&mut self, now: Duration) -> Vec<MembershipEffect> {
        for (to, packets) in std::mem::take(&mut self.wraps) {
            let from = self.me().addr;
            self.exchange(to, Exchange::Wrapped { from, packets }, now);
        }
        std::mem::take(&mut self.effects)
    }

    /// Runs the timers that are due.
    pub(super) fn run_due_timers(&mut self, now: Duration) {
        self.timers.recover(now);
        while let Some(timer) = self.timers.next(now) {
            match &timer {
                Timer::SendIndirectProbe { probed_id, .. } => self.probe_by_tcp(probed_id),
                Timer::ProbeRandomMember(_) if self.repeat_probe() => {
                    self.timers.schedule(timers::PROBE_PERIOD, timer, now);
                    continue;
                }
                // foca would notify the member that it is down even if it has refuted the suspicion
                // meanwhile, and the member would take a new identity.
                Timer::ChangeSuspectToDown {
                    member_id,
                    incarnation,
                    ..
                } if !self.is_suspect(member_id, *incarnation) => continue,
                _ => {}
            }
            if let Err(error) = self.foca.handle_timer(timer, &mut self.outbox) {
                debug!(%error, "gossip timer failed");
            }
            self.absorb(now);
        }
        self.refit(now);
    }

    fn is_suspect(&self, id: &Identity, incarnation: foca::Incarnation) -> bool {
        self.foca.iter_members().any(|member| {
            member.id() == id
                && member.incarnation() == incarnation
                && member.state() == State::Suspect
        })
    }

    /// Handles a packet. Returns `None` if it is malformed or ignored.
    pub(super) fn receive(
        &mut self,
        bytes: &[u8],
        by_tcp: bool,
        now: Duration,
    ) -> Option<PacketSender> {
        let header = match WireCodec.decode_header(bytes) {
            Ok(header) if bytes.len() <= DATAGRAM_BYTES && header.src.addr != self.me().addr => {
                header
            }
            _ => {
                self.stats.malformed += 1;
                return None;
            }
        };
        if header.message == Message::TurnUndead && !self.rejoins.may_rejoin(now) {
            return None;
        }
        self.forget_earlier_run(&header.src, now);
        let lists_us = header.dst == *self.me() && header.message != Message::TurnUndead;
        self.note_life(&header, by_tcp, now);
        if let Err(error) = self.foca.handle_data(bytes, &mut self.outbox) {
            debug!(%error, from = %header.src.addr, "gossip packet rejected");
            self.stats.malformed += 1;
        }
        // A UDP probe is answered by UDP, because it tests that path.
        let tries_udp = !by_tcp && matches!(header.message, Message::Ping(_));
        self.answers_by_udp = tries_udp.then_some(header.src.addr);
        self.absorb(now);
        self.answers_by_udp = None;
        Some(PacketSender {
            from: header.src,
            lists_us,
        })
    }

    /// Returns the first of [`RESERVED_PINGS`] numbers, far from the number of foca's probe, which grows by
    /// one a second.
    pub(super) fn ping_numbers(&mut self) -> u8 {
        let probe = self.probe.as_ref().map_or(0, |probe| probe.number);
        self.pings = self.pings.wrapping_add(RESERVED_PINGS) % 128;
        probe.wrapping_add(64).wrapping_add(self.pings)
    }

    /// Pings a member over the requested transport, even if that transport is known to fail.
    pub(super) fn ping(&mut self, to: &Identity, ping: Ping, now: Duration) -> bool {
        let header = Header {
            src: self.me().clone(),
            src_incarnation: 0,
            dst: to.clone(),
            message: Message::Ping(ping.number),
        };
        let mut bytes = Vec::new();
        if WireCodec.encode_header(&header, &mut bytes).is_err() {
            return false;
        }
        let to = to.addr;
        if ping.by_tcp {
            let (from, packets) = (self.me().addr, vec![bytes]);
            return self.exchange(to, Exchange::Wrapped { from, packets }, now);
        }
        self.effects.push(MembershipEffect::Datagram { to, bytes });
        true
    }

    /// Forgets a dead process at the address of `from` that seems to be the later one. This happens
    /// if its clock was ahead and its key was lost with its disk. foca would reject `from` for
    /// ever.
    pub(super) fn forget_earlier_run(&mut self, from: &Identity, now: Duration) {
        let earlier = self.states().find(|state| {
            let id = state.id();
            state.state() == State::Down
                && id.addr == from.addr
                && id.node != from.node
                && foca::Identity::win_addr_conflict(id, from)
        });
        if let Some(id) = earlier.map(|state| state.id().clone()) {
            self.forget(id, now);
        }
    }

    fn note_life(&mut self, header: &Header<Identity>, by_tcp: bool, now: Duration) {
        let from = header.src.addr;
        if let Message::Ack(number) = header.message {
            let to = header.src.node;
            let ping = Ping { to, by_tcp, number };
            self.effects.push(MembershipEffect::Answered(ping));
        }
        if let Message::Ack(number) = header.message
            && let Some(probe) = &mut self.probe
            && probe.number == number
            && probe.to == header.src
        {
            if probe.by_udp && !by_tcp && !probe.answered_by_udp {
                probe.answered_by_udp = true;
                self.paths.answered(from);
                self.stats.probes_answered += 1;
            }
            probe.answered = true;
        }
        if let (Message::ForwardedAck { origin, .. }, Some(probe)) =
            (&header.message, &mut self.probe)
            && probe.to == *origin
        {
            probe.repeats = 0;
        }
        self.stats.probes_lost += u64::from(self.paths.heard(from, by_tcp, now));
    }

    /// Collects packets for `to` until [`Self::captured`], which returns them as the response.
    pub(super) fn capture(&mut self, to: SocketAddr) {
        self.captured = Some((to, Vec::new()));
    }

    pub(super) fn captured(&mut self) -> Vec<Vec<u8>> {
        self.captured
            .take()
            .map(|(_, packets)| packets)
            .unwrap_or_default()
    }

    /// Announces this node to the node at an address, which responds with its members.
    pub(super) fn announce(&mut self, to: Identity, now: Duration) {
        if let Err(error) = self.foca.announce(to, &mut self.outbox) {
            debug!(%error, "gossip announce failed");
        }
        self.absorb(now);
    }

    /// Applies member states that were not learnt by gossip, and gossips them.
    pub(super) fn apply(&mut self, members: Vec<foca::Member<Identity>>, now: Duration) {
        let applied = self
            .foca
            .apply_many(members.into_iter(), true, &mut self.outbox);
        if let Err(error) = applied {
            debug!(%error, "cannot apply member states to gossip");
        }
        self.absorb(now);
    }

    /// Gossips a notice.
    pub(super) fn broadcast(&mut self, notice: Notice) {
        if let Err(error) = self.foca.add_broadcast(&notice.encode()) {
            debug!(%error, "cannot gossip a notice");
        }
    }

    /// Forgets a dead member.
    pub(super) fn forget(&mut self, dead: Identity, now: Duration) {
        let timer = Timer::RemoveDown(dead);
        if let Err(error) = self.foca.handle_timer(timer, &mut self.outbox) {
            debug!(%error, "cannot remove a dead member from gossip");
        }
        self.absorb(now);
    }

    /// Announces to the other nodes that this node leaves.
    pub(super) fn leave(&mut self, notice: Notice, now: Duration) {
        self.broadcast(notice);
        let told: Vec<Identity> = self
            .foca
            .iter_members()
            .take(MAX_LEAVE_RECIPIENTS)
            .map(|member| member.id().clone())
            .collect();
        for to in told {
            if let Some(packet) = self.farewell(&to, notice) {
                self.route(&to, packet, now);
            }
        }
        if let Err(error) = self.foca.leave_cluster(&mut self.outbox) {
            debug!(%error, "gossip leave failed");
        }
        self.absorb(now);
    }

    /// Builds a gossip packet that only announces that this node leaves. foca itself informs only a
    /// few members.
    fn farewell(&self, to: &Identity, notice: Notice) -> Option<Vec<u8>> {
        let header = Header {
            src: self.me().clone(),
            src_incarnation: 0,
            dst: to.clone(),
            message: Message::Gossip,
        };
        let mut packet = Vec::new();
        WireCodec.encode_header(&header, &mut packet).ok()?;
        packet.put_u16(1);
        let end = foca::Member::new(self.me().clone(), 0, State::Down);
        WireCodec.encode_member(&end, &mut packet).ok()?;
        let notice = notice.encode();
        packet.put_u16(u16::try_from(notice.len()).ok()?);
        packet.extend_from_slice(&notice);
        (packet.len() <= DATAGRAM_BYTES).then_some(packet)
    }

    /// Requests an exchange with `to`. Returns false if too many of them are pending.
    pub(super) fn exchange(&mut self, to: SocketAddr, what: Exchange, now: Duration) -> bool {
        if !self.paths.begin_exchange(to, now) {
            return false;
        }
        let bytes = what.encode();
        self.effects.push(MembershipEffect::Exchange { to, bytes });
        true
    }

    /// Records that a requested exchange has ended.
    pub(super) fn exchange_ended(&mut self, to: SocketAddr, failed: bool) {
        self.paths.end_exchange(to, failed);
    }

    /// Schedules the timers and routes the packets that foca emitted.
    fn absorb(&mut self, now: Duration) {
        for (after, timer) in std::mem::take(&mut self.outbox.timers) {
            self.timers.schedule(after, timer, now);
        }
        for (to, packet) in std::mem::take(&mut self.outbox.packets) {
            self.route(&to, packet, now);
        }
    }

    fn route(&mut self, to: &Identity, packet: Vec<u8>, now: Duration) {
        let number = match WireCodec.decode_header(packet.as_slice()) {
            Ok(Header {
                message: Message::Ping(number),
                ..
            }) => Some(number),
            _ => None,
        };
        let transport = if self.answers_by_udp == Some(to.addr) {
            PacketTransport::Udp
        } else {
            self.paths.transport(to.addr, number.is_some(), now)
        };
        if let Some(number) = number {
            self.probe = Some(Probe {
                to: to.clone(),
                number,
                packet: packet.clone(),
                by_udp: transport != PacketTransport::Tcp,
                answered: false,
                answered_by_udp: false,
                repeats: self.failure_threshold.saturating_sub(FIRST_PROBES),
            });
        }
        if let Some((captured, packets)) = &mut self.captured
            && *captured == to.addr
            && packets.len() < MAX_WRAPPED_DATAGRAMS
        {
            packets.push(packet);
            return;
        }
        if transport != PacketTransport::Udp {
            push(&mut self.wraps, to.addr, packet.clone());
        }
        if transport != PacketTransport::Tcp {
            self.effects.push(MembershipEffect::Datagram {
                to: to.addr,
                bytes: packet,
            });
        }
    }

    /// Adapts foca's configuration to the size of the cluster and to the probe loss.
    fn refit(&mut self, now: Duration) {
        let members = u32::try_from(self.foca.num_members() + 1).unwrap_or(u32::MAX / 2);
        let fit = Conditions {
            members: members.next_power_of_two().max(2),
            lossy: self.paths.lossy(),
        };
        let has_old_paths = self.paths.len() > 2 * self.foca.num_members() + SPARE_PATHS;
        if fit == self.made_for && !has_old_paths {
            return;
        }
        if fit != self.made_for {
            self.made_for = fit;
            let config = foca_config(fit, self.suspicion);
            if let Err(error) = self.foca.set_config(config) {
                debug!(%error, "gossip configuration rejected");
            }
        }
        let foca = &self.foca;
        self.paths.keep(
            |addr| {
                foca.iter_membership_state()
                    .any(|member| member.id().addr == addr)
            },
            now,
        );
    }
}

fn push(wraps: &mut BTreeMap<SocketAddr, Vec<Vec<u8>>>, to: SocketAddr, packet: Vec<u8>) {
    let packets = wraps.entry(to).or_default();
    if packets.len() < MAX_WRAPPED_DATAGRAMS {
        packets.push(packet);
    }
}

fn foca_config(Conditions { members, lossy }: Conditions, suspicion: Duration) -> Config {
    let mut config = Config::new_lan(NonZeroU32::new(members).unwrap_or(NonZeroU32::MIN));
    config.max_packet_size = NonZeroUsize::new(DATAGRAM_BYTES).unwrap_or(NonZeroUsize::MIN);
    let told = config.max_transmissions.get().max(MIN_TRANSMISSIONS);
    let told = if lossy { told.saturating_mul(2) } else { told };
    config.max_transmissions = NonZeroU8::new(told).unwrap_or(NonZeroU8::MIN);
    let calm = config.suspect_to_down_after.min(suspicion);
    config.suspect_to_down_after = if lossy { calm * 5 / 2 } else { calm };
    // Dead members are kept and contacted, so that a partition of any length heals. `prune` bounds
    // their number.
    config.remove_down_after = None;
    config
}

/// Leaves out foca's internals.
impl fmt::Debug for Swim {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Swim")
            .field("me", self.me())
            .field("members", &self.foca.num_members())
            .finish_non_exhaustive()
    }
}

/// Collects the packets, timers and notifications that foca emits.
#[derive(Debug, Default)]
struct Outbox {
    packets: Vec<(Identity, Vec<u8>)>,
    timers: Vec<(Duration, Timer<Identity>)>,
    rejoined: bool,
}

impl Runtime<Identity> for Outbox {
    fn notify(&mut self, notification: Notification<'_, Identity>) {
        if let Notification::Rejoin(identity) = notification {
            info!(
                bump = identity.bump,
                "other nodes declared this node dead; rejoining"
            );
            self.rejoined = true;
        }
    }

    fn send_to(&mut self, to: Identity, data: &[u8]) {
        self.packets.push((to, data.to_vec()));
    }

    fn submit_after(&mut self, timer: Timer<Identity>, after: Duration) {
        self.timers.push((after, timer));
    }
}
