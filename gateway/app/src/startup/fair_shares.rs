//! Divides the fair limits of a single node or a site. In a cluster, the core does that.

use std::sync::Arc;

use gateway_net::clock::monotonic;
use policy::{Clock, CounterTable, FairBalancer};

/// Runs until it is dropped. Must not run on a thread that serves requests.
pub(super) async fn balance_fair_limits(
    counters: Arc<CounterTable>,
    clock: Arc<dyn Clock>,
    is_in_cluster: bool,
) {
    if is_in_cluster {
        return std::future::pending().await;
    }
    let mut balancer = FairBalancer::new(counters);
    let started = monotonic();
    loop {
        balancer.run_rounds(clock.now(), started.elapsed(), |_| 0);
        tokio::time::sleep(FairBalancer::TICK).await;
    }
}
