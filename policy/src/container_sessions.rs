//! Remembers which containers of providers are paid for.
//!
//! OpenAI bills a container for each twenty minutes, however many responses run code in it. A response
//! names its container, but does not say whether that is new.

use std::time::Duration;

use crate::lossy_table::{LossyTable, tag};
use crate::time::Timestamp;

const SESSION: Duration = Duration::from_secs(20 * 60);

/// When the latest session of each container began.
#[derive(Debug, Default)]
pub struct ContainerSessions(LossyTable<1>);

impl ContainerSessions {
    /// Records a use of a container. Returns true if the use begins a new billed session.
    pub fn begins(&self, container: &str, now: Timestamp) -> bool {
        let tag = tag(container);
        let began = self.0.load(tag);
        let is_paid = began.is_some_and(|[at]| now.since(Timestamp(at)) < SESSION);
        if !is_paid {
            self.0.store(tag, [now.0]);
        }
        !is_paid
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_container_is_paid_once_in_twenty_minutes() {
        let sessions = ContainerSessions::default();
        let uses = [("a", 0), ("a", 19), ("b", 19), ("a", 20), ("a", 39)];
        let begun = uses.map(|(name, minute)| sessions.begins(name, Timestamp(minute * 60_000)));
        assert_eq!(begun, [true, false, true, true, false]);
    }
}
