//! The checks of the fuzz targets that need fixtures or span several crates.

mod fixtures;
pub mod import;
pub mod local_logs;
pub mod rewriting;
pub mod site;
