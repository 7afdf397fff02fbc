//! Reads, checks and changes what requests and responses contain, without I/O.
//!
//! [`body`] finds the texts of a body or stream and writes it back. [`detector`] finds sensitive values
//! in them, and [`checker`] has the protocols of external guardrails. [`parameters`] sets and removes
//! fields of requests. [`transcript`] gives traces and the content log their messages.

pub mod body;
pub mod checker;
pub mod detector;
mod difference;
pub mod fingerprint;
pub mod parameters;
pub mod restore;
pub mod secret_detector;
pub mod transcript;
