//! The first phase: finds the endpoint and the caller of a request, and reads its body.

pub(crate) mod agent_session;
pub(crate) mod auth;
pub(crate) mod body;
pub(crate) mod freeze_detector;
pub(crate) mod headers;
pub(crate) mod origin;
pub(crate) mod overload;
pub(crate) mod route;
pub(crate) mod site;
