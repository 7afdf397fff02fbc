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
use crate::sums::LoadBound;

/// An action for the driver. No effect waits for another.
#[derive(Clone, Debug)]
pub enum Effect {
    Datagram {
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    /// Exchange member lists over TCP. The driver responds with `Input::ExchangeCompleted`.
    Exchange {
        to: SocketAddr,
        bytes: Vec<u8>,
    },
    AnswerExchange {
        exchange: u64,
        bytes: Vec<u8>,
    },
    /// Open a link to a peer whose certificate contains `name`. The driver responds with `Input::LinkUp` or
    /// `Input::DialFailed`.
    Dial {
        node: NodeKey,
        name: String,
        addr: SocketAddr,
    },
    CloseLink {
        link: u64,
    },
    /// Send a frame. If the link cannot accept it, the driver closes the link.
    Frame {
        link: u64,
        frame: Frame,
    },
    ProbeLink {
        node: NodeKey,
        addr: SocketAddr,
    },
    Store(StoreRequest),
    /// Append cells to the cell log and sync it. The driver responds with `Input::CellsLogged`.
    LogCells(Vec<(Origin, WireCell)>),
    /// Save the nodes to disk, so that the next process can pass them to `Core::restore_known_nodes`.
    SaveKnownNodes(KnownNodes),
    /// Wake the request that waits for this claim, after a `ClaimInput::Wait`.
    ClaimDecided {
        id: u64,
        outcome: ClaimOutcome,
    },
    /// An action for strict limits. It is never `LeaseEffect::Send`, which the core turns into a frame.
    Lease(LeaseEffect),
    /// Offer entities from a peer to the entity log (`EntityLog::offer`).
    Offer {
        after: u64,
        entities: Vec<Entity>,
    },
    ClusterEvent(ClusterEvent),
    /// End the process for this reason. After a restart, the node can join the cluster again.
    Fatal(&'static str),
    Diagnosed {
        id: u64,
        diagnosis: Diagnosis,
    },
    /// All findings of the diagnosis `id` have been reported.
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
    /// A notice that another node has sent to its region or to the whole cluster.
    Notice(Notice),
    /// Run the task now and send `Command::TaskDone` with its outcome, under this term.
    RunTask {
        task: String,
        /// `cluster` for a cluster-wide task, or else the region's name.
        scope: String,
        term: u64,
    },
}

/// The result of one connectivity check of one member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Diagnosis {
    /// The member's name.
    pub node: String,
    /// The name of the check. `udp`, `tcp` and `grpc` are measured. `gossip`, `clock`, `cells`, `protocol`,
    /// `configuration`, `entities` and `store` report known state. `diagnosis` means that no check ran.
    pub check: &'static str,
    pub ok: bool,
    pub detail: String,
    /// The measured duration of the check, if it has one.
    pub took: Option<Duration>,
}

/// A request to the store. The driver responds with the `StoreReply` of the same name.
#[derive(Clone, Debug)]
pub enum StoreRequest {
    /// Renew this node's heartbeat row.
    RenewHeartbeat,
    /// Renew the heartbeat for the last time, under [`crate::heartbeat::DEPARTED_NAME`]. The reply is
    /// `StoreReply::RenewHeartbeat`.
    FinalHeartbeat,
    /// Read the heartbeat rows of all nodes.
    ReadHeartbeats,
    /// Read the unexpired cells of all origins, or their sums if there are too many.
    LoadCells(LoadBound),
    /// Raise the stored cells to these values. A batch has at most 2,000 cells. If it contains the totals of
    /// ended processes, it also has empty marker cells that say which processes they include.
    FlushCells(Vec<(Origin, WireCell)>),
    /// Replace the stored cells of these ended processes by one sum per counter and epoch.
    Fold(Folded),
    /// Take or renew the lease of a leader task for 20 s, and get its fencing term.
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
    /// Read the entities that changed after a revision, to send them to peers that requested them.
    EntitiesSince {
        after: u64,
    },
    /// Seal the calendar windows that have ended: move their cells to the table of closed periods. `term` is
    /// this node's fencing term for the task `SEAL_TASK`.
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
            Self::LoadCells(_) => StoreReply::LoadCells(Err(())),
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
