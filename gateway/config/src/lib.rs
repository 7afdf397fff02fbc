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
pub mod prices;
mod problem;
pub mod prompts;
mod reference;
mod resolve;
mod schema;
pub mod sso;
#[cfg(test)]
mod tests;
mod tree;
pub mod users;
mod validate;
mod watch;

pub use entities::{EntityIndex, EntityService};
pub use load::{Document, load, load_parts, parse_all, read_sources};
pub use problem::Problem;
pub use reference::{Environment, References, host_name, user_directory};
pub use resolve::{
    ClusterSettings, ClusterTlsFiles, DanglingReferences, PostgresSettings, ResolveContext,
    Resolved, StartupConfig, StoreSettings, TlsFiles, broker, check, check_at, resolve,
    store_and_keys,
};
pub use schema::{schema, schema_text};
pub use watch::{
    ConfigEvent, ConfigEventHandler, FileCheck, InitialConfig, Reloaded, Reloader, ReloaderParts,
    start,
};

/// Returns true if the file at `path` enables the cluster. An invalid file
/// counts as disabled; `start` reports its problems.
pub fn is_cluster_enabled(path: &std::path::Path) -> bool {
    load(path).is_ok_and(|document| document.file.cluster.enabled)
}

/// The document with all defaults, secrets as `***` and references as written.
pub fn redacted(document: &Document) -> serde_json::Value {
    serde_json::to_value(&document.file)
        .expect("the configuration serializes to JSON: all map keys are strings")
}
