//! The inputs of the core.

use std::net::SocketAddr;

use bytes::Bytes;

use super::ClaimInput;
use crate::bound::Bound;
use crate::entity::{Change, Entity};
use crate::heartbeat::HeartbeatRow;
use crate::lease::LeaseInput;
use crate::message::{ConfigurationMark, Frame, HandoverBatch, Hello, Notice, Outcome, WireCell};
use crate::origin::{NodeKey, Origin};
use crate::reachability::{ExchangeFailure, ProbeOutcome};

/// An event for the core.
#[derive(Debug)]
pub enum Input {
    /// A decrypted datagram.
    Datagram(Bytes),
    /// Another node requests an exchange of member lists; answered by `Effect::AnswerExchange`.
    ExchangeRequested {
        exchange: u64,
        bytes: Bytes,
    },
    ExchangeCompleted {
        to: SocketAddr,
        result: Result<Bytes, ExchangeFailure>,
    },
    /// Both sides have sent their hello. `link` is the driver's number of the link, which is never
    /// reused.
    LinkUp {
        link: u64,
        hello: Hello,
    },
    LinkDown {
        link: u64,
        node: NodeKey,
    },
    DialFailed {
        node: NodeKey,
        refused: bool,
    },
    Frame {
        link: u64,
        node: NodeKey,
        frame: Frame,
    },
    /// The result of a connection attempt to a member's link port.
    Probed {
        node: NodeKey,
        outcome: ProbeOutcome,
    },
    Store(StoreReply),
    Claim(ClaimInput),
    Lease(LeaseInput),
    /// The result of `Effect::LogCells`. Success includes the cells of writes that failed before.
    CellsLogged {
        ok: bool,
    },
    /// What earlier processes of this node have published after their handover, since the last such
    /// input. `is_last`: they have exited.
    HandoverLog {
        batches: Vec<HandoverBatch>,
        is_last: bool,
    },
    /// The entity log has delivered everything up to this revision, including entities that this
    /// node cannot apply.
    EntitiesRead {
        revision: u64,
    },
    Command(Command),
}

/// A command from the rest of the process.
#[derive(Clone, Debug)]
pub enum Command {
    /// Sets the addresses of the nodes to join. An empty list removes no member.
    SetSeeds(Vec<SocketAddr>),
    /// Sets the number of configured nodes after their names were resolved, this one included.
    SetConfigured {
        nodes: u64,
    },
    /// Send entities that were just written on this node to the others.
    Announce(Vec<Entity>),
    /// Send the revocation of a virtual key to the others. It is in force on this node already.
    Revoke {
        hash: String,
        change: Change,
    },
    /// A revocation from a peer is in force on this node.
    RevocationApplied {
        hash: String,
    },
    /// The store has the revocation, so it need not be sent over every new link.
    RevocationPersisted {
        hash: String,
    },
    /// This node has applied the entities up to this revision.
    Applied {
        revision: u64,
    },
    Configuration(ConfigurationMark),
    /// Tell the other nodes of this region.
    Notify(Notice),
    /// Send a notice to the other nodes of all regions.
    Broadcast(Notice),
    /// Count these cells of the store, which edge sites have changed.
    MergeSiteCells(Vec<(Origin, WireCell)>),
    /// Report that the driver has reached a bound.
    ReportBound(Bound),
    /// Announce to the others that this node is about to leave.
    Drain,
    /// Leave the cluster. Without `Drain` before, another process of this node takes over.
    Leave,
    /// Check the connections to all members; answered by `Effect::Diagnosed`.
    Diagnose {
        id: u64,
    },
    /// The outcome of a task that this node ran.
    TaskDone(Outcome),
    /// A task failed. It runs again when it is due.
    TaskFailed {
        task: String,
        term: u64,
    },
}

/// The result of a [`super::StoreRequest`]. Errors were logged where they occurred.
#[derive(Clone, Debug)]
pub enum StoreReply {
    RenewHeartbeat(Result<(), ()>),
    ReadHeartbeats(Result<Vec<HeartbeatRow>, ()>),
    /// Live cells of every origin, including earlier boots of this node. `ver` and `held` are 0.
    /// Also arrives without a request, every second while the previous process of this node still
    /// runs.
    LoadCells(Result<Vec<(Origin, WireCell)>, ()>),
    /// The node's local copy of the cells. Arrives without a request after a start without the
    /// store; the cells of the store are still to be loaded.
    KeptCells(Vec<(Origin, WireCell)>),
    /// The connection was lost and made again. Arrives without a request.
    Reconnected,
    /// The cells of the request, unchanged.
    FlushCells {
        cells: Vec<(Origin, WireCell)>,
        result: Result<(), ()>,
    },
    /// True if the store has more cells to fold.
    Fold(Result<bool, ()>),
    /// The term that this node now holds for 20 s; `None`: another node holds it.
    TakeTerm {
        scope: String,
        task: String,
        result: Result<Option<u64>, ()>,
    },
    ReleaseTerm(Result<(), ()>),
    /// The last term that the store granted for the task, to any node.
    ReadTerm {
        scope: String,
        task: String,
        result: Result<Option<u64>, ()>,
    },
    /// False if the outcome was rejected because its term had passed.
    SaveOutcome {
        task: String,
        scope: String,
        term: u64,
        result: Result<bool, ()>,
    },
    LoadOutcomes(Result<Vec<Outcome>, ()>),
    /// All changes after `after` up to the revision of the last one, ordered by revision.
    EntitiesSince {
        after: u64,
        result: Result<Vec<Entity>, ()>,
    },
    /// Number of sealed windows.
    SealWindows {
        term: u64,
        result: Result<u64, ()>,
    },
}
