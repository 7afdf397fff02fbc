//! Postgres, fleets of nodes, their networks and other servers.

pub mod balanced;
pub mod cable;
pub mod counted;
pub mod database;
pub mod fault;
pub mod fleet;
pub mod load;
pub mod network;
pub mod postgres;
pub mod tinyproxy;
