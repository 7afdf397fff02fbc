//! Time as the state machines see it: an argument of each call.

use std::time::Duration;

use policy::Timestamp;

/// Largest accepted difference between the clocks of nodes, in milliseconds. A cell whose window
/// begins later comes from a wrong clock: it would count in every window until its own.
pub(crate) const CLOCK_TOLERANCE_MS: u64 = 60_000;

/// The time of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// Since the process started; never steps.
    pub mono: Duration,
    /// Cluster time: the wall clock plus `Core::offset` as of the previous call.
    pub wall: Timestamp,
}
