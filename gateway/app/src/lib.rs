//! The program `tyr`: starts a node, runs its background tasks, and has the other commands.
//!
//! The crates in the directories beside this one do the work. `startup` connects them.

mod alerts;
mod arguments;
mod budget_warnings;
mod cli;
pub mod commands;
mod conditions;
pub mod config_watcher;
pub mod hot_upgrade;
mod model_discovery;
pub mod shutdown;
pub mod startup;

pub use cli::run;
