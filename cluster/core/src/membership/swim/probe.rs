//! Probes a silent member again before foca suspects it.

use super::{Swim, push};
use crate::membership::effect::MembershipEffect;
use crate::membership::identity::Identity;

/// The probes of the first second: over UDP, over TCP, and through other members.
pub(super) const FIRST_PROBES: u32 = 3;

/// The current probe of foca, which runs one at a time.
#[derive(Debug)]
pub(super) struct Probe {
    pub(super) to: Identity,
    pub(super) number: foca::ProbeNumber,
    pub(super) packet: Vec<u8>,
    pub(super) by_udp: bool,
    pub(super) answered: bool,
    pub(super) answered_by_udp: bool,
    /// How often it is still repeated without an answer.
    pub(super) repeats: u32,
}

impl Swim {
    /// Repeats a direct probe without an answer over TCP, while other members probe indirectly.
    pub(super) fn probe_by_tcp(&mut self, probed: &Identity) {
        let Some(probe) = &self.probe else { return };
        if probe.answered || probe.to != *probed || !probe.by_udp {
            return;
        }
        self.paths.missed(probed.addr);
        push(&mut self.wraps, probed.addr, probe.packet.clone());
    }

    /// Repeats a probe without an answer, and returns true, until `failure_threshold` have failed.
    pub(super) fn repeat_probe(&mut self) -> bool {
        let Some(probe) = self
            .probe
            .as_mut()
            .filter(|it| !it.answered && it.repeats > 0)
        else {
            return false;
        };
        probe.repeats -= 1;
        let (to, bytes) = (probe.to.addr, probe.packet.clone());
        push(&mut self.wraps, to, bytes.clone());
        self.effects.push(MembershipEffect::Datagram { to, bytes });
        true
    }
}
