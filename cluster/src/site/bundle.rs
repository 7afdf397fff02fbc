//! Hands the hub's bundles to the configuration of the site, and reports the result.
//!
//! The site acknowledges a bundle by naming its revision in its health, or rejects it there with a
//! reason. A rejection does not end the connection: the hub would only send the same bundle again, and
//! revocations and leases must go on. The site itself tries again when its file has changed or its disk
//! may have room.

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{BearerToken, Context, SiteLimits, wire};

/// The lowest `WatchRequest::protocol` at which a site acknowledges its bundle, the configuration that the
/// hub sends it.
pub const BUNDLE_PROTOCOL: u32 = 1;
const RETRY_EVERY: Duration = Duration::from_secs(2);

/// Gives the link to the hub access to the site's running configuration.
pub trait SiteConfig: Send + Sync + Debug {
    /// Validates, stores and activates an update of the bundle. Call `bundle_status` for the result. Blocks.
    fn apply(&self, update: BundleUpdate) -> Result<(), RevisionMismatch>;
    /// Tries again to apply the bundle that was last rejected. Blocks.
    fn retry_bundle(&self);
    /// Calls `report` with the bundle's status, and keeps updates from changing the status meanwhile. Blocks.
    fn bundle_status(&self, report: &dyn Fn(&BundleStatus));
    /// The revision that the next update may build on; 0 if the site needs the whole bundle.
    fn received_revision(&self) -> u64;
    /// The erasures of end users in the bundle.
    fn erasures(&self) -> Vec<wire::Entity>;
    /// Returns a number that changes whenever the result of `limits` changes.
    fn revision(&self) -> u64;
    fn limits(&self) -> SiteLimits;
    /// Returns the site's token as of the last reload of the configuration; `None` before the first reload.
    fn reloaded_token(&self) -> Option<BearerToken>;
}

/// A bundle (the configuration that the hub sends to a site), or the changes to one. The default value
/// removes everything that the site has received.
#[derive(Debug, Default)]
pub struct BundleUpdate {
    /// The revision that `entities` change; `None` if they are the whole bundle.
    pub base_revision: Option<u64>,
    pub revision: u64,
    pub entities: Vec<wire::Entity>,
}

/// An update builds on a revision that the site does not have. The site must reconnect and name its revision.
#[derive(Debug, thiserror::Error)]
#[error("the hub has sent changes to a revision that this site does not have")]
pub struct RevisionMismatch;

/// Which bundle the site has applied, and which it has rejected.
#[derive(Debug)]
pub struct BundleStatus {
    /// The last revision that was applied and stored in full.
    pub applied_revision: u64,
    /// The revision of a newer bundle that the site has rejected, and the reason.
    pub rejection: Option<(u64, String)>,
    /// Messages about settings in which the site differs from its hub, although the bundle is valid.
    pub warnings: Vec<String>,
}

impl Context {
    /// Copies the status of the bundle to the health of the site, and logs what is new. Blocks.
    pub(super) fn publish_bundle_status(&self) {
        self.config.bundle_status(&|status| {
            let before = self.site.health();
            let (rejected_revision, reason) = status.rejection.clone().unwrap_or_default();
            if !reason.is_empty() && reason != before.rejection {
                tracing::error!(problem = reason, "rejected the bundle of the hub");
            }
            for problem in &status.warnings {
                if !before.warnings.contains(problem) {
                    tracing::warn!(problem, "the site differs from its hub");
                }
            }
            self.site.update_health(|health| {
                health.applied_revision = status.applied_revision;
                health.rejected_revision = rejected_revision;
                health.rejection.clone_from(&reason);
                health.warnings.clone_from(&status.warnings);
            });
        });
    }

    /// Keeps the status current after reloads of the file, and retries a rejected bundle.
    pub(super) async fn follow_config(self: Arc<Self>) {
        let mut checked_revision = None;
        loop {
            let revision = Some(self.config.revision());
            if revision != checked_revision || !self.site.health().rejection.is_empty() {
                checked_revision = revision;
                let context = Arc::clone(&self);
                let check = spawn_blocking(move || {
                    context.config.retry_bundle();
                    context.publish_bundle_status();
                });
                if let Err(error) = check.await {
                    tracing::error!(%error, "cannot check the bundle of the hub");
                }
            }
            sleep(RETRY_EVERY).await;
        }
    }
}
