//! Pings of diagnoses that are not answered yet.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use crate::origin::NodeKey;

/// How long a ping waits for its answer.
pub(crate) const PING_TIMEOUT: Duration = Duration::from_secs(2);

/// Most concurrent diagnoses.
const MAX_DIAGNOSES: usize = 4;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Channel {
    Udp,
    Tcp,
    Grpc,
}

/// The pings that one diagnosis waits for.
#[derive(Debug)]
pub(crate) struct PingRound {
    pub(super) until: Duration,
    /// The first of the numbers of its pings: one over TCP, the others over UDP.
    pub(super) first: u8,
    pub(super) awaited: Vec<PendingPing>,
}

#[derive(Clone, Debug)]
pub(crate) struct PendingPing {
    pub(super) node: NodeKey,
    pub(super) channel: Channel,
    pub(super) name: String,
    pub(super) addr: SocketAddr,
    /// How long the link has been up.
    pub(super) up: Duration,
    /// The number and time of each ping.
    pub(super) sent: Vec<(u64, Duration)>,
}

/// The running diagnoses.
#[derive(Debug, Default)]
pub(crate) struct RoundTrips(pub(super) BTreeMap<u64, PingRound>);

impl Channel {
    pub(crate) const ALL: [Self; 3] = [Self::Udp, Self::Tcp, Self::Grpc];

    pub(crate) fn as_str(self) -> &'static str {
        match self {
            Self::Udp => "udp",
            Self::Tcp => "tcp",
            Self::Grpc => "grpc",
        }
    }
}

impl PingRound {
    /// Returns the number of the nth ping over UDP.
    pub(crate) fn over_udp(&self, nth: u8) -> u8 {
        self.first.wrapping_add(nth)
    }

    pub(crate) fn take(&mut self, which: impl Fn(&PendingPing) -> bool) -> Vec<PendingPing> {
        self.awaited.extract_if(.., |ping| which(ping)).collect()
    }
}

impl RoundTrips {
    pub(crate) fn has_room(&self) -> bool {
        self.0.len() < MAX_DIAGNOSES
    }

    /// Removes the selected pings and returns them with their diagnosis.
    pub(crate) fn take(&mut self, which: impl Fn(&PendingPing) -> bool) -> Vec<(u64, PendingPing)> {
        let rounds = self.0.iter_mut();
        let taken = rounds.flat_map(|(id, round)| {
            let taken = round.take(&which).into_iter();
            taken.map(|awaited| (*id, awaited))
        });
        taken.collect()
    }
}

impl PendingPing {
    pub(crate) fn answered(&self) -> String {
        match (self.channel, self.sent.len()) {
            (Channel::Grpc, _) => format!("connected for {} s", self.up.as_secs()),
            (_, 0 | 1) => self.addr.to_string(),
            (_, sent) => format!("{}, {sent} datagrams sent", self.addr),
        }
    }

    pub(crate) fn unanswered(&self) -> String {
        let within = PING_TIMEOUT.as_secs();
        let Self { addr, sent, .. } = self;
        match self.channel {
            Channel::Udp => format!(
                "no response to {} datagrams to {addr} in {within} s",
                sent.len()
            ),
            Channel::Tcp => format!("no response from {addr} in {within} s"),
            Channel::Grpc => format!("no response over the gRPC connection in {within} s"),
        }
    }
}
