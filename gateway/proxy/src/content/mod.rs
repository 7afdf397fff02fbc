//! Everything that reads what is said: guardrails, the response cache and the content log.

pub(crate) mod cache;
pub mod content_log;
pub(crate) mod guardrails;
pub(crate) mod inspection;
