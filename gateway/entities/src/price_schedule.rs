//! Follows the dates in the price list: scheduled prices and retirements of models.
//!
//! A node applies the list again at the start of each hour. Once a day it logs which of its
//! models retire soon.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use gateway_telemetry::Metrics;
use policy::Clock;
use tokio::time::MissedTickBehavior;

use crate::Reloader;
use gateway_config::live::LiveConfig;

/// How often a node checks if a new hour has begun.
const LOOK: Duration = Duration::from_secs(10);

const HOUR_MILLIS: u64 = 3_600_000;

/// How long before their retirement models are named.
const AHEAD: Duration = Duration::from_secs(30 * 86_400);

/// Maximum number of models in one log line.
const NAMED_MAX: usize = 20;

/// Applies scheduled prices and retirements, and warns of the latter.
pub struct PriceSchedule {
    /// The running configuration.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// Applies the price list again.
    pub reloader: Arc<Reloader>,
    /// The source of the time.
    pub clock: Arc<dyn Clock>,
    /// Knows which models have had requests.
    pub metrics: Arc<Metrics>,
}

impl std::fmt::Debug for PriceSchedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PriceSchedule").finish_non_exhaustive()
    }
}

impl PriceSchedule {
    /// Works until the future is dropped. Must not run on a thread that serves requests.
    pub async fn run(self) {
        let mut ticks = tokio::time::interval(LOOK);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
        let mut last = None;
        loop {
            ticks.tick().await;
            self.look(&mut last).await;
        }
    }

    /// Does what is due. `last` is the day of the last call.
    async fn look(&self, last: &mut Option<String>) {
        let now = self.clock.now();
        let applied_at = self.live.load().pricing.applied_at;
        if applied_at.0 / HOUR_MILLIS != now.0 / HOUR_MILLIS {
            self.apply_list().await;
        }
        let today = Some(now.to_date());
        if *last != today {
            *last = today;
            self.warn();
        }
    }

    async fn apply_list(&self) {
        let reloader = Arc::clone(&self.reloader);
        match tokio::task::spawn_blocking(move || reloader.reapply_prices()).await {
            Ok(Ok(Some(revision))) => {
                tracing::info!(revision, "applied scheduled prices and retirements");
            }
            Ok(Ok(None)) => {}
            Ok(Err(problems)) => {
                let problem = problems.first().map(ToString::to_string);
                tracing::error!(problem, "cannot apply scheduled prices and retirements");
            }
            Err(error) => tracing::error!(%error, "cannot apply scheduled prices and retirements"),
        }
    }

    fn warn(&self) {
        let live = self.live.load();
        let until = self.clock.now().plus(AHEAD).to_date();
        let had_requests = |provider: &str, model: &str| {
            let series = self.metrics.series(provider, model);
            series.has_requests()
        };
        let soon = live.retiring(had_requests).filter(|it| *it.day <= *until);
        let soon: Vec<String> = soon.map(|it| it.to_string()).collect();
        if !soon.is_empty() {
            tracing::warn!(
                models = soon[..soon.len().min(NAMED_MAX)].join(", "),
                count = soon.len(),
                "vendors retire models in use: requests for them will fail or reach another model"
            );
        }
    }
}

#[cfg(test)]
mod tests;
