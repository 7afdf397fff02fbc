//! The durable state of a Tyr node, and its replication to the other nodes of a cluster.
//!
//! A settled request is on disk within [`COMMIT_INTERVAL`] and in the store soon after, exactly
//! once, also after a crash or with a full disk. Requests never wait for this.
//!
//! Besides the threads that serve requests, a node has these:
//!
//! - `tyr-journal` appends usage records to files in `data_dir` (a write-ahead log) and syncs them.
//!   It does nothing else, so only its interval determines what a crash can lose.
//! - `tyr-store` writes the records of these files to the store, then removes the files. It also
//!   writes revocations that were made while the store was unreachable. It may be slow or fail.
//! - `tyr-retention` removes expired rows from the store.
//! - `tyr-sessions` adds up the sessions of agents, and finds their cache misses.
//! - `tyr-cluster` does periodic work on its own runtime and never waits for a disk. In a cluster
//!   it also communicates with the other nodes.
//! - `tyr-cluster-store`, only in a cluster, executes the store requests of `tyr-cluster`.
//! - `tyr-leases`, only in a cluster, does the same for the leases of strict limits, which requests
//!   may wait for.
//! - `tyr-hub`, only in a cluster, serves edge sites. `tyr-site` is its counterpart at a site.
//! - `tyr-integrity`, only with SQLite, checks the file for corruption from time to time.
//! - `tyr-postgres`, only with Postgres, serves the connections to the database.
//!
//! Any number of nodes share one Postgres database. A node that has run before can start without
//! it, from the last-good entities, its local copy of the settled cells and its usage files
//! ([`Node::degraded`]).
//!
//! A new process can take over while the old one finishes its last streams. Both write to the same
//! store, each with its own boot number, and the new one learns what the old one adds
//! ([`Predecessor`]).
//!
//! Entities that were created through the API are in the store too ([`EntityLog`]), with an audit
//! log of all changes ([`cluster_store::audit`]). A node keeps a copy in `data_dir` as a fallback.
//!
//! This crate reads the clock only to pace its threads. It parses no configuration, and knows
//! neither HTTP nor providers.

mod cell_log;
mod counter_log;
mod data_dir;
mod disk_reserve;
mod driver;
mod entity_log;
mod error;
mod frame;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../fuzz/private/local_logs.rs"]
pub mod fuzzing;
mod handover_log;
pub mod hub;
mod journal;
mod log_throttle;
mod node;
mod restore;
mod retention;
mod runtime;
mod sessions;
pub mod site;
mod status;
#[cfg(test)]
mod testing;
mod user_erasure;
mod worker;

pub use crate::data_dir::has_had_node;
pub use cluster_core::cell::capacity_for as cell_capacity_for;
pub use cluster_core::config::{
    BrokerAccess, ClusterConfig, ConsulConfig, DiscoveryConfig, DiscoveryMethod, EtcdConfig,
    KubernetesConfig, KubernetesResource, LeaseConfig, PartitionPolicy, StrictFallback, Task,
    TaskScope, TlsFiles,
};
pub use cluster_core::entity::{Change, Entity, EntityWrite, Expect, REVOCATION_KIND};
pub use cluster_core::key_id::KeyId;
pub use cluster_core::lease::STRANDED_AFTER;
pub use cluster_core::message::{
    CAP_VERSION_0_7, ConfigurationMark, NOTICE_BYTES, Notice, OUTCOME_BYTES, Outcome,
};
pub use cluster_core::origin::{NodeKey, Origin};
pub use cluster_core::view::{
    AppliedOn, ClusterView, DegradedReason, ForgottenLeases, LeaseView, LimitView, MemberView,
    StrandedLease,
};
pub use cluster_core::{ClusterEvent, Command, Diagnosis, view};
pub use cluster_net::broker::{BrokerConfig, BrokerError, serve_broker};
pub use cluster_net::transport::keys::{KeyError, MOST_SECRETS, SHORTEST_SECRET};
pub use cluster_net::transport::tls::TlsError;
pub use driver::{
    ClaimClient, ClaimTicket, ClusterEventReceiver, ClusterHandle, LeaseClient, LeaseTicket,
    RecvError,
};
pub use entity_log::{ACCEPTED_DUMP_KIND, EntityLog, KeepAfterRestore, Persisted};
pub use error::{ClusterError, FlushError, RestoreError, StartError};
pub use journal::{COMMIT_INTERVAL, Recorder, UnsettledRequest};
pub use node::{
    Marks, Node, NodeConfig, Predecessor, StandaloneStore, StoreConfig, TaskLock, copy_store,
    open_store, start,
};
pub use restore::Restore;
pub use runtime::control_plane_runtime;
pub use status::{NodeStatus, StatusSnapshot};
pub use user_erasure::UserErasure;
pub use worker::Worker;
