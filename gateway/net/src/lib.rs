//! The connections of a gateway node, on both sides.
//!
//! [`edge`] accepts clients: it limits connections, terminates TLS and validates request heads before
//! Pingora parses them. [`upstream`] is the HTTP client for providers, with their health, cooldowns
//! and cloud credentials. Neither knows virtual keys, limits or the configuration file.

pub mod admission_queue;
pub mod clock;
pub mod cors;
pub mod edge;
pub mod encoding;
pub mod file_version;
pub mod socket_wait;
pub mod upstream;
