//! Finds the edge sites that have not confirmed the revocation of some keys.
//!
//! A site reports only the revision of the bundle that it serves. It has confirmed a revocation once that
//! revision equals the hub's current one, and differs from the one before the revocation. For example, the
//! hub's bundle changes from revision 7 to 9. A site that reports 9 within five seconds has confirmed. A
//! site that still reports 7, or is offline, is listed as unconfirmed.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_store::site_overview::SiteOverview;

use crate::AdminContext;

/// How many times the edge sites are checked for having applied a revocation, `ROUND_PAUSE` apart. A
/// connected site reports the revision of its configuration within a few seconds.
const ROUNDS: u32 = 25;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// The sites that have one of the revoked keys, by name. The value is the revision of the site's bundle
/// before the revocation, or `None` if its keys were already revoked.
pub(crate) struct AwaitedSites(BTreeMap<String, Option<u64>>);

impl AwaitedSites {
    /// Finds the sites that have any of these keys. Must be called before the keys are revoked.
    pub(crate) fn of(shared: &AdminContext, keys: &[String]) -> Self {
        let live = shared.state.live.load();
        let keys = Vec::from_iter(keys.iter().filter_map(|name| live.policy.seen_key(name)));
        let overviews = overviews(shared);
        let awaited = live.sites.0.values().filter_map(|site| {
            let mut own = keys
                .iter()
                .filter(|key| site.has_team(key.team.as_deref()))
                .peekable();
            own.peek()?;
            let will_change = own.any(|key| !live.policy.is_revoked(&key.hash));
            let overview = overviews
                .iter()
                .find(|it| it.terms.name == site.terms.name)
                .filter(|_| will_change);
            Some((site.terms.name.clone(), overview.and_then(|it| it.revision)))
        });
        Self(awaited.collect())
    }

    /// Waits up to five seconds for connected sites, and returns the names of the sites that have not
    /// confirmed.
    pub(crate) async fn unconfirmed(mut self, shared: &AdminContext) -> Vec<String> {
        for _ in 0..ROUNDS {
            let mut is_any_connected = false;
            for site in overviews(shared) {
                let Some(outdated) = self.0.get(&site.terms.name) else {
                    continue;
                };
                // The latest installation represents the site. A site without installations has never
                // received a key.
                let latest = site.installations.first();
                let applied = latest
                    .and_then(|it| it.health.as_ref())
                    .map(|it| it.applied_revision);
                if latest.is_none() && !site.is_stale
                    || applied.is_some() && applied == site.revision && applied != *outdated
                {
                    self.0.remove(&site.terms.name);
                } else {
                    is_any_connected |= latest.is_some_and(|it| it.status.is_connected);
                }
            }
            if !is_any_connected {
                break;
            }
            tokio::time::sleep(ROUND_PAUSE).await;
        }
        self.0.into_keys().collect()
    }
}

/// Returns the state of all edge sites; none if this node has no hub.
fn overviews(shared: &AdminContext) -> Vec<SiteOverview> {
    Vec::from_iter(shared.state.hub.iter().flat_map(|hub| hub.overview()))
}
