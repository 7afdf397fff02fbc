//! The last phase: works out what a request has used, and charges it exactly once.

pub(crate) mod account;
pub(crate) mod guard;
pub(crate) mod jobs;
pub(crate) mod object_owners;
pub(crate) mod pending_jobs;
pub(crate) mod unit_usage;
