//! How a site describes itself at its own admin port, in the terms that the hub uses for it.

use cluster_store::site_overview::{Installation, ReportedHealth, SiteOverview, TokenState};
use policy::Timestamp;

use super::{Site, SiteMode};

impl Site {
    #[must_use]
    pub fn overview(&self, now: Timestamp) -> SiteOverview {
        let mode = self.mode(now);
        let health = self.health();
        let received_revision = [health.rejected_revision, health.applied_revision]
            .into_iter()
            .find(|revision| *revision != 0);
        let installation = (mode != SiteMode::Unregistered).then(|| Installation {
            id: self.installation,
            status: self.status(),
            is_expired: mode != SiteMode::Everything,
            is_short_of_allowance: false,
            // The site knows its allowance, so there is nothing to estimate.
            spend_per_hour: 0,
            token: TokenState::Unknown,
            health: Some(ReportedHealth::from(&health)),
            leases: None,
        });
        SiteOverview {
            terms: self.contact.load().terms.clone(),
            now,
            revision: received_revision.filter(|_| self.status().is_connected),
            is_stale: false,
            installations: Vec::from_iter(installation),
        }
    }
}
