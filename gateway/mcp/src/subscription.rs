//! Keeps a subscription to the changes of a server's lists open.
//!
//! Servers before 2026-07-28 report changes without one.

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
/// A subscription that has lasted this long has worked, so the next one follows soon.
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

/// Passes the reports of `subscription` to `changed`, and opens another one whenever it ends, as
/// when a server is updated or a proxy closes an idle stream.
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
            // The server does not repeat the changes since the last one ended.
            changed.notify_one();
        }
    }
}
