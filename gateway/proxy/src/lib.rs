//! The data plane: a Pingora proxy service that governs, forwards and meters requests.
//!
//! Start with `service`, which shows the life of a request, and `hooks`, which lists the governance
//! steps. `attempt` retries and fails over, `relay` streams the response, and `account` works out
//! what it cost. `objects`, `batches`, `mcp` and `websocket` serve the other types of requests. All
//! of them pass `admission` and end in a `guard`.

mod account;
mod admission;
mod affinity;
mod attempt;
mod auth;
mod batches;
mod body;
mod cache;
mod clamp;
pub mod connection_test;
pub mod content_log;
mod context;
mod cors;
mod demand;
mod encoding;
mod error_reply;
mod explain;
pub mod explanation;
mod failure;
mod forward;
mod guard;
mod guardrails;
mod headers;
mod held_bytes;
mod hooks;
mod inspection;
mod jobs;
mod limit_headers;
pub mod limit_status;
mod mcp;
mod message_thread;
pub mod model_list;
mod models;
mod named_models;
mod object_account;
pub mod object_directory;
mod objects;
mod offload;
mod opening_balance;
mod origin;
mod output_bound;
mod overload;
mod parameters;
mod pending_jobs;
mod provider_error;
mod relay;
mod request;
mod request_error;
mod response;
mod route;
mod route_lookup;
mod rule_input;
mod service;
mod services;
pub mod share_status;
mod side_call;
pub mod simulation;
mod site;
mod stream_timing;
mod subrequest;
mod tokenizer;
mod tool_loop;
mod translate;
mod unit_usage;
mod upstream_response;
mod usage;
mod wait_queue;
mod websocket;

pub use cache::ResponseCache;
pub use explain::{explain, key_state};
pub use inspection::VerdictCache;
pub use jobs::watch_jobs;
pub use opening_balance::book_opening_balance;
pub use overload::{Overload, delays_accept};
pub use parameters::RefusedParameters;
pub use pending_jobs::PendingJobs;
pub use service::{Proxy, proxy_service, serve_on_behalf_of};
pub use services::Services;
pub use tokenizer::TokenCounter;
pub use wait_queue::WaitQueues;
