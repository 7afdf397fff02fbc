//! The gateway: HTTP, providers, configuration and the admin API.
//!
//! The binary `tyr` is a thin wrapper around this library. `startup` puts the
//! parts together.

pub mod admin;
pub mod admin_client;
pub mod alerts;
pub mod clock;
pub mod cluster_events;
pub mod commands;
pub mod config;
pub mod config_watcher;
pub mod console;
pub mod edge;
pub mod encryption;
mod entity_kinds;
pub mod explain;
mod file_version;
#[cfg(fuzzing)]
#[doc(hidden)]
#[path = "../../fuzz/private/gateway.rs"]
pub mod fuzzing;
mod header_text;
pub mod hot_upgrade;
mod http2_frames;
pub mod import;
mod known_providers;
pub mod mcp;
pub mod objects;
pub mod otlp;
pub mod price_schedule;
pub mod price_sync;
pub mod prices;
mod prompts;
pub mod protocol;
pub mod proxy;
pub mod readiness;
mod reference;
pub mod rights;
mod secret_detector;
pub mod shutdown;
pub mod sso;
pub mod standing;
pub mod startup;
pub mod tags;
pub mod telemetry;
pub mod tool_audit;
mod tool_redaction;
pub mod upstream;
pub mod usage_report;
pub mod users;
