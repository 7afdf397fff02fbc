//! The table of all routes under `/api/`.
//!
//! The router, the required permissions and the description of the API are made from
//! this table, so they always agree.

pub(crate) mod openapi;
mod parameters;

use axum::extract::DefaultBodyLimit;
use axum::handler::Handler;
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router, middleware};
use gateway_config::permissions::AdminOperation::{Create, Delete, Read, Run, Update};
use gateway_config::permissions::{AdminOperation, AdminResource};
use gateway_entities::apply::{ApplyOutcome, ApplyPlan, ApplyRequest};
use http::Method;

pub(crate) use self::parameters::Parameter;
use self::parameters::*;
use crate::auth::{MAX_BODY_BYTES, Requirement, authorise};
use crate::body_schema::{SchemaFn, schema_of};
use crate::entities::{self, EntityKind};
use crate::response::ApiErrorResponse;
use crate::{
    AdminContext, agent_sessions, apply, audit, choices, cluster, configuration, content, explain,
    form_choices, health, identity, limits, lockouts, mcp_health, opening_balance, people, plan,
    playground, prices, provider_health, reconciliation, reports, requests, shares, status, usage,
    watchlist,
};

/// One operation of the API.
pub(crate) struct ApiRoute {
    pub(crate) method: Method,
    /// The path below `/api`, in axum's syntax.
    pub(crate) path: String,
    pub(crate) requirement: Requirement,
    /// One sentence for the OpenAPI description.
    pub(crate) summary: &'static str,
    pub(crate) parameters: Vec<&'static Parameter>,
    /// The schema of the request body, if the route takes one.
    pub(crate) body: Option<SchemaFn>,
    /// Status and body of each response; `None` for an empty body.
    pub(crate) responses: Vec<(u16, Option<SchemaFn>)>,
    /// The content type of a successful response.
    pub(crate) response_type: &'static str,
    serve: MethodRouter<AdminContext>,
}

const REQUEST_FILTERS: [&Parameter; 19] = [
    &LIMIT,
    &AFTER,
    &REQUEST_ID,
    &SINCE,
    &TO,
    &OUTCOME,
    &ONLY_KEY,
    &ONLY_TEAM,
    &ONLY_USER,
    &ONLY_MODEL,
    &ONLY_CUSTOMER,
    &ONLY_PROVIDER,
    &ONLY_TAG,
    &ONLY_SITE,
    &ONLY_SESSION,
    &CAUSE,
    &MIN_DURATION,
    &MIN_ATTEMPTS,
    &REQUEST_ORDER,
];

/// The error statuses that every route may return.
const ALWAYS: [u16; 7] = [401, 403, 408, 413, 429, 500, 504];

/// Every route of the API.
pub(crate) fn table() -> Vec<ApiRoute> {
    let mut table = Vec::new();
    for kind in EntityKind::ALL {
        table.extend(entity_routes(kind));
    }
    table.extend(apply_routes());
    table.extend(key_routes());
    table.extend(people_routes());
    table.extend(limit_routes());
    table.extend(node_routes());
    table.extend(record_routes());
    table.extend(session_routes());
    table.extend(content_routes());
    table.extend(cluster_routes());
    table.extend(site_routes());
    table.extend(console_routes());
    table.extend(trial_routes());
    table
}

/// The five operations that every kind of entity has.
fn entity_routes(kind: EntityKind) -> impl IntoIterator<Item = ApiRoute> {
    let (all, one) = (format!("/{}", kind.path()), entities::path_of_one(kind));
    let resource = kind.resource();
    let shapes = entities::shapes(kind);
    let list = if kind == EntityKind::VirtualKey {
        ApiRoute::new(Method::GET, &all, entities::list_keys).with_errors(&[503])
    } else {
        ApiRoute::new(Method::GET, &all, entities::list)
    };
    [
        list.scoped(resource, Read)
            .with_summary("Lists entities by name, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER, &SEARCH])
            .with_parameters(if kind == EntityKind::VirtualKey {
                &[&KEYS_OF_TEAM, &KEY_SORT, &KEY_USAGE]
            } else {
                &[]
            })
            .with_response(200, shapes.page)
            .with_errors(&[400]),
        ApiRoute::new(Method::POST, &all, entities::create)
            .scoped(resource, Create)
            .with_summary(
                "Creates an entity. A secret that Tyr generates is only in this response.",
            )
            .with_parameters(&[&IF_NONE_MATCH])
            .with_body(shapes.written)
            .with_response(201, shapes.created)
            .with_errors(&[400, 409, 412, 503]),
        ApiRoute::new(Method::GET, &one, entities::show)
            .scoped(resource, Read)
            .with_summary("Returns an entity with the state of its limits.")
            .with_parameters(&[&IF_NONE_MATCH])
            .with_response(200, shapes.shown)
            .with_empty_response(304)
            .with_errors(&[400, 404]),
        ApiRoute::new(Method::PUT, &one, entities::replace)
            .scoped(resource, Update)
            .with_summary("Replaces an entity as a whole. Creating one also needs `create`.")
            .with_parameters(&[&IF_MATCH, &IF_NONE_MATCH])
            .with_body(shapes.written)
            .with_response(200, shapes.created)
            .with_response(201, shapes.created)
            .with_errors(&[400, 404, 409, 412, 503]),
        ApiRoute::new(Method::DELETE, &one, entities::delete)
            .scoped(resource, Delete)
            .with_summary("Deletes an entity.")
            .with_parameters(&[&IF_MATCH])
            .with_empty_response(204)
            .with_errors(&[400, 404, 409, 412, 503]),
    ]
    .map(|route| route.about(kind))
}

/// These routes require no permission, because their handlers check one for each entity.
fn apply_routes() -> impl IntoIterator<Item = ApiRoute> {
    [
        ApiRoute::new(Method::POST, "/applies/plan", apply::plan)
            .with_summary("Shows what an apply would change.")
            .with_max_body(plan::MAX_BODY_BYTES)
            .with_body(schema_of::<ApplyRequest>)
            .with_response(200, schema_of::<ApplyPlan>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::POST, "/applies", apply::apply)
            .with_summary("Replaces the entities of a source. Needs the permission of each write.")
            .with_max_body(plan::MAX_BODY_BYTES)
            .with_body(schema_of::<apply::ApplyBody>)
            .with_response(200, schema_of::<ApplyOutcome>)
            .with_errors(&[400, 409, 503]),
        ApiRoute::new(Method::GET, "/applies", apply::history)
            .with_summary("The caller's applies and rollbacks, or all with `audit:read`.")
            .with_response(200, schema_of::<apply::ApplyHistory>),
        ApiRoute::new(Method::GET, "/applies/{id}", apply::details)
            .with_summary("One apply or rollback, with its changes.")
            .with_response(200, schema_of::<apply::ApplyDetails>)
            .with_errors(&[400, 404]),
        ApiRoute::new(Method::GET, "/applies/{id}/rollback", apply::plan_rollback)
            .with_summary("Shows what a rollback would and would not undo.")
            .with_response(200, schema_of::<ApplyPlan>)
            .with_errors(&[400, 404, 409, 503]),
        ApiRoute::new(Method::POST, "/applies/{id}/rollback", apply::rollback)
            .with_summary("Undoes an apply. Needs the permission of each write.")
            .with_body(schema_of::<apply::RollbackBody>)
            .with_response(200, schema_of::<ApplyOutcome>)
            .with_errors(&[400, 404, 409, 503]),
        ApiRoute::new(Method::GET, "/rollouts/{revision}", cluster::rollout)
            .with_summary("The nodes and sites that run or reject a revision.")
            .with_response(200, schema_of::<cluster::Rollout>)
            .with_errors(&[404]),
        ApiRoute::new(Method::GET, "/export", apply::export)
            .with_summary("The stored entities that the caller may read, without secrets.")
            .with_parameters(&[&SOURCE])
            .with_response(200, schema_of::<apply::Export>)
            .with_errors(&[400]),
    ]
}

fn site_routes() -> impl IntoIterator<Item = ApiRoute> {
    let created = entities::shapes(EntityKind::Site).created;
    [
        ApiRoute::new(Method::GET, "/cluster/sites", cluster::sites)
            .needs(AdminResource::Cluster, Read)
            .with_summary("Lists the edge sites with the health of their installations.")
            .with_response(200, schema_of::<Vec<cluster::SiteResponse>>),
        ApiRoute::new(Method::GET, "/cluster/sites/{name}", cluster::site_details)
            .needs(AdminResource::Cluster, Read)
            .with_summary("Returns the installations of an edge site, and their leases.")
            .with_response(200, schema_of::<cluster::SiteDetailsResponse>)
            .with_errors(&[400, 404]),
        ApiRoute::new(Method::POST, "/sites/{name}/rotate", entities::rotate_site)
            .needs(AdminResource::Sites, Update)
            .with_summary("Gives a site a new token; the old one stays valid for the grace period.")
            .with_parameters(&[&IF_MATCH])
            .with_body(schema_of::<entities::RotateSiteRequest>)
            .with_response(200, created)
            .with_errors(&[400, 404, 409, 412, 503]),
        ApiRoute::new(
            Method::POST,
            "/sites/{name}/finish-rotation",
            entities::finish_site_rotation,
        )
        .needs(AdminResource::Sites, Update)
        .with_summary("Invalidates a site's former tokens at once.")
        .with_parameters(&[&IF_MATCH])
        .with_response(200, created)
        .with_errors(&[400, 404, 409, 412, 503]),
    ]
}

fn key_routes() -> impl IntoIterator<Item = ApiRoute> {
    let keys = AdminResource::VirtualKeys;
    let created = entities::shapes(EntityKind::VirtualKey).created;
    [
        ApiRoute::new(
            Method::POST,
            "/virtual-keys/{name}/rotate",
            entities::rotate,
        )
        .scoped(keys, Update)
        .with_summary("Gives a key a new value; the old one stays valid for the grace period.")
        .with_parameters(&[&IF_MATCH])
        .with_body(schema_of::<entities::RotateKeyRequest>)
        .with_response(200, created)
        .with_errors(&[400, 404, 409, 412, 503]),
        ApiRoute::new(
            Method::POST,
            "/virtual-keys/{name}/revoke",
            entities::revoke,
        )
        .scoped(keys, Update)
        .with_summary("Revokes a key, even one from the configuration file.")
        .with_response(200, schema_of::<entities::RevokeKeyResponse>)
        .with_errors(&[400, 404, 503]),
    ]
}

fn people_routes() -> impl IntoIterator<Item = ApiRoute> {
    let tokens = AdminResource::AdminTokens;
    let (all, one) = ("/lockouts", "/lockouts/{*owner}");
    [
        ApiRoute::new(Method::GET, "/people", people::list)
            .scoped(AdminResource::VirtualKeys, Read)
            .with_summary("Team members who have signed in, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER, &SEARCH, &PEOPLE_OF_TEAM])
            .with_response(200, schema_of::<people::PeoplePage>)
            .with_errors(&[400]),
        ApiRoute::new(Method::GET, "/people/{name}", people::show)
            .scoped(AdminResource::VirtualKeys, Read)
            .with_summary("A person with their team, machines, limits and spend.")
            .with_response(200, schema_of::<people::PersonView>)
            .with_errors(&[400, 404]),
        ApiRoute::new(Method::GET, all, lockouts::list)
            .needs(tokens, Read)
            .with_summary("The locked-out accounts, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER])
            .with_response(200, schema_of::<lockouts::LockoutPage>)
            .with_errors(&[400]),
        ApiRoute::new(Method::POST, all, lockouts::create)
            .needs(tokens, Delete)
            .with_summary("Ends all access of a person. Also needs `virtual-keys:update`.")
            .with_body(schema_of::<lockouts::LockoutRequest>)
            .with_response(200, schema_of::<lockouts::LockoutResponse>)
            .with_errors(&[400, 404, 409, 503]),
        ApiRoute::new(Method::DELETE, one, lockouts::delete)
            .needs(tokens, Create)
            .with_summary("Lets a person sign in again; their credentials stay revoked.")
            .with_empty_response(204)
            .with_errors(&[400, 404, 409, 503]),
    ]
}

fn limit_routes() -> impl IntoIterator<Item = ApiRoute> {
    let limits = AdminResource::Limits;
    [
        ApiRoute::new(Method::GET, "/limits", limits::list)
            .scoped(limits, Read)
            .with_summary("The state of each limit, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER, &SEARCH, &LIMITS_OF_TEAM])
            .with_response(200, schema_of::<limits::LimitPage>)
            .with_errors(&[400]),
        ApiRoute::new(Method::GET, "/limits/shares", shares::list)
            .scoped(limits, Read)
            .with_summary("Demand, share and use of each fair limit, by team or key.")
            .with_parameters(&[&LIMIT, &AFTER, &SEARCH, &LIMITS_OF_TEAM])
            .with_response(200, schema_of::<shares::SharePage>)
            .with_errors(&[400]),
        ApiRoute::new(Method::GET, "/limits/watchlist", watchlist::show)
            .scoped(limits, Read)
            .with_summary("The limits that are half used or run out early, the fullest first.")
            .with_parameters(&[&LIMIT])
            .with_response(200, schema_of::<watchlist::Watchlist>)
            .with_errors(&[400]),
        ApiRoute::new(Method::POST, "/limits/reset", limits::reset)
            .needs(limits, Run)
            .with_summary("Sets the count of a limit to zero.")
            .with_body(schema_of::<limits::ResetLimitRequest>)
            .with_response(200, schema_of::<limits::ResetLimitResponse>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(
            Method::POST,
            "/limits/opening-balance",
            opening_balance::set,
        )
        .needs(limits, Run)
        .with_summary("Adds unrecorded spend to a budget, such as spend at a previous gateway.")
        .with_body(schema_of::<opening_balance::OpeningBalanceRequest>)
        .with_response(200, schema_of::<opening_balance::OpeningBalanceResponse>)
        .with_errors(&[400, 404, 409, 503]),
    ]
}

fn node_routes() -> impl IntoIterator<Item = ApiRoute> {
    use AdminResource::{Config, Drain, Explain, McpServers, Providers, Reload};
    [
        ApiRoute::new(Method::GET, "/config", configuration::show)
            .needs(Config, Read)
            .with_summary("The configuration in use, secrets masked.")
            .with_parameters(&[&IF_NONE_MATCH])
            .with_response(200, schema_of::<configuration::ConfigurationResponse>)
            .with_empty_response(304),
        ApiRoute::new(Method::GET, "/catalogue", prices::show)
            .needs(Config, Read)
            .with_summary("The state of the price list.")
            .with_response(200, schema_of::<prices::PriceListResponse>),
        ApiRoute::new(Method::GET, "/health/providers", provider_health::show)
            .needs(Providers, Read)
            .with_summary("Which providers and credentials this node avoids, and why.")
            .with_response(200, schema_of::<provider_health::ProvidersHealthResponse>),
        ApiRoute::new(Method::GET, "/health/mcp-servers", mcp_health::show)
            .needs(McpServers, Read)
            .with_summary("Which MCP servers this node is connected to, and what they offer.")
            .with_response(200, schema_of::<mcp_health::McpServersHealthResponse>),
        ApiRoute::new(Method::GET, "/openapi.json", openapi::show)
            .needs(Config, Read)
            .with_summary("The OpenAPI description.")
            .with_response(200, schema_of::<serde_json::Map<String, serde_json::Value>>),
        ApiRoute::new(Method::POST, "/reload", configuration::reload)
            .needs(Reload, Run)
            .with_summary("Reloads the configuration; an invalid one changes nothing.")
            .with_response(200, schema_of::<configuration::ReloadResponse>)
            .with_response(400, schema_of::<configuration::ReloadErrorResponse>),
        ApiRoute::new(Method::POST, "/drain", health::drain)
            .needs(Drain, Run)
            .with_summary("Makes `/readyz` fail, so load balancers stop sending traffic.")
            .with_response(200, schema_of::<health::DrainResponse>),
        ApiRoute::new(Method::POST, "/explain", explain::run)
            .scoped(Explain, Run)
            .with_summary("Explains what would happen to a request; nothing is sent or counted.")
            .with_body(schema_of::<gateway_proxy::explanation::ExplainRequest>)
            .with_response(
                200,
                schema_of::<gateway_proxy::explanation::ExplainResponse>,
            )
            .with_errors(&[400]),
    ]
}

fn cluster_routes() -> impl IntoIterator<Item = ApiRoute> {
    let resource = AdminResource::Cluster;
    [
        ApiRoute::new(Method::GET, "/cluster", cluster::show)
            .needs(resource, Read)
            .with_summary("The nodes of the cluster and its limits, as this node sees them.")
            .with_response(200, schema_of::<cluster::ClusterResponse>),
        ApiRoute::new(Method::GET, "/cluster/audit", reconciliation::show)
            .needs(resource, Read)
            .with_summary(
                "Compares usage records, totals and counts, and explains each difference.",
            )
            .with_parameters(&[&AT, &LIMIT_ID, &LIMITS_OF_KEY, &LIMITS_OF_TEAM])
            .with_response(200, schema_of::<reconciliation::AuditResponse>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::POST, "/cluster/diagnose", cluster::diagnose)
            .needs(resource, Run)
            .with_summary(
                "Tests the connections to every node; streams a line of JSON per finding.",
            )
            .with_response(200, schema_of::<cluster::DiagnosisLine>)
            .with_response_type("application/x-ndjson")
            .with_errors(&[409]),
        ApiRoute::new(
            Method::POST,
            "/cluster/nodes/{name}/forget",
            cluster::forget,
        )
        .needs(resource, Run)
        .with_summary(
            "Releases a failed node's stranded leases, and stops waiting for its usage records.",
        )
        .with_response(200, schema_of::<cluster::ForgetResponse>)
        .with_errors(&[503]),
    ]
}

fn record_routes() -> impl IntoIterator<Item = ApiRoute> {
    use AdminResource::{Audit, Usage};
    [
        ApiRoute::new(Method::GET, "/usage", requests::list_admitted)
            .scoped(Usage, Read)
            .with_summary("Usage records, newest first, a page at a time.")
            .with_parameters(&REQUEST_FILTERS)
            .with_response(200, schema_of::<usage::UsagePageSchema>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/requests", requests::list)
            .scoped(Usage, Read)
            .with_summary("Usage records and a sample of the refused requests, newest first.")
            .with_parameters(&REQUEST_FILTERS)
            .with_response(200, schema_of::<usage::UsagePageSchema>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/latency", crate::latency::show)
            .needs(Usage, Read)
            .with_summary("Latency percentiles by period, and attempts by model.")
            .with_parameters(&[&EVERY, &FROM, &TO, &TIMEZONE])
            .with_response(200, schema_of::<crate::latency::LatencyReport>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/export", crate::export::status)
            .needs(Usage, Read)
            .with_summary("The export's delay, its closed days, and who holds a day open.")
            .with_response(200, schema_of::<gateway_export::ExportStatus>)
            .with_errors(&[404, 503]),
        ApiRoute::new(Method::GET, "/usage/export/verify", crate::export::verify)
            .needs(Usage, Read)
            .with_summary("Counts a closed day's records in the export's files, a page at a time.")
            .with_parameters(&[&DAY, &AFTER])
            .with_response(200, schema_of::<gateway_export::Verification>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::GET, "/usage/models", crate::daily_usage::models)
            .needs(Usage, Read)
            .with_summary("The usage and cost of one day, by provider and model.")
            .with_parameters(&[&DAY])
            .with_response(200, schema_of::<crate::DayResponse>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/summary", reports::show)
            .scoped(Usage, Read)
            .with_summary("Usage and cost by period and group.")
            .with_parameters(&[
                &GROUP_BY,
                &EVERY,
                &FROM,
                &TO,
                &TIMEZONE,
                &UTC_FALLBACK,
                &ROWS,
                &FORMAT,
                &ONLY_KEY,
                &ONLY_TEAM,
                &ONLY_CUSTOMER,
                &ONLY_USER,
                &ONLY_MODEL,
                &ONLY_PROVIDER,
                &ONLY_PERSON,
                &ONLY_REQUESTED_MODEL,
                &ONLY_TAG,
                &ONLY_SITE,
                &ONLY_SESSION,
            ])
            .with_response(200, schema_of::<crate::usage_report::Report>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/{request_id}", usage::show)
            .scoped(Usage, Read)
            .with_summary("The usage record of one request.")
            .with_response(200, schema_of::<cluster_store::UsageRecord>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::GET, "/audit", audit::list)
            .needs(Audit, Read)
            .with_summary("The audit log, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER, &ORDER, &BEFORE])
            .with_parameters(&[&ACTOR, &ACTION, &KIND, &SEARCH, &SINCE, &TO, &TIMEZONE])
            .with_response(200, schema_of::<audit::AuditPage>)
            .with_errors(&[400, 503]),
    ]
}

fn session_routes() -> impl IntoIterator<Item = ApiRoute> {
    [
        ApiRoute::new(Method::GET, "/sessions", agent_sessions::list)
            .scoped(AdminResource::Usage, Read)
            .with_summary("The sessions of agents with the highest cost, and their cache misses.")
            .with_parameters(&[
                &LIMIT,
                &FROM,
                &TO,
                &TIMEZONE,
                &ONLY_KEY,
                &ONLY_TEAM,
                &ONLY_CUSTOMER,
            ])
            .with_parameters(&[
                &ONLY_PERSON,
                &ONLY_USER,
                &ONLY_MODEL,
                &ONLY_SITE,
                &ONLY_SESSION,
            ])
            .with_response(200, schema_of::<agent_sessions::SessionList>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/sessions/{id}", agent_sessions::show)
            .scoped(AdminResource::Usage, Read)
            .with_summary(
                "One session, and a page of its requests with their cache misses, oldest first.",
            )
            .with_parameters(&[&LIMIT, &AFTER, &KEY_OF_SESSION])
            .with_response(200, schema_of::<agent_sessions::SessionDetails>)
            .with_errors(&[400, 404, 409, 503]),
    ]
}

fn content_routes() -> impl IntoIterator<Item = ApiRoute> {
    [
        ApiRoute::new(Method::GET, "/requests/{request_id}/content", content::show)
            .scoped(AdminResource::Content, Read)
            .with_summary("The stored messages of a request. Each read is audited.")
            .with_response(200, schema_of::<gateway_proxy::content_log::LoggedContent>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::POST, "/content/erase", content::erase)
            .needs(AdminResource::Content, Delete)
            .with_summary("Erases the content and name of an end user, or the content of a key.")
            .with_body(schema_of::<content::EraseRequest>)
            .with_response(200, schema_of::<content::EraseResponse>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::POST, "/cache/purge", content::purge)
            .needs(AdminResource::Cache, Run)
            .with_summary("Drops cached responses on all nodes.")
            .with_body(schema_of::<content::PurgeRequest>)
            .with_response(200, schema_of::<content::PurgeResponse>)
            .with_errors(&[400, 404, 503]),
    ]
}

/// The routes behind the console's menus and forms. Each shows only what the caller may see.
fn console_routes() -> impl IntoIterator<Item = ApiRoute> {
    [
        ApiRoute::new(Method::GET, "/me", identity::show)
            .with_summary("The caller and its permissions.")
            .with_response(200, schema_of::<identity::Identity>),
        ApiRoute::new(Method::GET, "/status", status::show)
            .with_summary("The current problems that the caller may see.")
            .with_response(200, schema_of::<status::Status>),
        ApiRoute::new(Method::GET, "/key-choices", choices::for_keys)
            .scoped(AdminResource::VirtualKeys, Read)
            .with_summary(
                "The teams, customers, providers and models that the caller's keys can have.",
            )
            .with_parameters(&[&MODELS_OF_KEY, &PROVIDERS_OF_TEAM])
            .with_response(200, schema_of::<choices::KeyChoices>)
            .with_errors(&[400, 404]),
        ApiRoute::new(Method::GET, "/form-choices", form_choices::show)
            .with_summary("The entity names that the caller may use in forms.")
            .with_response(200, schema_of::<form_choices::FormChoices>),
        ApiRoute::new(Method::GET, "/served-models", choices::served_models)
            .needs(AdminResource::Models, Read)
            .with_summary(
                "All models with their prices, including those that only a provider lists.",
            )
            .with_response(200, schema_of::<Vec<choices::ServedModel>>),
    ]
}

/// The routes for tests and previews, none of which changes the configuration.
fn trial_routes() -> impl IntoIterator<Item = ApiRoute> {
    [
        ApiRoute::new(Method::GET, "/providers/{name}/test", provider_health::test)
            .needs(AdminResource::Providers, Read)
            .with_summary("Tests a provider's endpoints and credentials by listing its models.")
            .with_response(
                200,
                schema_of::<Vec<gateway_proxy::connection_test::ConnectionTest>>,
            )
            .with_errors(&[400, 404]),
        // The test costs money, but a caller who may create keys for any provider can already spend it.
        ApiRoute::new(Method::POST, "/model-tests", crate::model_test::run)
            .needs(AdminResource::VirtualKeys, Create)
            .with_summary(
                "Tests every choice of a model with real requests, which the provider bills.",
            )
            .with_body(schema_of::<crate::model_test::ModelTestRequest>)
            .with_response(200, schema_of::<crate::model_test::ModelTestEvent>)
            .with_response_type("application/x-ndjson")
            .with_errors(&[400, 422, 503]),
        ApiRoute::new(Method::POST, "/virtual-keys/{name}/chat", playground::chat)
            .scoped(AdminResource::VirtualKeys, Update)
            .with_summary(
                "Sends a chat request as this key, and streams the response. The key pays.",
            )
            .with_body(schema_of::<playground::ChatRequest>)
            .with_response(200, schema_of::<String>)
            .with_response_type("text/event-stream")
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::POST, "/plan", plan::run)
            .needs(AdminResource::Config, Run)
            .with_summary(
                "Previews new configuration files; streams JSON lines. Also needs `config:read`.",
            )
            .with_max_body(plan::MAX_BODY_BYTES)
            .with_body(schema_of::<plan::PlanRequest>)
            .with_response(200, schema_of::<plan::PlanLine>)
            .with_response_type("application/x-ndjson")
            .with_errors(&[400, 409]),
    ]
}

/// Builds the router for all routes of `table`, each behind its permission check.
pub(crate) fn router(shared: &AdminContext) -> Router<AdminContext> {
    table().into_iter().fold(Router::new(), |router, route| {
        let check = middleware::from_fn_with_state((shared.clone(), route.requirement), authorise);
        router.route(&route.path, route.serve.route_layer(check))
    })
    // `authorise` applies each route's own limit on the body size.
    .layer(DefaultBodyLimit::disable())
}

impl ApiRoute {
    fn new<H, T>(method: Method, path: &str, handler: H) -> Self
    where
        H: Handler<T, AdminContext>,
        T: 'static,
    {
        let filter = MethodFilter::try_from(method.clone())
            .expect("the table holds methods that axum knows");
        ApiRoute {
            method,
            path: path.to_owned(),
            requirement: Requirement {
                permission: None,
                is_scoped: false,
                max_body: MAX_BODY_BYTES,
            },
            summary: "",
            parameters: Vec::new(),
            body: None,
            response_type: "application/json",
            responses: Vec::new(),
            serve: on(filter, handler),
        }
        .with_errors(&ALWAYS)
    }

    fn needs(mut self, resource: AdminResource, operation: AdminOperation) -> Self {
        self.requirement.permission = Some((resource, operation));
        self
    }

    /// Requires a permission that may be limited to teams. The handler must apply the `AccessScope`.
    fn scoped(mut self, resource: AdminResource, operation: AdminOperation) -> Self {
        self.requirement.is_scoped = true;
        self.needs(resource, operation)
    }

    fn with_max_body(mut self, bytes: usize) -> Self {
        self.requirement.max_body = bytes;
        self
    }

    fn with_response_type(mut self, response_type: &'static str) -> Self {
        self.response_type = response_type;
        self
    }

    fn with_summary(mut self, summary: &'static str) -> Self {
        self.summary = summary;
        self
    }

    fn with_parameters(mut self, parameters: &[&'static Parameter]) -> Self {
        self.parameters.extend(parameters);
        self
    }

    fn with_body(mut self, body: SchemaFn) -> Self {
        self.body = Some(body);
        self
    }

    fn with_response(mut self, status: u16, body: SchemaFn) -> Self {
        self.responses.push((status, Some(body)));
        self
    }

    fn with_empty_response(mut self, status: u16) -> Self {
        self.responses.push((status, None));
        self
    }

    fn with_errors(mut self, statuses: &[u16]) -> Self {
        let refusals = statuses
            .iter()
            .map(|status| (*status, Some(schema_of::<ApiErrorResponse> as SchemaFn)));
        self.responses.extend(refusals);
        self
    }

    /// Passes the kind of entity to the handler.
    fn about(mut self, kind: EntityKind) -> Self {
        self.serve = self.serve.layer(Extension(kind));
        self
    }
}
