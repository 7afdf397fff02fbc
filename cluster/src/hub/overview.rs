//! What a node knows about all sites, including those that are connected to other nodes.
//!
//! Each node keeps a copy of `site_node` and the sum of each installation's leases, so that metrics,
//! alerts and lists need no query. It refreshes the copy at a fixed number of rows a second: a small
//! fleet is nearly live, and 200 installations cost the database no more than ten.
//!
//! The leases of one site or of one budget are read on demand.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use arc_swap::{ArcSwap, ArcSwapOption};
use cluster_core::origin::NodeKey;
use cluster_store::StoreError;
use cluster_store::site_contact::{CONNECTED_FOR, InstallationRow, TokenId, installation_of};
use cluster_store::site_overview::{
    BudgetLeases, Installation, LeaseSum, SiteOverview, TokenState,
};
use policy::CounterId;
use tokio::task::spawn_blocking;
use tokio::time::sleep;

use super::{Hub, STORE_POLL_INTERVAL, SiteScope};

/// A row has about 170 bytes, so this reads 3 kB a second.
const PAUSE_PER_ROW: Duration = Duration::from_millis(60);
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The sums of leases are refreshed this many times more slowly than the rows.
const LEASE_PAUSE_FACTOR: u32 = 3;
/// After counting leases, a node pauses for this many times as long as that took.
const LEASE_SCAN_FACTOR: u32 = 50;

#[derive(Debug, Default)]
pub(super) struct FleetCopy {
    rows: ArcSwap<Vec<InstallationRow>>,
    /// True if the last read of the rows succeeded.
    is_current: AtomicBool,
    leases: ArcSwapOption<HashMap<NodeKey, LeaseSum>>,
}

impl FleetCopy {
    fn pause(&self) -> Duration {
        let rows = u32::try_from(self.rows.load().len()).unwrap_or(u32::MAX);
        (PAUSE_PER_ROW * rows).clamp(STORE_POLL_INTERVAL, PAUSE_MAX)
    }
}

impl Hub {
    /// Returns all sites, ordered by name. Reads only memory.
    pub fn overview(&self) -> Vec<SiteOverview> {
        let now = self.now();
        let sites = self.source.sites();
        let mut tokens = HashMap::new();
        let mut overviews = BTreeMap::new();
        for (token, site) in &sites.0 {
            tokens.insert(TokenId::of(token), TokenState::Current);
            let overview = SiteOverview {
                terms: site.terms.clone(),
                now,
                revision: self.bundle_revision(&site.terms.name),
                is_stale: !self.fleet.is_current.load(Ordering::Acquire),
                installations: Vec::new(),
            };
            overviews.insert(&site.terms.name, overview);
        }
        for (token, former) in self.source.former_tokens().iter() {
            if now < former.until {
                tokens.insert(TokenId::of(token), TokenState::ValidUntil(former.until));
            }
        }
        let leases = self.fleet.leases.load_full();
        let rows = self.fleet.rows.load_full();
        for row in rows.iter() {
            let Some(site) = overviews.get_mut(&row.status.name) else {
                continue;
            };
            let offline_for = Duration::from_millis(site.terms.offline_for_ms);
            site.installations.push(Installation {
                id: installation_of(row.node),
                status: row.status.clone(),
                is_expired: !row.status.is_connected
                    && now.since(row.status.last_contact) >= offline_for,
                is_short_of_allowance: row.is_short_of_allowance,
                spend_per_hour: row.spend_per_hour,
                token: row.token.map_or(TokenState::Unknown, |id| {
                    tokens.get(&id).copied().unwrap_or(TokenState::Ended)
                }),
                health: row.health.clone(),
                leases: leases
                    .as_ref()
                    .map(|sums| sums.get(&row.node).copied().unwrap_or_default()),
            });
        }
        overviews.into_values().collect()
    }

    /// Returns the names of the sites that have recently called this node.
    ///
    /// The overview lists a site as offline until its first report has gone through the store.
    pub fn recent_callers(&self) -> HashSet<String> {
        self.callers()
            .calls
            .iter()
            .filter(|(_, calls)| calls.last_began.elapsed() < CONNECTED_FOR)
            .filter_map(|(token, _)| Some(self.site(token).ok()?.terms.name.clone()))
            .collect()
    }

    /// Returns what sites hold of each budget in its present period. Blocks on the store.
    pub fn leases_by_budget(&self, budgets: &[CounterId]) -> Result<Vec<LeaseSum>, StoreError> {
        self.postgres()?.leases_by_budget(budgets, self.now())
    }

    /// Returns at most `limit` entries, the largest leases first. Blocks on the store.
    pub fn leases_of_site(
        &self,
        site: &SiteScope,
        limit: usize,
    ) -> Result<Vec<BudgetLeases>, StoreError> {
        self.postgres()?.leases_of_site(site, limit, self.now())
    }

    /// Stops listing the offline installations of a site, except its latest. Blocks on the store.
    pub fn forget_installations(&self, site: &str) -> Result<(), StoreError> {
        self.postgres()?.forget_installations(site)
    }

    pub(super) async fn follow_installations(self: Arc<Self>) {
        loop {
            let rows = if self.source.sites().0.is_empty() {
                Some(Vec::new())
            } else {
                self.read_for_copy(|hub| hub.postgres()?.installations(&hub.fleet.rows.load_full()))
                    .await
            };
            let is_current = rows.is_some();
            if let Some(rows) = rows {
                self.fleet.rows.store(Arc::new(rows));
            }
            self.fleet.is_current.store(is_current, Ordering::Release);
            sleep(self.fleet.pause()).await;
        }
    }

    pub(super) async fn follow_lease_sums(self: Arc<Self>) {
        loop {
            let began = Instant::now();
            let sums = if self.fleet.rows.load().is_empty() {
                None
            } else {
                self.read_for_copy(|hub| hub.postgres()?.leases_by_installation(hub.now()))
                    .await
            };
            self.fleet.leases.store(sums.map(Arc::new));
            let pause = self.fleet.pause() * LEASE_PAUSE_FACTOR;
            // A stall of the database must not pass for a long scan.
            sleep((began.elapsed() * LEASE_SCAN_FACTOR).clamp(pause, pause * 8)).await;
        }
    }

    async fn read_for_copy<T: Send + 'static>(
        self: &Arc<Self>,
        read: fn(&Self) -> Result<T, StoreError>,
    ) -> Option<T> {
        let hub = Arc::clone(self);
        let result = spawn_blocking(move || read(&hub)).await.ok()?;
        // The node reports an unavailable store by itself.
        result
            .inspect_err(|error| tracing::debug!(%error, "cannot read the status of sites"))
            .ok()
    }
}
