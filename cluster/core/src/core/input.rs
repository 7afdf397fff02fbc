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
    /// A gossip datagram, already decrypted.
    Datagram(Bytes),
    /// Another node requests an exchange of member lists. The core responds with `Effect::AnswerExchange`.
    ExchangeRequested {
        exchange: u64,
        bytes: Bytes,
    },
    ExchangeCompleted {
        to: SocketAddr,
        result: Result<Bytes, ExchangeFailure>,
    },
    /// A link is open, and both sides have sent their hello. The driver never reuses the number `link`.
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
    /// The result of `Effect::LogCells`. A success also covers the cells of earlier failed writes.
    CellsLogged {
        ok: bool,
    },
    /// The cells that earlier processes of this node have published since their handover and since the last
    /// such input. `is_last` is true once those processes have exited.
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
    /// Send entities that were just written on this node to all peers.
    Announce(Vec<Entity>),
    /// Send the revocation of a virtual key to all peers. It is already in force on this node.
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
    /// Send a notice to the other nodes of this region.
    Notify(Notice),
    /// Send a notice to the other nodes of all regions.
    Broadcast(Notice),
    /// Merge these cells from the store, which hold new usage of edge sites.
    MergeSiteCells(Vec<(Origin, WireCell)>),
    /// Report that the driver has reached one of its size limits.
    ReportBound(Bound),
    /// Announce to all peers that this node is about to leave.
    Drain,
    /// Leave the cluster. Without an earlier `Drain`, this is a handover to another process of this node.
    Leave,
    /// Check the connections to all members. The core responds with `Effect::Diagnosed`.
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
    /// The unexpired cells of every origin, including earlier boots of this node. `ver` and `held` are 0.
    /// While this node's previous process still runs, this also arrives unrequested every second.
    LoadCells(Result<Vec<(Origin, WireCell)>, ()>),
    /// The node's local copy of the cells. Arrives without a request after a start without the
    /// store; the cells of the store are still to be loaded.
    KeptCells(Vec<(Origin, WireCell)>),
    /// The connection to the store was lost and reopened. This arrives without a request.
    Reconnected,
    /// The result of a write. It returns the requested cells, so that they can be queued again after a
    /// failure.
    FlushCells {
        cells: Vec<(Origin, WireCell)>,
        result: Result<(), ()>,
    },
    /// The result is true if the store still has cells of ended processes to replace by totals.
    Fold(Result<bool, ()>),
    /// The fencing term that this node holds for the next 20 s; `None` if another node holds the task.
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
    /// The result is false if the store rejected the outcome because its term had ended.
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
    /// The result is the number of ended calendar windows that the store has closed.
    SealWindows {
        term: u64,
        result: Result<u64, ()>,
    },
}
