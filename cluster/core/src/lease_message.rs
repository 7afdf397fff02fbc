//! The messages about leases, between nodes and to the store. The module `lease` explains the protocol.
//!
//! A [`Claim`] states the most that one process may have used of a strict limit. A [`LeaseRequest`]
//! proposes the next claim, and a [`LeaseGrant`] says how much of it fits beside all other claims. A
//! [`LeaseCall`] carries a batch of both kinds to the store in one statement.
//!
//! Without the store, a [`LeasePoll`] collects the claims from the peers instead. Failed nodes and edge
//! sites cannot reply, so each node copies their leases from the store's *ledger* beforehand
//! ([`LedgerUpdate`]), passes that copy to peers ([`LedgerView`]) and keeps it on disk ([`SavedLeases`]).
//!
//! Claims and the totals of sites have versions, so repeated or reordered copies do no harm. Amounts
//! are in the unit of their limit. `codec` maps these types to the wire, where some names differ.

use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;

use policy::Timestamp;

use crate::origin::Origin;
use crate::view::StrandedLease;

/// The most that one process may have taken of one strict limit.
///
/// Only its holder makes a claim, and the larger version replaces the smaller. So any node can pass
/// it on, late or twice.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Claim {
    pub counter: Arc<str>,
    pub holder: Origin,
    /// The name of the holder's node.
    pub node: Arc<str>,
    pub version: u64,
    /// The fixed or calendar window; 0 for other counters.
    pub period: i64,
    /// The holder's settled usage, by epoch.
    pub settled: Vec<(i64, u64)>,
    /// What it may use beyond that.
    pub leased: u64,
    /// The part of `leased` that requests have reserved.
    pub held: u64,
    /// The last epoch in which it may use the lease. The lease counts as long as this epoch does.
    pub last_epoch: i64,
    /// When the lease stops counting, in cluster time.
    pub expires_at: Timestamp,
    /// The store drops the lease this long after it was written, by its own clock.
    pub ttl: Option<Duration>,
}

/// Asks for a lease that replaces the previous one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseRequest {
    /// `leased` is the amount that the holder would like.
    pub claim: Claim,
    /// The amount that the holder keeps using during the call. It stays leased whatever is granted.
    pub retained: u64,
    /// The amount that its running and waiting requests need.
    pub needed: u64,
    /// The amount for its running requests and the smallest waiting one. A smaller grant admits none.
    pub minimum_grant: u64,
    /// The limit less the holder's settled usage.
    pub remaining_limit: u64,
    /// The number of nodes that compete for the limit.
    pub nodes: u64,
    /// The epochs that count.
    pub epochs: RangeInclusive<i64>,
}

/// The response to a [`LeaseRequest`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseGrant {
    pub amount: u64,
    /// The usage and the leases of all other processes.
    pub taken: u64,
    /// These leases, ordered by holder.
    pub others: Vec<OpenLease>,
}

/// The lease of another process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OpenLease {
    pub holder: Origin,
    /// What is not known to be used.
    pub amount: u64,
    /// What is not known to be used or reserved.
    pub unused: u64,
    /// True if the holder has stopped renewing it.
    pub is_stranded: bool,
}

/// One statement for the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeaseCall {
    /// Are stored unconditionally, before the requests are decided.
    pub reports: Vec<Claim>,
    pub requests: Vec<LeaseRequest>,
}

/// The result of a [`LeaseCall`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseGrants {
    /// Changes whenever the store may have lost data: with a restart, a failover or a restore.
    pub store_id: u64,
    /// One for each request.
    pub grants: Vec<LeaseGrant>,
}

/// A lease that its holder has stopped renewing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StrandedClaim {
    pub claim: Claim,
    /// What is not known to be used.
    pub amount: u64,
}

/// The most that all edge sites together may have taken of one budget in one period.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SiteTotal {
    pub counter: Arc<str>,
    pub period: i64,
    /// The store counts the changes of the amount.
    pub version: u64,
    pub amount: u64,
}

/// Where a read of the ledger has ended.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerCursor {
    /// As in [`LeaseGrants`].
    pub store_id: u64,
    pub snapshot: String,
}

/// What the store has of the leases whose holders a node cannot poll.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerUpdate {
    /// Those of nodes.
    pub stranded: Vec<StrandedClaim>,
    /// Those of sites that were deleted, or are offline for too long. Only for reports.
    pub stranded_at_sites: Vec<StrandedLease>,
    /// Those that have changed since the cursor; all of them if it belongs to another store.
    pub site_totals: Vec<SiteTotal>,
    pub cursor: LedgerCursor,
    /// True if `stranded` or `site_totals` was too long to read.
    pub is_truncated: bool,
}

/// What one node has read of the ledger, for a peer or for its next process.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LedgerView {
    pub(crate) is_complete: bool,
    /// True if sites hold leases of any budget. `site_totals` may have only the polled ones.
    pub(crate) has_sites: bool,
    /// Grouped by counter.
    pub(crate) site_totals: Vec<SiteTotal>,
}

/// Asks a peer for the claims to some limits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LeasePoll {
    pub(crate) round: u64,
    pub(crate) counters: Vec<Arc<str>>,
    /// Those of them whose unused leases the peer gives up.
    pub(crate) recalled: Vec<Arc<str>>,
    /// All peers that get this poll. Each answers for itself.
    pub(crate) asked: Vec<Origin>,
    /// Claims of the sender that the store may lack. The peer stores them before its next lease.
    pub(crate) claims: Vec<Claim>,
}

/// A message between two nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LeaseMessage {
    Poll(LeasePoll),
    PollReply {
        round: u64,
        claims: Vec<Claim>,
        /// The names of the nodes that may be alive; empty if the sender does not know them.
        members: Vec<String>,
        ledger: LedgerView,
    },
    /// The receiver makes this call for a sender that cannot reach the store.
    Call {
        round: u64,
        call: LeaseCall,
    },
    CallReply {
        round: u64,
        result: Result<LeaseGrants, ()>,
    },
}

/// What a process leaves on its disk for a start without the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SavedLeases {
    /// Stranded leases, and returned ones that the store lacks.
    pub(crate) claims: Vec<Claim>,
    /// The names of the nodes that may be alive; empty if they are unknown.
    pub(crate) members: Vec<String>,
    pub(crate) ledger: LedgerView,
}

impl Claim {
    /// Returns true if the lease counts until its window ends unless the holder returns it.
    pub(crate) fn can_strand(&self) -> bool {
        self.leased > 0 && self.ttl.is_none()
    }
}
