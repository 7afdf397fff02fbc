//! Leases budgets to sites, and passes recalls on to them. `cluster_core::site` has the rules.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use cluster_core::site::{CLAIMS_PER_ROUND, PermittedClaim};
use cluster_store::StoreError;
use proto::site as wire;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{Hub, SiteScope};
use crate::Origin;

/// How often the hub polls the store for recalled leases. It is short because requests wait for
/// these recalls.
const RECALLS_EVERY: Duration = Duration::from_millis(100);

impl Hub {
    pub(super) fn lease(
        &self,
        site: &SiteScope,
        request: &wire::LeaseRequest,
    ) -> Result<Vec<wire::Grant>, StoreError> {
        let holder = site.origin(request.installation);
        let mut grants = Vec::new();
        for claims in request.claims.chunks(CLAIMS_PER_ROUND) {
            grants.extend(self.lease_batch(site, holder, claims)?);
        }
        Ok(grants)
    }

    fn lease_batch(
        &self,
        site: &SiteScope,
        holder: Origin,
        claims: &[wire::Claim],
    ) -> Result<Vec<wire::Grant>, StoreError> {
        let store = self.postgres()?;
        let verdicts = self
            .source
            .sites()
            .permit(site, claims, &self.source.policy(), self.now());
        let refused = claims
            .iter()
            .zip(&verdicts)
            .filter(|(_, verdict)| verdict.is_none());
        let refused: Vec<_> = refused.map(|(claim, _)| claim).collect();
        if !refused.is_empty() {
            store.return_site_leases(holder, &refused)?;
        }
        let keys: Vec<_> = verdicts.iter().flatten().map(PermittedClaim::key).collect();
        let entries = store.ledger_entries(&site.terms.name, holder, &keys)?;
        let requests: Vec<_> = verdicts
            .iter()
            .flatten()
            .zip(&entries)
            .map(|(claim, entry)| claim.request(holder, entry))
            .collect();
        let counters = BTreeSet::from_iter(keys.into_iter().map(|(counter, _)| counter));
        let stored = self
            .cluster
            .leases()
            .vouch_for_site(Vec::from_iter(counters), || {
                store.lease_to_site(&site.terms.name, &requests)
            })?;
        let mut grants = requests
            .iter()
            .zip(&stored)
            .map(|(request, stored)| request.response(stored));
        Ok(verdicts
            .into_iter()
            .map(|verdict| verdict.and_then(|_| grants.next()).unwrap_or_default())
            .collect())
    }

    pub(super) async fn follow_recalls(self: Arc<Self>) {
        let mut known = BTreeSet::new();
        loop {
            sleep(RECALLS_EVERY).await;
            let hub = Arc::clone(&self);
            // Errors are ignored here, because the node already logs when its store is unavailable.
            if self.recalls.receiver_count() > 0
                && let Ok(Ok(recent)) = spawn_blocking(move || hub.postgres()?.site_recalls()).await
            {
                let new: Arc<[_]> = recent
                    .difference(&known)
                    .map(|(holder, counter, _)| (*holder, counter.clone()))
                    .collect();
                if !new.is_empty() {
                    // The send fails if the last site has just disconnected, which is harmless.
                    let _ = self.recalls.send(new);
                }
                known = recent;
            }
        }
    }
}
