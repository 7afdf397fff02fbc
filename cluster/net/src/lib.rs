//! How the nodes of a cluster find and reach each other, and how a site reaches its hub.
//!
//! This crate moves bytes. It knows no store, and leaves all decisions to `cluster_core`.

pub mod broker;
pub mod discovery;
#[cfg(test)]
mod testing;
pub mod transport;
