//! The admin port: health, metrics, the console and the API under `/api/`.
//!
//! `/livez`, `/readyz`, `/healthz` and `/metrics` are open to anyone. Each call
//! under `/api/` needs a token with the right that the table in `routes` names;
//! without an admin token or an OIDC issuer the API is closed. Responses contain no
//! secret values: only fields named here are written. The port has its own
//! thread, so it responds while the data plane is loaded, drains or waits for the
//! store.
//!
//! The configuration changes only through [`EntityBackend`] or a reload. Errors
//! are JSON, `{"error": {"type", "message"}}`, with `problems` if the body is
//! invalid.

pub mod agent_sessions;
pub mod apply;
mod audit;
mod auth;
mod body_schema;
mod budget_changes;
pub mod budget_count;
mod choices;
pub mod client;
mod cluster;
pub mod conditions;
mod configuration;
mod console;
mod content;
mod daily_usage;
pub mod display;
mod entities;
pub mod explain;
mod export;
mod form_choices;
mod health;
mod identity;
mod input;
mod latency;
mod limit_status;
mod limits;
mod lockouts;
mod login;
mod mcp_health;
pub mod model_test;
mod oidc;
mod opening_balance;
mod paging;
mod path_prefix;
mod people;
pub mod plan;
mod playground;
mod prices;
mod provider_health;
mod reconciliation;
mod reports;
mod requests;
mod response;
mod routes;
mod scope;
mod server;
mod session;
mod shares;
mod sign_in;
mod site_confirmation;
mod status;
mod throttle;
mod usage;
mod usage_report;
pub mod watch;
mod watchlist;

#[cfg(test)]
mod tests;

use std::fmt;
use std::sync::Arc;

use arc_swap::ArcSwap;
pub use audit::{AuditReader, AuditUnavailable, AuditedChange};
use auth::AdminCaller;
use axum::Router;
use axum::extract::{DefaultBodyLimit, Request};
use axum::middleware::{self, Next};
use axum::response::Response;
use axum::routing::{get, post};
pub use choices::KeyChoices;
pub use cluster::{
    ClusterBackend, ClusterResponse, DegradedResponse, DiagnosisLine, Finding, ForgetResponse,
    InstallationResponse, LimitRightsResponse, MemberResponse, Rollout, RolloutMember,
    RolloutState, SiteDetailsResponse, SiteResponse, report_conditions_to_hub,
};
pub use configuration::{ReloadProblem, ReloadResponse};
pub use daily_usage::{Amounts, Category, DayResponse, ModelDay, TermsDay};
pub use entities::EntityBackend;
use gateway_config::live::LiveConfig;
use gateway_config::prices::PriceStatusPublisher;
use gateway_mcp::McpServerPool;
use gateway_telemetry::Metrics;
use gateway_telemetry::metrics::UsageStatus;
pub use gateway_telemetry::readiness::{Degraded, Readiness};
use http::{HeaderName, HeaderValue, header};
pub use people::PersonView;
use policy::{Clock, UsagePredictor};
pub use reconciliation::{AuditResponse, AuditedDifference, AuditedLimit};
use response::ApiError;
pub use server::{AdminServer, ServeError, serve};
pub use session::SessionSigner;
use throttle::Throttle;
pub use usage::{UsagePage, UsageReader, UsageUnavailable};
pub use usage_report::{
    COMPLETE_HEADER, GAPS_HEADER, RefusalReportRow, Report, ReportCoverage, ReportGap,
    ReportRefusals, ReportRow, ReportTotals,
};

/// The kinds of store reads. Each kind has its own semaphore, so a slow report cannot delay a lookup.
#[derive(Clone, Copy, Debug)]
enum ReadKind {
    Report,
    /// Single records and pages of lists, which operators need to find a key to revoke.
    Lookup,
    Status,
}

/// Maximum concurrent reads of each [`ReadKind`]. Together with one change and one reload, they leave some
/// of the port's blocking threads free.
const STORE_READS: [usize; 3] = [2, 2, 1];

/// Reloads the configuration. Returns the new revision, or the problems for which
/// the previous configuration stays in use. Runs on a thread that may block, one
/// call at a time.
pub type Reload = Arc<dyn Fn() -> Result<ReloadResponse, Vec<ReloadProblem>> + Send + Sync>;

/// Returns the state of the store of usage records. Must not block.
pub type StoreStatus = Arc<dyn Fn() -> UsageStatus + Send + Sync>;

/// The parts of the node that the handlers of the admin API read and call.
#[derive(Clone)]
pub struct AdminState {
    /// The configuration in use.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// The registry behind `GET /metrics`.
    pub metrics: Arc<Metrics>,
    /// The clock for limit windows and for the throttle of wrong tokens.
    pub clock: Arc<dyn Clock>,
    /// Whether this node is ready, draining or degraded, as `/readyz` reports it.
    pub readiness: Arc<Readiness>,
    /// The conditions that background tasks have found.
    pub conditions: Arc<conditions::ConditionBoard>,
    /// Called by `POST /api/reload`.
    pub reload: Reload,
    /// Called by `POST /api/plan`.
    pub preview: plan::PreviewFiles,
    /// The data plane, for the playground and the latest refusals.
    pub services: Option<Arc<gateway_proxy::Services>>,
    /// Called at each scrape and each `GET /readyz`.
    pub store_status: StoreStatus,
    /// The name of this node.
    pub node: Arc<str>,
    /// The directory for the temporary files of large downloads.
    pub data_dir: Arc<std::path::Path>,
    /// The entities of the file and of the store.
    pub entities: Arc<dyn EntityBackend>,
    pub audit: Arc<dyn AuditReader>,
    /// Predicts the length of responses, for `POST /api/explain`.
    pub predictor: Arc<UsagePredictor>,
    /// The view of the other nodes; `None` without a cluster.
    pub cluster: Option<Arc<dyn ClusterBackend>>,
    /// Reads usage records. If `None`, `/api/usage` returns 503.
    pub usage: Option<Arc<dyn UsageReader>>,
    /// Counts the earlier spend of new budgets; `None` without usage records.
    pub budgets: Option<Arc<budget_count::BudgetCounter>>,
    /// The export of usage records, if this node has one.
    pub export: Option<Arc<gateway_export::Export>>,
    /// The state of the price list.
    pub prices: Arc<PriceStatusPublisher>,
    /// The connections to MCP servers.
    pub mcp: Arc<McpServerPool>,
    /// Signs sessions while there are no `encryption.keys`.
    pub local_signer: SessionSigner,
    /// True if the admin port serves HTTPS.
    pub has_tls: bool,
    /// The hub, to which edge sites report and from which they get their configuration. `None` without a
    /// cluster.
    pub hub: Option<Arc<::cluster::hub::Hub>>,
}

impl fmt::Debug for AdminState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AdminState")
            .field("readiness", &self.readiness)
            .finish_non_exhaustive()
    }
}

/// The state that every handler gets: [`AdminState`], plus the locks and throttles of the admin port.
#[derive(Clone)]
struct AdminContext {
    state: AdminState,
    throttle: Arc<Throttle>,
    /// Serializes reloads. A waiting reload occupies no thread.
    reload_lock: Arc<tokio::sync::Mutex<()>>,
    /// Serializes changes of entities. A waiting change occupies no thread.
    change_lock: Arc<tokio::sync::Mutex<()>>,
    /// Bounds concurrent store reads, so that slow reads leave threads for other calls.
    store_read_permits: [Arc<tokio::sync::Semaphore>; STORE_READS.len()],
    /// Bounds the CSV downloads that have a temporary file.
    download_permits: Arc<tokio::sync::Semaphore>,
    /// Bounds revocations that wait behind another change.
    revocation_permits: Arc<tokio::sync::Semaphore>,
    /// Bounds writes that wait for the other nodes.
    propagation_permits: Arc<tokio::sync::Semaphore>,
    /// Lets only one plan (a preview of a configuration change) run at a time.
    plan_permit: Arc<tokio::sync::Semaphore>,
    /// Lets only one test of the cluster's connections run at a time.
    diagnosis_permit: Arc<tokio::sync::Semaphore>,
    /// Bounds concurrent requests to OpenID issuers.
    sign_in_permits: Arc<tokio::sync::Semaphore>,
}

impl AdminContext {
    fn new(state: AdminState) -> Self {
        Self {
            state,
            throttle: Arc::default(),
            reload_lock: Arc::default(),
            change_lock: Arc::default(),
            store_read_permits: STORE_READS.map(|it| Arc::new(tokio::sync::Semaphore::new(it))),
            download_permits: Arc::new(tokio::sync::Semaphore::new(reports::DOWNLOADS_MAX)),
            revocation_permits: Arc::new(tokio::sync::Semaphore::new(entities::REVOKING)),
            propagation_permits: Arc::new(tokio::sync::Semaphore::new(cluster::WAITERS)),
            plan_permit: Arc::new(tokio::sync::Semaphore::new(1)),
            diagnosis_permit: Arc::new(tokio::sync::Semaphore::new(1)),
            sign_in_permits: Arc::new(tokio::sync::Semaphore::new(oidc::SIGN_INS)),
        }
    }
}

/// Returns the routes for health checks and metrics, which need no token.
fn open_routes() -> Router<AdminContext> {
    Router::new()
        .route("/livez", get(health::livez))
        .route("/readyz", get(health::readyz))
        .route("/healthz", get(health::readyz))
        .route("/metrics", get(health::metrics))
}

/// The routes of `server.health_listen`.
pub fn health_router(state: AdminState) -> Router {
    open_routes()
        .fallback(async || ApiError::not_found("this port serves only health and metrics"))
        .method_not_allowed_fallback(async || ApiError::method_not_allowed())
        .layer(middleware::from_fn(harden))
        .with_state(AdminContext::new(state))
}

/// All routes of the admin port.
pub fn router(state: AdminState) -> Router {
    let shared = AdminContext::new(state);
    let api = routes::router(&shared)
        .fallback(async || ApiError::not_found("no such path in the admin API"))
        .method_not_allowed_fallback(async || ApiError::method_not_allowed())
        // Also guards the fallbacks: callers without a token do not learn which
        // paths exist.
        .layer(middleware::from_fn_with_state(shared.clone(), auth::guard));
    let console = crate::console::router(
        api.clone().with_state(shared.clone()),
        &shared.state.clock,
        &shared.state.live,
    );
    let sessions = Router::new()
        .route("/session", post(sign_in::sign_in))
        .route("/session/end", post(sign_in::sign_out))
        .route("/session/oidc/{name}", get(oidc::begin))
        .route("/session/callback", get(oidc::callback))
        .route("/session/login", post(login::allow))
        .route("/session/key", post(login::key)).route("/session/logout", post(login::logout))
        // The session routes need no token, so their bodies are kept small.
        .layer(DefaultBodyLimit::max(16 * 1024));
    let signed_in =
        console
            .merge(sessions)
            .nest("/api", api)
            .layer(middleware::from_fn_with_state(
                shared.clone(),
                auth::require_tls,
            ));
    let routes = open_routes()
        .merge(signed_in)
        .fallback(async || {
            ApiError::not_found("no such path on the admin port; models are at `server.listen`")
        })
        .method_not_allowed_fallback(async || ApiError::method_not_allowed())
        .layer(middleware::from_fn(harden))
        .with_state(shared.clone());
    // A router's layers run after routing, so rewriting the path needs an outer router.
    Router::new()
        .fallback_service(routes)
        .layer(middleware::from_fn_with_state(shared, path_prefix::apply))
}

/// Sets headers that forbid caching, content sniffing and framing of all responses.
async fn harden(request: Request, next: Next) -> Response {
    const HEADERS: [(HeaderName, &str); 4] = [
        (header::CACHE_CONTROL, "no-store"),
        (header::X_CONTENT_TYPE_OPTIONS, "nosniff"),
        (
            header::CONTENT_SECURITY_POLICY,
            "default-src 'none'; frame-ancestors 'none'",
        ),
        (header::REFERRER_POLICY, "no-referrer"),
    ];
    let mut response = next.run(request).await;
    let headers = response.headers_mut();
    for (name, value) in HEADERS {
        // Keep the headers that console pages have set themselves.
        headers
            .entry(name)
            .or_insert(HeaderValue::from_static(value));
    }
    response
}

impl AdminContext {
    /// Reads the store on a thread that may block.
    async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        self.read_as(ReadKind::Lookup, read).await
    }

    async fn read_as<T: Send + 'static>(
        &self,
        kind: ReadKind,
        read: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permits = Arc::clone(&self.store_read_permits[kind as usize]);
        let turn = permits.acquire_owned().await;
        let turn = turn.map_err(|_| ApiError::internal())?;
        let read = move || {
            let read = read();
            drop(turn);
            read
        };
        run_blocking(read).await
    }

    /// Records an action on the node itself in the audit log. A failure is only logged, because a node must
    /// be able to drain while its store is unreachable.
    async fn note(&self, action: &'static str, caller: &AdminCaller) {
        let actor = caller.actor();
        let noted = self
            .change(move |entities| entities.note(action, &actor))
            .await;
        let failed = match noted {
            Ok(Ok(())) => return,
            Ok(Err(refusal)) => format!("{refusal:?}"),
            Err(failure) => format!("{failure:?}"),
        };
        tracing::error!(action, by = %caller.name, failed, "cannot write to the audit log");
    }
}

/// Runs `work` on a thread that may block. It completes even if the caller disconnects, and a
/// panic is an internal error.
async fn run_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work)
        .await
        .map_err(|_| ApiError::internal())
}
