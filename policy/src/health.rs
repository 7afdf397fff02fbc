//! The health of a target, as load balancing and reports see it.

/// A target's share of its usual load if it is healthy.
pub const FULL_LOAD: u16 = 1_000;

/// How healthy a target is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum HealthState {
    /// It gets its full load.
    #[default]
    Healthy,
    /// It fails often or is slow, and gets less.
    Degraded,
    /// It gets no requests for a while.
    Failed,
    /// It gets more requests step by step.
    Recovering,
}

impl HealthState {
    /// Its name in the API.
    #[must_use]
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Healthy => "healthy",
            Self::Degraded => "degraded",
            Self::Failed => "failed",
            Self::Recovering => "recovering",
        }
    }
}
