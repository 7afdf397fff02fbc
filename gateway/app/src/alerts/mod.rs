//! Sends conditions to webhooks, once for the whole cluster.
//!
//! `leader_task` announces what may hold for weeks, such as a spent budget, so it remembers its messages
//! in the store. `reporter` sends the beginning and the end of failures. The store may be what fails, so
//! it relies only on the links between the nodes.

mod deliveries;
mod leader_task;
mod reporter;
mod state_file;
#[cfg(test)]
mod tests;
mod webhook;

pub(crate) use self::leader_task::{AlertTask, TASK, task};
pub(crate) use self::reporter::{IncidentReporter, TOPIC};
