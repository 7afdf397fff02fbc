//! Sends an admitted request to providers, with translation, retries and failover.

pub(crate) mod attempt;
pub(crate) mod context_window;
pub(crate) mod embedding_parts;
pub(crate) mod forward;
pub(crate) mod outcome;
pub(crate) mod parameters;
pub(crate) mod provider_error;
pub(crate) mod side_call;
pub(crate) mod translate;
pub(crate) mod upstream_response;
