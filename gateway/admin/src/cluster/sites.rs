//! `GET /api/cluster/sites`: the edge sites of a cluster, or this node if it is one.
//!
//! The list comes from memory, so it works without the store. Only the leases of one site need a query.

use std::collections::BTreeMap;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use cluster::hub::Hub;
use cluster::site::{Site, wire};
use cluster_store::StoreError;
use cluster_store::site_overview::{BudgetLeases, Installation, SiteOverview, hex_id};
use gateway_config::file::AlertKind;
use gateway_config::live::LiveConfig;
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_entities::{EntityKind, SiteChange};
use gateway_proxy::limit_status::{Amount, amount};
use policy::{CounterId, NanoUsd, Timestamp, Unit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::auth::AdminCaller;
use crate::input::PathName;
use crate::response::ApiError;
use crate::{AdminContext, AdminState, Degraded, display};

const LEASES_LISTED: usize = 1_000;
const STORE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often a site copies its conditions into its health report.
const CONDITIONS_EVERY: Duration = Duration::from_secs(1);

/// One edge site. `state`, `last_contact`, `allowance_left_usd` and `version` describe its first
/// installation.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteStatus")]
pub struct SiteResponse {
    pub name: String,
    /// `pending` before its first contact, then `connected`, `offline`, or `expired` after `offline_for`.
    /// `unknown` while this node cannot read the store.
    pub state: String,
    /// When the site last reached the hub, RFC 3339.
    pub last_contact: Option<String>,
    /// US dollars that the site can spend offline, as of its last contact.
    pub allowance_left_usd: Option<String>,
    /// The site's Tyr version.
    pub version: Option<String>,
    /// The worst health of the site's installations.
    pub health: String,
    /// The revision of the hub's bundle for the site.
    pub revision: Option<String>,
    /// One for each database that has used the site's token, latest contact first.
    pub installations: Vec<InstallationResponse>,
}

/// One database of a site, as of its last contact. Unreported values are null.
#[derive(Clone, Debug, Default, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteInstallation")]
pub struct InstallationResponse {
    pub id: String,
    /// `connected`, `offline`, `expired` or `unknown`.
    pub state: String,
    /// `healthy`; `updating` until the latest bundle is acknowledged; `rejected` if that bundle cannot be
    /// applied; `degraded` with any other problem; `unknown` while offline.
    pub health: String,
    /// The most urgent problem first.
    pub problems: Vec<SiteProblemResponse>,
    /// When the installation last reached the hub, RFC 3339.
    pub last_contact: String,
    /// When `offline_for` ends without another contact, RFC 3339.
    pub offline_until: String,
    /// The installation's Tyr version.
    pub version: String,
    /// The revision of the bundle in use.
    pub applied_revision: Option<String>,
    /// The revision of a later, rejected bundle.
    pub rejected_revision: Option<String>,
    /// Why that bundle was rejected.
    pub rejection: Option<String>,
    /// Usage records not yet sent to the hub.
    pub unsent_records: Option<u64>,
    /// How far the installation's clock is ahead of the hub's.
    pub clock_offset_ms: Option<i64>,
    /// US dollars that the installation can spend offline.
    pub allowance_left_usd: String,
    /// The number of open leases: one per strict budget and period.
    pub leases: Option<u64>,
    /// The unspent US dollars of all leases.
    pub leased_usd: Option<String>,
}

/// Something about an installation that needs an operator.
#[derive(Clone, Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteProblem")]
pub struct SiteProblemResponse {
    /// The problem's name in the runbook.
    pub reason: String,
    pub message: String,
}

/// One site with its leases.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteDetails")]
pub struct SiteDetailsResponse {
    #[serde(flatten)]
    pub site: SiteResponse,
    /// The largest lease first. Null at the site itself, and while the store is unavailable.
    pub leases: Option<Vec<SiteLeaseResponse>>,
    /// True if the list ends after 1,000 entries.
    pub has_more_leases: bool,
}

/// What one installation holds of one strict budget.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
#[schemars(rename = "SiteLease")]
pub struct SiteLeaseResponse {
    pub installation: String,
    /// The `id` of the budget.
    pub limit: String,
    /// US dollars of the present period.
    pub amount: Amount,
    /// The number of leased later periods.
    pub later_periods: u64,
    /// US dollars of all later periods.
    pub later_amount: Amount,
}

fn unknown() -> String {
    "unknown".to_owned()
}

impl SiteResponse {
    fn new(site: &SiteOverview) -> Self {
        let installations = site.installations.iter();
        let installations = Vec::from_iter(
            installations.map(|installation| InstallationResponse::new(site, installation)),
        );
        let latest = installations.first();
        Self {
            name: site.terms.name.clone(),
            state: site.state().to_owned(),
            last_contact: latest.map(|latest| latest.last_contact.clone()),
            allowance_left_usd: latest.map(|latest| latest.allowance_left_usd.clone()),
            version: latest.map(|latest| latest.version.clone()),
            health: site.health().as_str().to_owned(),
            revision: site.revision.map(hex_id),
            installations,
        }
    }

    /// Returns a table row for each installation. A pending site gets one placeholder row.
    pub fn rows(&self) -> Vec<InstallationResponse> {
        if self.installations.is_empty() {
            return vec![InstallationResponse {
                state: self.state.clone(),
                health: self.health.clone(),

                ..InstallationResponse::default()
            }];
        }
        let mut rows = self.installations.clone();
        // Sort by id, or two connected installations would swap places with each report.
        rows.sort_by(|left, right| left.id.cmp(&right.id));
        rows
    }
}

impl InstallationResponse {
    fn new(site: &SiteOverview, installation: &Installation) -> Self {
        let health = installation.health.as_ref();
        let rejection = health.and_then(|health| health.findings.rejection.as_ref());
        let problems =
            site.problems_of(installation)
                .into_iter()
                .map(|problem| SiteProblemResponse {
                    reason: problem.reason().to_owned(),
                    message: problem.to_string(),
                });
        Self {
            id: installation.id_text(),
            state: site.state_of(installation).to_owned(),
            health: site.health_of(installation).as_str().to_owned(),
            problems: problems.collect(),
            last_contact: installation.status.last_contact.to_rfc3339(),
            offline_until: site.expiry_of(installation).to_rfc3339(),
            version: installation.status.version.clone(),
            applied_revision: installation.applied_revision(),
            rejected_revision: rejection.map(|rejection| hex_id(rejection.revision)),
            rejection: rejection.map(|rejection| rejection.reason.clone()),
            unsent_records: health.map(|health| health.unsent_records),
            clock_offset_ms: health.map(|health| health.clock_offset_ms),
            allowance_left_usd: NanoUsd(installation.status.allowance_left).to_decimal(),
            leases: installation.leases.map(|leases| leases.count),
            leased_usd: installation
                .leases
                .map(|leases| NanoUsd(leases.amount).to_decimal()),
        }
    }

    pub fn allowance_text(&self) -> String {
        NanoUsd::from_decimal(&self.allowance_left_usd)
            .map(|left| display::money(left.0))
            .unwrap_or_default()
    }

    pub fn revision_text(&self) -> &str {
        self.applied_revision
            .as_deref()
            .map_or("unknown", display::short_id)
    }

    pub fn backlog_text(&self) -> String {
        self.unsent_records.map_or_else(unknown, display::count)
    }

    pub fn clock_text(&self) -> String {
        self.clock_offset_ms.map_or_else(unknown, |offset| {
            let sign = if offset < 0 { '-' } else { '+' };
            format!("{sign}{}", display::duration(offset.unsigned_abs()))
        })
    }

    pub fn leases_text(&self) -> String {
        self.leases.map_or_else(unknown, display::count)
    }

    /// The most urgent problem, and how many follow.
    pub fn problem_text(&self) -> String {
        match &self.problems[..] {
            [] => String::new(),
            [only] => only.message.clone(),
            [first, more @ ..] => format!("{} (and {} more)", first.message, more.len()),
        }
    }
}

impl SiteLeaseResponse {
    fn new(leases: &BudgetLeases, now: Timestamp) -> Option<Self> {
        let id: CounterId = leases.counter.parse().ok()?;
        let present_period = id.epoch(now);
        let present = leases
            .periods
            .iter()
            .find(|(period, _)| *period == present_period);
        let later = leases
            .periods
            .iter()
            .filter(|(period, _)| *period > present_period);
        Some(Self {
            installation: hex_id(leases.installation),
            limit: id.without_generation().to_string(),
            amount: amount(Unit::Usd, present.map_or(0, |(_, unspent)| *unspent)),
            later_periods: later.clone().count() as u64,
            later_amount: amount(
                Unit::Usd,
                later
                    .map(|(_, unspent)| *unspent)
                    .fold(0, u64::saturating_add),
            ),
        })
    }
}

impl AdminContext {
    pub(crate) fn site(&self) -> Option<&Site> {
        self.state.services.as_ref()?.site.as_deref()
    }

    pub(crate) fn site_overviews(&self) -> Vec<SiteOverview> {
        match &self.state.hub {
            Some(hub) => hub.overview(),
            None => Vec::from_iter(
                self.site()
                    .map(|site| site.overview(self.state.clock.now())),
            ),
        }
    }

    /// Warns of the sites that cannot follow a change. Only a caller who may list sites gets their names.
    pub(crate) fn site_warnings(
        &self,
        caller: &AdminCaller,
        change: SiteChange<'_>,
    ) -> Vec<String> {
        let Some(hub) = &self.state.hub else {
            return Vec::new();
        };
        let may_read = |resource| caller.rights.contains(resource, AdminOperation::Read);
        let shows_names = may_read(AdminResource::Cluster) || may_read(AdminResource::Sites);
        change.warnings(&hub.overview(), shows_names)
    }

    /// Warns of the sites that cannot follow a completed write of one entity.
    pub(crate) fn site_warnings_of(
        &self,
        caller: &AdminCaller,
        before: &LiveConfig,
        entity: (EntityKind, &str),
    ) -> Vec<String> {
        let change = SiteChange {
            before,
            after: &self.state.live.load(),
            entity: Some(entity),
        };
        self.site_warnings(caller, change)
    }

    async fn leases_of_site(&self, name: &str) -> Option<Vec<BudgetLeases>> {
        let live = self.state.live.load_full();
        let site = live
            .sites
            .0
            .values()
            .find(|site| site.terms.name == name)?
            .clone();
        self.read_hub(move |hub| hub.leases_of_site(&site, LEASES_LISTED + 1))
            .await
    }

    /// Reads the hub's leases from the store. Returns `None` without a cluster, or if the store fails or is
    /// slow.
    pub(crate) async fn read_hub<T: Send + 'static>(
        &self,
        read: impl FnOnce(&Hub) -> Result<T, StoreError> + Send + 'static,
    ) -> Option<T> {
        let hub = self.state.hub.clone()?;
        self.refresh();
        if self.state.readiness.is_degraded(Degraded::Store) {
            return None;
        }
        let result = tokio::time::timeout(STORE_TIMEOUT, self.read(move || read(&hub)))
            .await
            .ok()?
            .ok()?;
        result
            .inspect_err(|error| tracing::debug!(%error, "cannot read the leases of sites"))
            .ok()
    }
}

pub(crate) async fn sites(State(shared): State<AdminContext>) -> Json<Vec<SiteResponse>> {
    Json(
        shared
            .site_overviews()
            .iter()
            .map(SiteResponse::new)
            .collect(),
    )
}

pub(crate) async fn site_details(
    State(shared): State<AdminContext>,
    PathName(name): PathName,
) -> Result<Json<SiteDetailsResponse>, ApiError> {
    let site = shared
        .site_overviews()
        .into_iter()
        .find(|site| site.terms.name == name);
    let site = site.ok_or_else(|| ApiError::not_found("there is no site with this name"))?;
    let leases = shared.leases_of_site(&name).await;
    Ok(Json(SiteDetailsResponse {
        site: SiteResponse::new(&site),
        has_more_leases: leases.as_ref().is_some_and(|all| all.len() > LEASES_LISTED),
        leases: leases.map(|all| {
            let listed = all.iter().take(LEASES_LISTED);
            listed
                .filter_map(|leases| SiteLeaseResponse::new(leases, site.now))
                .collect()
        }),
    }))
}

/// At an edge site, copies the node's conditions into the health reports for the hub, once a second.
pub async fn report_conditions_to_hub(state: AdminState) {
    let shared = AdminContext::new(state);
    let Some(site) = shared.site() else {
        return;
    };
    let mut began = BTreeMap::new();
    loop {
        let mut conditions = shared.conditions(&shared.health());
        // The hub finds the conditions of budgets, keys and sites itself.
        conditions.retain(|it| {
            !it.is_silent
                && !matches!(
                    it.kind,
                    AlertKind::Budget | AlertKind::Key | AlertKind::Site
                )
        });
        began.retain(|id, _| conditions.iter().any(|condition| condition.id == *id));
        let now = shared.state.clock.now();
        let conditions = Vec::from_iter(conditions.into_iter().map(|it| wire::Condition {
            since_ms: *began.entry(it.id).or_insert(now.0),
            reason: it.reason,
            subject: it.subject,
            text: it.text,
        }));
        site.update_health(|health| {
            health.degraded = conditions.iter().map(|it| it.reason.clone()).collect();
            health.conditions.clone_from(&conditions);
        });
        tokio::time::sleep(CONDITIONS_EVERY).await;
    }
}
