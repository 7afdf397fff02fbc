//! The data plane: a Pingora proxy service that governs, forwards and meters requests.
//!
//! Start with `service`, which shows the life of a request, and `hooks`, which lists the governance
//! steps. The directories follow a request in this order: `intake`, `routing`, `content`, `limits`,
//! `provider`, `reply` and `settlement`. `state` has what they share.
//!
//! `endpoints` serves the other types of requests, which pass the same admission and end in the same
//! guard. `operator` serves the admin API.

mod content;
mod endpoints;
mod hooks;
mod intake;
mod limits;
mod operator;
mod provider;
mod reply;
mod routing;
mod service;
mod settlement;
mod state;

pub use content::cache::ResponseCache;
pub use content::content_log;
pub use content::inspection::VerdictCache;
pub use endpoints::object_directory;
pub use intake::freeze_detector::FreezeDetector;
pub use intake::origin::new_record_id;
pub use intake::overload::{Overload, delays_accept};
pub use limits::tokenizer::TokenCounter;
pub use limits::wait_queue::WaitQueues;
pub use operator::explain::{explain, key_state};
pub use operator::{
    connection_test, explanation, limit_status, model_list, model_test, share_status, simulation,
};
pub use provider::parameters::RefusedParameters;
pub use routing::affinity::ConversationRates;
pub use service::{Proxy, add_data_service, proxy_service, send_on_behalf_of};
pub use settlement::jobs::watch_jobs;
pub use settlement::pending_jobs::PendingJobs;
pub use state::services::Services;
