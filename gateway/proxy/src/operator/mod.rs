//! What the admin API and the commands ask of the data plane. Nothing here serves a model request.

pub mod connection_test;
mod dry_run;
pub(crate) mod explain;
pub mod explanation;
pub mod limit_status;
pub mod model_list;
pub mod model_test;
pub mod share_status;
pub mod simulation;
