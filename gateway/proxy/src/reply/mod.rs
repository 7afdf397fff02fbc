//! Writes the provider's response or an error to the client.

pub(crate) mod early_head;
pub(crate) mod error_reply;
pub(crate) mod failure;
pub(crate) mod relay;
pub(crate) mod response;
pub(crate) mod stream_timing;
