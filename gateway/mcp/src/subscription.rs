//! Keeps a subscription to the changes of a server's lists open.
//!
//! Servers with a protocol version before 2026-07-28 report changes without a subscription.

use std::convert::Infallible;
use std::time::Duration;

use policy::Backoff;
use rmcp::model::SubscriptionFilter;
use rmcp::service::Subscription;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep, timeout};

use crate::connection::Connection;

/// How long a server may take to acknowledge a subscription.
const OPEN_TIME: Duration = Duration::from_secs(10);
/// Shortest and longest pause before another subscription.
const BACKOFF: Backoff = Backoff::from_millis(1_000, 300_000);
/// A subscription that has lasted this long counts as working, which resets the backoff.
const WORKING_TIME: Duration = Duration::from_secs(20);

/// Asks the server to report changes.
pub(crate) async fn open(connection: &Connection) -> Option<Subscription> {
    if connection.is_legacy() {
        return None;
    }
    let all = SubscriptionFilter::builder()
        .tools_list_changed()
        .prompts_list_changed()
        .resources_list_changed();
    let asked = connection.peer().listen(all.build());
    timeout(OPEN_TIME, asked).await.ok()?.ok()
}

/// Notifies `changed` of each change that the server reports. Subscribes again whenever the subscription
/// ends, as when a server is updated or a proxy closes an idle stream.
pub(crate) async fn follow(
    connection: &Connection,
    mut subscription: Option<Subscription>,
    changed: &Notify,
) -> Infallible {
    let mut pause = BACKOFF.min;
    loop {
        let began = Instant::now();
        if let Some(mut reports) = subscription {
            while let Ok(Some(_)) = reports.next().await {
                changed.notify_one();
            }
        }
        if began.elapsed() >= WORKING_TIME {
            pause = BACKOFF.min;
        }
        sleep(pause).await;
        pause = BACKOFF.next(pause);
        subscription = open(connection).await;
        if subscription.is_some() {
            // Changes between two subscriptions are not reported, so the lists are read again.
            changed.notify_one();
        }
    }
}
