//! The effects of the core: requests to its driver and events for the process.

use std::net::SocketAddr;
use std::time::Duration;

use policy::ClaimOutcome;

use super::StoreReply;
use crate::entity::{Change, Entity};
use crate::fold::Folded;
use crate::heartbeat::KnownNodes;
use crate::lease::LeaseEffect;
use crate::message::{Frame, Notice, Outcome, WireCell};
use crate::origin::{NodeKey, Origin};

/// An action for the driver. No effect waits for another.
#[derive(Clone, Debug)]
pub enum Effect {
    Datagram {
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// Exchange member lists over TCP; answered by `Input::ExchangeCompleted`.
    Exchange {
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    AnswerExchange {
        exchange: u64,
        bytes: Vec<u8>,
    },
    /// Open a link; answered by `Input::LinkUp` or `Input::DialFailed`. The peer's certificate must
    /// contain `name`.
    Dial {
        node: NodeKey,
        name: String,
        addr: SocketAddr,
    },
    CloseLink {
        link: u64,
    },
    /// If the link cannot accept the frame, it is closed.
    Frame {
        link: u64,
        frame: Frame,
    },
    ProbeLink {
        node: NodeKey,
        addr: SocketAddr,
    },
    Store(StoreRequest),
    /// Append cells to the cell log and sync it; answered by `Input::CellsLogged`.
    LogCells(Vec<(Origin, WireCell)>),
    /// Keep these for `Core::restore_known_nodes`.
    SaveKnownNodes(KnownNodes),
    /// Wake the request of a `ClaimInput::Wait`.
    ClaimDecided {
        id: u64,
        outcome: ClaimOutcome,
    },
    /// Never `LeaseEffect::Send`, which becomes a frame.
    Lease(LeaseEffect),
    /// Offer entities from a peer to the entity log (`EntityLog::offer`).
    Offer {
        after: u64,
        entities: Vec<Entity>,
    },
    ClusterEvent(ClusterEvent),
    /// End the process for this reason. The next one is a member again.
    Fatal(&'static str),
    Diagnosed {
        id: u64,
        diagnosis: Diagnosis,
    },
    /// The diagnosis is complete.
    DiagnosisEnded {
        id: u64,
    },
}

/// An event for the rest of the process.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterEvent {
    /// The entity log may have new changes.
    EntitiesChanged,
    /// Reject this virtual key from now on, then send `Command::RevocationApplied`.
    Revoked { hash: String, change: Change },
    /// The outcome of a leader task.
    Outcome(Outcome),
    /// What another node of this region has just learned.
    Notice(Notice),
    /// Run the task now and send `Command::TaskDone` with its outcome, under this term.
    RunTask {
        task: String,
        /// `cluster`, or the region's name.
        scope: String,
        term: u64,
    },
}

/// One finding about one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The member's name.
    pub node: String,
    /// Measured: `udp`, `tcp` or `grpc`. Known: `gossip`, `clock`, `cells`, `protocol`,
    /// `configuration`, `entities` or `store`. `diagnosis`: the diagnosis was rejected.
    pub check: &'static str,
    pub ok: bool,
    pub detail: String,
    /// How long it took, where that is measured.
    pub took: Option<Duration>,
}

/// A request to the store, answered by the `StoreReply` of the same name.
#[derive(Clone, Debug)]
pub enum StoreRequest {
    /// Renew this node's row.
    RenewHeartbeat,
    /// The last renewal, under the name [`crate::heartbeat::DEPARTED_NAME`]; answered as a
    /// `RenewHeartbeat`.
    FinalHeartbeat,
    /// Rows of all nodes.
    ReadHeartbeats,
    /// All live cells, by origin.
    LoadCells,
    /// Raise the stored cells to these: at most 2,000, and the markers of any totals among them.
    FlushCells(Vec<(Origin, WireCell)>),
    /// Fold these processes.
    Fold(Folded),
    /// Take or renew a term for 20 s.
    TakeTerm {
        scope: String,
        task: String,
    },
    ReleaseTerm {
        scope: String,
        task: String,
        term: u64,
    },
    /// Read the last term that was granted for a task.
    ReadTerm {
        scope: String,
        task: String,
    },
    SaveOutcome(Outcome),
    LoadOutcomes,
    /// Entities changed after a revision, for peers that asked.
    EntitiesSince {
        after: u64,
    },
    /// Seal the totals of past periods, under the term of the task `SEAL_TASK`.
    SealWindows {
        term: u64,
    },
}

impl StoreRequest {
    /// Returns the reply for a request that was not sent or whose result is unknown.
    pub fn failed(self) -> StoreReply {
        match self {
            Self::RenewHeartbeat | Self::FinalHeartbeat => StoreReply::RenewHeartbeat(Err(())),
            Self::ReadHeartbeats => StoreReply::ReadHeartbeats(Err(())),
            Self::LoadCells => StoreReply::LoadCells(Err(())),
            Self::FlushCells(cells) => StoreReply::FlushCells {
                cells,
                result: Err(()),
            },
            Self::TakeTerm { scope, task } => StoreReply::TakeTerm {
                scope,
                task,
                result: Err(()),
            },
            Self::Fold(_) => StoreReply::Fold(Err(())),
            Self::ReleaseTerm { .. } => StoreReply::ReleaseTerm(Err(())),
            Self::ReadTerm { scope, task } => StoreReply::ReadTerm {
                scope,
                task,
                result: Err(()),
            },
            Self::SaveOutcome(outcome) => StoreReply::SaveOutcome {
                task: outcome.task,
                scope: outcome.scope,
                term: outcome.term,
                result: Err(()),
            },
            Self::LoadOutcomes => StoreReply::LoadOutcomes(Err(())),
            Self::EntitiesSince { after } => StoreReply::EntitiesSince {
                after,
                result: Err(()),
            },
            Self::SealWindows { term } => StoreReply::SealWindows {
                term,
                result: Err(()),
            },
        }
    }
}
