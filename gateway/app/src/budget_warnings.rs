//! Logs the earlier spend of budgets that a reload of the files has added.

use std::sync::Arc;

use arc_swap::ArcSwap;
use gateway_admin::UsageReader;
use gateway_admin::earlier_spend::{ChangedPart, NewBudgets};
use gateway_config::live::LiveConfig;
use policy::Clock;

/// What the check after a reload reads.
#[derive(Clone)]
pub(crate) struct BudgetWarnings {
    pub(crate) live: Arc<ArcSwap<LiveConfig>>,
    pub(crate) usage: Arc<dyn UsageReader>,
    pub(crate) clock: Arc<dyn Clock>,
}

impl BudgetWarnings {
    /// Compares the running configuration with an earlier one. That happens on another thread, so that
    /// a slow store delays no further change.
    pub(crate) fn log_since(&self, before: Arc<LiveConfig>) {
        let Self { live, usage, clock } = self.clone();
        tokio::task::spawn_blocking(move || {
            NewBudgets::between(before, &live.load_full(), &ChangedPart::All, clock.now())
                .warn(&*usage)
        });
    }
}
