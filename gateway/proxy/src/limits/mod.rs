//! Estimates what a request needs, and admits it against its limits.

pub(crate) mod admission;
pub(crate) mod clamp;
pub(crate) mod demand;
pub(crate) mod message_thread;
pub(crate) mod output_bound;
pub(crate) mod tokenizer;
pub(crate) mod wait_queue;
pub(crate) mod waiter;
