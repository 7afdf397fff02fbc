//! Work that a provider goes on with after it has answered, and what it costs.
//!
//! A job is a stored object with a `job` text. It reserves its estimated cost on the node that
//! watches it: first the one that started it, and another one if that dies (`cluster` keeps the
//! lease). The node polls the provider and settles the job when it ends. The record has an id that
//! follows from the job, and a store counts each record once.
//!
//! To add a kind of job, create its object with `JobDetails`, pass both to `PendingJobs::add` after
//! the record was written, and add the kind to `poll::ask`.

mod batch;
mod poll;
mod response;
mod settle;
mod watch;

pub(crate) use self::poll::poll_now;
pub(crate) use self::response::on_response;
pub use self::watch::watch_jobs;
