//! Loads, validates, resolves and watches the configuration.
//!
//! A document becomes a `LiveConfig` as a whole. If it has problems, all of
//! them are returned with file and line, and the running configuration stays.
//! The same holds for each entity that is written through the API. `active_config`
//! owns the running configuration.
//!
//! In processing order: `tree` (YAML with line numbers), `validate` (the JSON
//! schema), `file` (types and defaults), `resolve` (rules across fields),
//! `watch` (reloads), `entities` (entities of the file and of the API).

mod active_config;
pub mod cluster_events;
pub mod content;
mod de;
pub mod difference;
pub mod encoding;
pub mod encryption;
pub mod entities;
pub mod entity_kinds;
pub mod file;
mod file_hashes;
pub mod live;
mod load;
pub mod permissions;
mod placeholder;
pub mod preview;
pub mod price_schedule;
pub mod price_sync;
mod problem;
pub mod prompts;
mod redaction;
mod reference;
mod resolve;
mod schema;
pub mod sso;
#[cfg(test)]
mod tests;
mod tree;
mod validate;
mod watch;

pub use entities::{EntityIndex, EntityService};
pub use gateway_identity as users;
pub use gateway_prices as prices;
pub use load::{Document, load, load_parts, parse_all, read_sources};
pub use problem::Problem;
pub use redaction::redacted;
pub use reference::{Environment, References, host_name, user_directory};
pub use resolve::{
    ClusterSettings, ClusterTlsFiles, DanglingReferences, HubSettings, MemoryBudget,
    PostgresSettings, RESERVED_HEADERS, ResolveContext, Resolved, StartupConfig, StoreSettings,
    TlsFiles, broker, check, check_at, resolve, store_and_keys,
};
pub use schema::{schema, schema_text};
pub use watch::{
    ConfigEvent, ConfigEventHandler, FileCheck, InitialConfig, Reloaded, Reloader, ReloaderParts,
    start,
};

/// Returns the counters for the node of the file at `path`. Only a cluster and a site need to know
/// which of them change. `start` reports the problems of an invalid file.
pub fn counter_table(path: &std::path::Path) -> policy::CounterTable {
    match load(path).map(|document| document.file) {
        Ok(file) if file.cluster.enabled => policy::CounterTable::tracking(),
        Ok(file) if file.site.is_some() => policy::CounterTable::for_site(),
        _ => policy::CounterTable::new(),
    }
}
