//! `mock-llm`: a mock provider with the OpenAI and Anthropic protocols. It simulates the faults of
//! real providers on request, and records what it received and served.
//!
//! The same request always gets the same text, tool calls and token counts. Each server has one
//! bounded `stats::Stats` in memory. The crate depends on no crate of the gateway, so that both
//! sides implement the protocols independently.

#![cfg_attr(test, allow(clippy::unwrap_used))]

mod answer;
mod anthropic;
mod batches;
mod directives;
mod faults;
mod openai;
mod request;
mod routes;
mod server;
mod slots;
mod sse;
mod stats;

pub use server::{Mock, Options, serve};
