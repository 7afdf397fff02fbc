//! The network between nodes: encrypted datagrams, encrypted exchanges over TCP, links over gRPC.
//!
//! Without the cluster's secret nobody can read the traffic or inject a message. Any input costs a
//! bounded amount of memory and never causes a panic. This module makes no decisions: it passes
//! what arrives to the core and sends what the core emits.
//!
//! - [`keys`]: the keys derived from the secrets. Several secrets are valid during a rotation.
//! - [`seal`]: encryption, authentication and replay protection of gossip.
//! - [`udp`], [`tcp`]: gossip packets, and exchanges for what UDP cannot carry or does not deliver.
//! - [`tls`], [`grpc`]: the links. Certificates are derived from the secret or given by the
//!   operator.
//! - [`network`], [`broker_network`]: what all of these use to reach other nodes.
//!
//! Known limits:
//!
//! - A recorded datagram can be replayed once to a node that has just started or that was not its
//!   receiver, because each receiver keeps its own replay window. Membership may then hold a view
//!   that is seconds old until the next probe. No counter can be changed this way.
//! - An attacker who forges a node's source address can exhaust the allowance of invalid datagrams
//!   of that address. The node's gossip then goes over TCP.
//! - Every node with the secret is a full member, and is trusted in what it forwards about others.

pub mod broker_network;
pub mod connection_limiter;
pub mod goaway;
pub mod grpc;
pub mod keys;
pub mod liveness;
pub mod network;
pub mod outbound;
pub mod seal;
pub mod socket;
pub mod tcp;
pub mod tls;
pub mod traffic;
pub mod udp;
