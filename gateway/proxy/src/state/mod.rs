//! What the phases share: the state of one request, and the services of the node.

pub(crate) mod context;
pub(crate) mod held_bytes;
pub(crate) mod in_place;
pub(crate) mod offload;
pub(crate) mod request;
pub(crate) mod request_error;
pub(crate) mod routing_notes;
pub(crate) mod services;
pub(crate) mod subrequest;
pub(crate) mod timeline;
