//! Moves a running site to the token that a reload has brought.
//!
//! A site whose token the hub refuses stops serving and deletes its configuration. A typing error must
//! not cause that, so the site tries a new token on a connection of its own, and keeps the old one until
//! the hub accepts the new one. For the same reason, the refusal of a replaced token is not final.

use std::time::{Duration, Instant};

use tokio::time::sleep;
use tonic::Status;

use super::link::Link;
use super::{BearerToken, HubAccess, wire};

const CHECK_EVERY: Duration = Duration::from_millis(250);
const RETRY_AFTER: Duration = Duration::from_secs(30);

impl Link {
    pub(super) async fn follow_token(&self) {
        let mut last_failure: Option<(BearerToken, Instant)> = None;
        loop {
            sleep(CHECK_EVERY).await;
            let Some(access) = self.access_with_new_token() else {
                continue;
            };
            let is_resting = last_failure.as_ref().is_some_and(|(token, time)| {
                *token == access.token && time.elapsed() < RETRY_AFTER
            });
            if is_resting || !self.context.site.status().is_connected {
                continue;
            }
            match self.try_access(&access).await {
                Ok(()) => self.switch_access(access).await,
                Err(status) => {
                    tracing::warn!(
                        error = status.message(),
                        "cannot use the new token; the previous one stays in use"
                    );
                    last_failure = Some((access.token, Instant::now()));
                }
            }
        }
    }

    /// Returns false if the site has no other token to try.
    pub(super) async fn replace_refused_token(&self, refused: &BearerToken) -> bool {
        if self.context.site.hub.connector.access().token != *refused {
            return true;
        }
        let Some(access) = self.access_with_new_token() else {
            return false;
        };
        self.switch_access(access).await;
        true
    }

    fn access_with_new_token(&self) -> Option<HubAccess> {
        let in_use = self.context.site.hub.connector.access();
        let token = self.context.config.reloaded_token()?;
        (token != in_use.token).then(|| HubAccess {
            token,
            ..HubAccess::clone(&in_use)
        })
    }

    async fn try_access(&self, access: &HubAccess) -> Result<(), Status> {
        let request = wire::LeaseRequest {
            installation: self.context.installation,
            ..wire::LeaseRequest::default()
        };
        access.connect().await?.lease(request).await.map(drop)
    }

    async fn switch_access(&self, access: HubAccess) {
        self.context.site.hub.connector.replace_access(access).await;
        self.report_now.notify_one();
        tracing::info!("the site uses its new token");
    }
}
