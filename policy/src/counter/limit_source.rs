//! The limits of the configuration, for counters that get no requests on this node.

use std::fmt;

use crate::counter::CounterId;
use crate::limit::Limit;
use crate::time::Timestamp;

/// Finds limits in the configuration that is in use. Must not block.
pub trait LimitSource: Send + Sync + fmt::Debug {
    /// Returns the limit that counts in this counter.
    fn limit(&self, id: &CounterId, now: Timestamp) -> Option<Limit>;
}
