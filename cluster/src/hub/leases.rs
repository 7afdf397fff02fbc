//! Decides the claims of a site.

use std::sync::Arc;

use cluster_core::lease_message::LeaseCall;
use proto::site as wire;

use super::{Hub, SiteScope};
use crate::StoreError;

impl Hub {
    pub(super) fn lease(
        &self,
        site: &Arc<SiteScope>,
        request: &wire::LeaseRequest,
    ) -> Result<Vec<wire::Grant>, StoreError> {
        let (sites, policy, now, holder) = (
            self.source.sites(),
            self.source.policy(),
            self.now(),
            site.origin(request.installation),
        );
        let (mut call, mut grants, mut refused) = (LeaseCall::default(), Vec::new(), Vec::new());
        for claim in &request.claims {
            let (allowed, grant) = sites
                .lease_request(site, holder, claim, &policy, now)
                .unzip();
            refused.extend(allowed.is_none().then_some(claim));
            call.requests.extend(allowed);
            grants.push(grant);
        }
        if !refused.is_empty() {
            self.postgres()?.return_site_leases(holder, &refused)?;
        }
        // Even without requests: the allowance is renewed only while the store can take usage.
        for (grant, stored) in grants
            .iter_mut()
            .flatten()
            .zip(self.store.lease_limits(&call)?.grants)
        {
            grant.amount = stored.amount;
            grant.recallable = stored
                .others
                .iter()
                .filter(|it| !it.is_stranded)
                .fold(0, |sum, it| it.unused.saturating_add(sum));
        }
        Ok(grants.into_iter().map(Option::unwrap_or_default).collect())
    }
}
