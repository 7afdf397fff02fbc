//! Background work for callers: keys that verify tokens, and the counters of idle users.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use futures_util::future::join_all;
use gateway_config::live::LiveConfig;
use gateway_config::users::{forget_idle, refresh_keys};
use policy::{Clock, CounterTable};
use tokio::time::MissedTickBehavior;

/// Interval of the checks if keys are due, and the number of checks between two
/// removals of idle users.
const LOOK: Duration = Duration::from_secs(1);
const LOOKS_TO_SWEEP: u32 = 60;

/// Refreshes the issuers' keys, and removes idle users with their counters. Runs
/// until it is dropped. Must not run on a thread that serves requests.
pub(super) async fn maintain_users(
    live: Arc<ArcSwap<LiveConfig>>,
    counters: Arc<CounterTable>,
    clock: Arc<dyn Clock>,
    data_dir: PathBuf,
) {
    let mut look = tokio::time::interval(LOOK);
    look.set_missed_tick_behavior(MissedTickBehavior::Delay);
    let mut looks = 0;
    loop {
        look.tick().await;
        // Not held during a fetch, so that a reload can free the configuration.
        let now = clock.now();
        let (keys, policy) = {
            let live = live.load();
            (live.token_keys(), live.policy.clone())
        };
        looks += 1;
        if looks == LOOKS_TO_SWEEP {
            looks = 0;
            forget_idle(&policy, &counters, now);
        }
        drop(policy);
        // Fetches run together, so that the timeouts of unavailable issuers do not add up.
        join_all(keys.iter().map(|keys| refresh_keys(keys, &data_dir, now))).await;
    }
}
