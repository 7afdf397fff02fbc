//! The program `tyr`: starts a node, runs its background tasks, and has the other commands.
//!
//! The crates in the directories beside this one do the work. `startup` connects them.

mod alerts;
mod arguments;
mod cli;
mod commands;
mod conditions;
mod config_watcher;
mod hot_upgrade;
mod model_discovery;
mod shutdown;
mod startup;

pub use cli::run;
