//! The messages that nodes exchange over a link. The module `codec` converts them to the wire format.
//!
//! Frames contain states, never increments, so frames that arrive twice, late or out of order lead to the
//! same state. Only claims rely on the order of a link, and they expire within a second.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use policy::{DemandReport, Timestamp};
use sha2::{Digest, Sha256};

use crate::entity::{Change, Entity};
use crate::fold::Folded;
use crate::lease_message::LeaseMessage;
use crate::origin::Origin;
pub use crate::wire_cell::WireCell;

/// The version of the protocol between nodes. Features that older nodes can ignore have a capability bit
/// instead.
pub const PROTOCOL: u8 = 2;

/// The capability bit of version 0.5 and later. Links to nodes without it are refused.
pub const CAP_VERSION_0_5: u64 = 32;

/// Capability bits that every node has, but that version 0.5 still reads. The value 2 is reserved, because
/// older versions give it a meaning.
const CAPS_READ_BY_0_5: u64 = 1 | 4 | 8 | 16;

/// The capability bit of nodes that confirm claims to eventual limits.
pub const CAP_CLAIMS: u64 = 64;

/// The capability bit of nodes that fold the cells of ended processes.
pub const CAP_FOLDS: u64 = 128;

/// The capability bit of version 0.7 and later, which read sums and the fields of entities that 0.7 has added.
pub const CAP_VERSION_0_7: u64 = 256;

/// The capabilities of this version.
pub const CAPABILITIES: u64 =
    CAPS_READ_BY_0_5 | CAP_VERSION_0_5 | CAP_CLAIMS | CAP_FOLDS | CAP_VERSION_0_7;

/// Most added claims in one frame.
pub const BATCH_CLAIMS: usize = 128;

/// The most queues whose standing claims one frame has.
pub(crate) const BATCH_QUEUES: usize = 32;

/// Most cells in one batch.
pub const BATCH_CELLS: usize = 2_000;

/// Largest body of an [`Outcome`], in bytes.
pub const OUTCOME_BYTES: usize = 4 << 20;

/// Largest [`Notice`], in bytes.
pub const NOTICE_BYTES: usize = 4 << 10;

/// Identifies a message that is confirmed by [`Frame::Received`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MessageId(pub(crate) u128);

/// One message of a link.
#[derive(Clone, Debug, PartialEq)]
pub enum Frame {
    /// The first frame of each side. Sent once.
    Hello(Hello),
    /// A version vector: for each known origin the version up to which the sender has all cells.
    /// The receiver responds with the missing cells.
    Digest(Vec<(Origin, u64)>),
    /// Requests the cells of origins to which the sender has no link, starting after these versions. The
    /// receiver forwards newer cells as they arrive, for a short time.
    Relay(Vec<(Origin, u64)>),
    /// The sender has sent all cells that the receiver's first digest requested.
    CaughtUp,
    Cells(CellBatch),
    /// For each origin, the version up to which all cells arrived over this link.
    Ack(Vec<(Origin, u64)>),
    /// Entities that were just written or were requested.
    Entities(EntityBatch),
    /// Requests the entities that changed after a revision.
    EntitiesWanted {
        after: u64,
    },
    /// Virtual keys to reject from now on.
    Revocations {
        id: MessageId,
        revocations: Vec<Revocation>,
    },
    /// The sender has applied the message with this ID.
    Received(MessageId),
    /// The sender has applied the entities up to this revision.
    Applied {
        revision: u64,
    },
    Outcome(Outcome),
    Ping {
        number: u64,
        /// The sender's monotonic clock.
        sent: Duration,
    },
    Pong {
        number: u64,
        /// The `sent` time of the ping, from which its sender computes the round trip.
        echoed: Duration,
        /// The responder's wall clock, without its offset to cluster time.
        wall: Timestamp,
    },
    /// Asks if the receiver also considers this process gone.
    Suspect {
        about: Origin,
    },
    /// The reply to `Suspect`: whether the sender considers the process gone.
    Verdict {
        about: Origin,
        gone: bool,
    },
    /// The sender is draining and leaves soon, so its absence will not be a network partition.
    Drain,
    /// `away` is true if the sender has not reached the store for longer than a leader's lease lasts. Members
    /// that reach the store are then preferred as leaders.
    StoreAway {
        away: bool,
    },
    Configuration(ConfigurationMark),
    Notice(Notice),
    Lease(LeaseMessage),
    /// The sender's demand for a fair limit.
    Demand(DemandReport),
    Claims(ClaimUpdate),
    /// The set of folded processes. Totals that follow on this link include their usage.
    Folded(Folded),
    /// The processes whose usage is in the sums that follow on this link.
    Summed(BTreeSet<Origin>),
    /// The sender has just renewed its heartbeat, so the receiver's database must show that.
    HeartbeatRenewed,
    /// The sender has proof that the receiver uses another database. The receiver closes the link.
    OtherDatabase,
}

/// Changes to the sender's claims, and its acknowledgement of the receiver's claims. The sender's current
/// cells of the affected limits precede this frame.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClaimUpdate {
    /// The sender's new claims, ordered by stamp.
    pub(crate) added: Vec<RequestClaim>,
    /// The stamps of claims that were used or given up.
    pub(crate) ended: Vec<u64>,
    /// Acknowledges the receiver's claims up to this stamp; 0 acknowledges nothing.
    pub(crate) answered: u64,
    /// The standing claims of the sender's queues that have changed, or that it repeats.
    pub(crate) queues: Vec<QueueClaims>,
}

/// All standing claims of one node on one limit. They replace the earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QueueClaims {
    pub(crate) counter: Arc<str>,
    pub(crate) claims: policy::NodeClaims,
}

/// What one waiting request needs of eventual limits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestClaim {
    /// A Lamport timestamp. The claim with the smaller stamp has priority.
    pub(crate) stamp: u64,
    /// The claimed amount of each limit, by counter ID.
    pub(crate) amounts: Vec<(Arc<str>, u64)>,
}

/// A best-effort message to other nodes. It is sent at once, and is neither stored nor repeated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Notice {
    /// The subject of the notice. A newer notice with the same subject replaces an older one.
    pub about: String,
    /// At most [`NOTICE_BYTES`] bytes together with `about`.
    pub body: Arc<[u8]>,
}

/// Describes the sender of a link's first frame.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hello {
    pub origin: Origin,
    /// The node's name, which its certificate must contain too.
    pub name: String,
    /// The cluster's name.
    pub cluster: String,
    pub region: String,
    pub zone: String,
    /// Version of the build, for display.
    pub build: String,
    pub proto_min: u8,
    pub proto_max: u8,
    /// Capability bits such as [`CAP_CLAIMS`].
    pub caps: u64,
    pub grpc_port: u16,
}

/// Changed cells of one origin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CellBatch {
    pub(crate) origin: Origin,
    /// The version that the receiver has reached if the previous batch arrived.
    pub(crate) from_ver: u64,
    /// The version that the receiver reaches with this batch.
    pub(crate) to_ver: u64,
    /// The version that the sender has reached itself. If `to_ver` is below it, more batches
    /// follow, and the receiver is complete only after the last one.
    pub(crate) head: u64,
    /// At most [`BATCH_CELLS`], ordered by `ver`.
    pub(crate) cells: Vec<WireCell>,
}

/// Cells that a process has changed after its handover, for the process that replaces it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HandoverBatch {
    pub origin: Origin,
    pub cells: Vec<WireCell>,
    /// This batch and the earlier ones together contain all cells up to this version.
    pub version: u64,
}

/// Changed entities from the sender's log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityBatch {
    pub(crate) id: MessageId,
    /// The batch contains all changes after this revision, up to the revision of its last entity.
    /// For new changes this is the previous revision; for requested ones it is the requested
    /// revision.
    pub(crate) after: u64,
    /// Ordered by revision. A revision is never split over two batches.
    pub(crate) entities: Vec<Entity>,
    /// True if this is not the last page of requested changes.
    pub(crate) has_more: bool,
}

/// The revocation of a virtual key.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Revocation {
    /// Hexadecimal digits of the key's hash.
    pub(crate) hash: String,
    pub(crate) change: Change,
}

/// The result of a leader's task, for all members.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Outcome {
    pub task: String,
    /// `cluster`, or a region's name.
    pub scope: String,
    /// The leader's term, a fencing token: an outcome with a smaller term than a known one is
    /// dropped.
    pub term: u64,
    /// The hash of the body by [`Outcome::hash_of`]. An outcome with a wrong hash is rejected.
    pub hash: [u8; 32],
    /// Cluster time at which the task ended.
    pub at: Timestamp,
    /// The task's result, of at most [`OUTCOME_BYTES`] bytes.
    pub body: Arc<[u8]>,
}

impl Outcome {
    /// Returns the SHA-256 hash of a body.
    #[must_use]
    pub fn hash_of(body: &[u8]) -> [u8; 32] {
        Sha256::digest(body).into()
    }
}

/// Hashes of a node's configuration file, which the members compare.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ConfigurationMark {
    /// The hash of everything that must be the same on all nodes.
    pub hash: [u8; 32],
    /// The `revision` field of the configuration file, if it has one.
    pub revision: Option<u64>,
    /// The hash of each part of the file (`providers`, `models`, …), to name what differs. A peer accepts at
    /// most 64.
    pub parts: Vec<(String, [u8; 32])>,
}
