//! Finds the edge sites that have not confirmed the revocation of some keys.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster_store::site_overview::SiteOverview;

use crate::AdminContext;

/// A connected site reports its bundle within a few seconds.
const ROUNDS: u32 = 25;
const ROUND_PAUSE: Duration = Duration::from_millis(200);

/// The sites that have one of the keys, by name. Each has the revision of its bundle before the
/// revocation, unless all its keys were revoked already.
pub(crate) struct AwaitedSites(BTreeMap<String, Option<u64>>);

impl AwaitedSites {
    /// Must be called before the keys are revoked.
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

    /// Waits briefly for those that are connected, and returns the names of the rest.
    pub(crate) async fn unconfirmed(mut self, shared: &AdminContext) -> Vec<String> {
        for _ in 0..ROUNDS {
            let mut is_any_connected = false;
            for site in overviews(shared) {
                let Some(outdated) = self.0.get(&site.terms.name) else {
                    continue;
                };
                // Its latest installation speaks for a site. One without any has never had a key.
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

/// Only a node of the hub knows any.
fn overviews(shared: &AdminContext) -> Vec<SiteOverview> {
    shared
        .state
        .hub
        .as_ref()
        .map(|hub| hub.overview())
        .unwrap_or_default()
}
