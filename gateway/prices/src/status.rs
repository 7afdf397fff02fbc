//! The state of the price list, for the admin API.

use arc_swap::ArcSwap;
use policy::Timestamp;

use super::PriceList;

/// The current state of the price list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PriceStatus {
    /// Number of models with a price; 0 if there is no list.
    pub models: usize,
    /// When the source last confirmed the list.
    pub fetched_at: Option<Timestamp>,
    /// When this node last tried to fetch the list.
    pub tried_at: Option<Timestamp>,
    /// Why the last fetch, or the last list from another node, failed.
    pub error: Option<String>,
}

/// Publishes the state that `PriceSync` reports.
#[derive(Debug, Default)]
pub struct PriceStatusPublisher {
    state: ArcSwap<PriceStatus>,
}

impl PriceStatusPublisher {
    /// Returns the current state.
    pub fn state(&self) -> PriceStatus {
        self.state.load().as_ref().clone()
    }

    pub fn record_list(&self, list: &PriceList) {
        self.change(|state| {
            state.models = list.len();
            state.fetched_at = (!list.is_empty()).then(|| list.fetched_at());
            state.error = None;
        });
    }

    pub fn record_attempt(&self, at: Timestamp) {
        self.change(|state| state.tried_at = Some(at));
    }

    pub fn record_failure(&self, error: &str) {
        self.change(|state| state.error = Some(error.to_owned()));
    }

    /// Only the task that updates the list writes, so no update is lost.
    fn change(&self, change: impl Fn(&mut PriceStatus)) {
        let mut next = self.state();
        change(&mut next);
        self.state.store(std::sync::Arc::new(next));
    }
}
