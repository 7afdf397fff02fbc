//! One node of a cluster as a state machine without I/O: membership, the replication of counters and
//! entities, the leases of strict limits, and leader election.
//!
//! [`Core`] takes an [`Input`] and the time, and returns [`Effect`]s. The same inputs, times and seed
//! give the same effects, so the simulation in this crate runs whole clusters in one thread. The
//! crate `cluster` connects it to sockets, disks and the store.

// The simulation shares a source file with the tests of `cluster`, which names this crate `cluster_core`.
#[cfg(test)]
extern crate self as cluster_core;

pub mod bound;
pub mod cell;
pub mod codec;
pub mod config;
mod core;
mod enforcement;
pub mod entity;
pub mod fold;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../../fuzz/private/link.rs"]
pub mod fuzzing;
pub mod heartbeat;
pub mod key_id;
mod leader_election;
pub mod lease;
pub mod lease_message;
mod membership;
pub mod message;
pub mod origin;
mod own_usage;
pub mod peer_entity_changes;
pub mod reachability;
mod replication;
#[cfg(test)]
mod simulation;
pub mod site;
pub mod sums;
#[cfg(test)]
mod testing;
mod time;
pub mod view;
mod wait_list;
mod wire_cell;

pub use self::core::{
    ClaimInput, ClusterEvent, Command, Core, CoreConfig, Diagnosis, Effect, Input, MIN_CLAIM_WAIT,
    Now, STEP_MS, StoreReply, StoreRequest, TICK, is_ahead,
};
pub use self::own_usage::own_usage;
