//! A cell as messages, logs and the store carry it.

use std::sync::Arc;

use policy::Timestamp;

/// One cell: the total that one origin counted for one counter in one epoch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WireCell {
    /// The counter's ID as text.
    pub counter: Arc<str>,
    pub epoch: i64,
    /// The origin's version of this state. Larger is newer.
    pub ver: u64,
    /// The settled total. Never decreases.
    pub used: u64,
    /// The amount reserved by requests in flight.
    pub held: u64,
    /// When the cell stops counting.
    pub expires_at: Timestamp,
}
