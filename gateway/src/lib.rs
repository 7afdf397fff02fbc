//! The gateway: HTTP, providers, configuration and the admin API.
//!
//! The binary `tyr` is a thin wrapper around this library. `startup` puts the
//! parts together.

pub mod alerts;
pub mod commands;
pub mod config_watcher;
pub mod hot_upgrade;
pub mod shutdown;
pub mod startup;
