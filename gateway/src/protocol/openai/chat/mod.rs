//! Translates OpenAI Chat Completions.

mod history;
mod merge;
mod provider;
mod read_request;
mod read_response;
mod reasoning;
mod write_request;
mod write_response;

pub(crate) use history::with_accepted_history;
pub(crate) use merge::Merger;
pub(crate) use provider::{
    implies_tier, needs_max_tokens, refuses_stream_options, rules_name, serves_open_model,
    with_known_bound,
};
pub(crate) use read_request::read_request;
pub(crate) use read_response::{Reader, read_response};
pub(crate) use write_request::write_request;
pub(crate) use write_response::{Writer, write_response};

#[cfg(test)]
mod tests;
