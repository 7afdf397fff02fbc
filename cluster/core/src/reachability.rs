//! The reachability of other nodes, and why attempts to reach them fail.

/// The state of a member, as this node sees it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum MemberState {
    /// It gossips and there is a link.
    Up,
    /// It gossips, but there is no link.
    Degraded,
    Suspect,
    Down,
    Left,
}

/// The result of a connection attempt to a member's gRPC port.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeOutcome {
    Open,
    Refused,
    Silent,
    /// This node had too much to do. Says nothing about the member.
    Skipped,
}

/// Why an exchange of member lists failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ExchangeFailure {
    Refused,
    TimedOut,
    Broken,
    /// This node has too many exchanges. Says nothing about the peer.
    NoRoom,
}
