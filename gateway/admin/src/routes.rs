//! The table of all routes under `/api/`.
//!
//! The router, the required permissions and the description of the API are made from
//! this table, so they always agree.

use axum::extract::Request;
use axum::handler::Handler;
use axum::middleware::{self, Next};
use axum::routing::{MethodFilter, MethodRouter, on};
use axum::{Extension, Router};
use gateway_config::permissions::{AdminOperation, AdminResource};
use http::Method;
use schemars::{JsonSchema, Schema, SchemaGenerator};

use crate::auth::authorise;
use crate::entities::{self, EntityKind};
use crate::response::ApiErrorResponse;
use crate::{
    AdminContext, audit, cluster, configuration, explain, health, limits, lockouts, mcp_health,
    openapi, prices, provider_health, reconciliation, reports, usage,
};

/// Makes the schema of a body.
pub(crate) type SchemaFn = fn(&mut SchemaGenerator) -> Schema;

/// The schema of a type.
pub(crate) fn schema_of<T: JsonSchema>(generator: &mut SchemaGenerator) -> Schema {
    generator.subschema_for::<T>()
}

/// One operation of the API.
pub(crate) struct ApiRoute {
    pub(crate) method: Method,
    /// Below `/api`, as axum matches it.
    pub(crate) path: String,
    /// The right that a call needs.
    pub(crate) need: (AdminResource, AdminOperation),
    /// One sentence.
    pub(crate) summary: &'static str,
    pub(crate) parameters: Vec<&'static Parameter>,
    /// The required body.
    pub(crate) body: Option<SchemaFn>,
    /// Status and body of each response; `None` for an empty body.
    pub(crate) responses: Vec<(u16, Option<SchemaFn>)>,
    /// The content type of a successful response.
    pub(crate) response_type: &'static str,
    serve: MethodRouter<AdminContext>,
}

/// A parameter of a query, or a header.
#[derive(Debug)]
pub(crate) struct Parameter {
    /// `query` or `header`.
    pub(crate) place: &'static str,
    pub(crate) name: &'static str,
    /// The JSON Schema type of the value.
    pub(crate) kind: &'static str,
    pub(crate) description: &'static str,
}

const LIMIT: Parameter = Parameter {
    place: "query",
    name: "limit",
    kind: "integer",
    description: "The maximum number of entries, 1 to 1000; default: 100.",
};
const AFTER: Parameter = Parameter {
    place: "query",
    name: "after",
    kind: "string",
    description: "Only entries after this one: the `next` of the previous page.",
};
const KEY: Parameter = Parameter {
    place: "query",
    name: "key",
    kind: "string",
    description: "Only records of this virtual key.",
};
const AT: Parameter = Parameter {
    place: "query",
    name: "at",
    kind: "string",
    description: "A time (RFC 3339) or a day in the periods to compare; default: now.",
};
const LIMIT_ID: Parameter = Parameter {
    place: "query",
    name: "limit_id",
    kind: "string",
    description: "Only the limit with this `id`.",
};
const LIMITS_OF_KEY: Parameter = Parameter {
    place: "query",
    name: "key",
    kind: "string",
    description: "Only the limits of this virtual key.",
};
const LIMITS_OF_TEAM: Parameter = Parameter {
    place: "query",
    name: "team",
    kind: "string",
    description: "Only the limits of this team.",
};
const DAY: Parameter = Parameter {
    place: "query",
    name: "day",
    kind: "string",
    description: "The UTC day, such as `2026-11-30`; default: today.",
};
const GROUP_BY: Parameter = Parameter {
    place: "query",
    name: "group_by",
    kind: "string",
    description: "Some of key, team, customer, user, model, provider and tag:NAME, with commas.",
};
const EVERY: Parameter = Parameter {
    place: "query",
    name: "every",
    kind: "string",
    description: "The length of the periods: 1d, 1w, 1M, 1Q, 1Y, or a multiple of 5m. Default: one period.",
};
const FROM: Parameter = Parameter {
    place: "query",
    name: "from",
    kind: "string",
    description: "A day or a time; default: 30 days before `to`.",
};
const TO: Parameter = Parameter {
    place: "query",
    name: "to",
    kind: "string",
    description: "A day or a time, exclusive; default: now.",
};

const TIMEZONE: Parameter = Parameter {
    place: "query",
    name: "timezone",
    kind: "string",
    description: "The IANA time zone of days and periods; default: UTC.",
};
const FORMAT: Parameter = Parameter {
    place: "query",
    name: "format",
    kind: "string",
    description: "`json` (default) or `csv`.",
};
const ONLY_KEY: Parameter = Parameter {
    place: "query",
    name: "key",
    kind: "string",
    description: "Only requests of this virtual key.",
};
const ONLY_TEAM: Parameter = Parameter {
    place: "query",
    name: "team",
    kind: "string",
    description: "Only requests of this team.",
};
const ONLY_CUSTOMER: Parameter = Parameter {
    place: "query",
    name: "customer",
    kind: "string",
    description: "Only requests of this customer.",
};
const ONLY_USER: Parameter = Parameter {
    place: "query",
    name: "user",
    kind: "string",
    description: "Only requests of this user.",
};
const ONLY_MODEL: Parameter = Parameter {
    place: "query",
    name: "model",
    kind: "string",
    description: "Only requests to this model.",
};
const ONLY_PROVIDER: Parameter = Parameter {
    place: "query",
    name: "provider",
    kind: "string",
    description: "Only requests to this provider.",
};
const ONLY_TAG: Parameter = Parameter {
    place: "query",
    name: "tag",
    kind: "string",
    description: "Only requests with this tag: `name=value`.",
};
const ROWS: Parameter = Parameter {
    place: "query",
    name: "limit",
    kind: "integer",
    description: "The maximum number of rows, 1 to 10000 (default).",
};
const IF_MATCH: Parameter = Parameter {
    place: "header",
    name: "If-Match",
    kind: "string",
    description: "The `ETag` that the entity must have; `*`: it must exist.",
};
const IF_NONE_MATCH: Parameter = Parameter {
    place: "header",
    name: "If-None-Match",
    kind: "string",
    description: "On a read: the `ETag` that the caller has. On a write, `*`: it must not exist.",
};

/// Errors that any call may return.
const ALWAYS: [u16; 7] = [401, 403, 408, 413, 429, 500, 504];

/// Every route of the API.
pub(crate) fn table() -> Vec<ApiRoute> {
    let mut table = Vec::new();
    for kind in EntityKind::ALL {
        table.extend(entity_routes(kind));
    }
    table.extend(key_routes());
    table.extend(lockout_routes());
    table.extend(limit_routes());
    table.extend(node_routes());
    table.extend(record_routes());
    table.extend(cluster_routes());
    table
}

/// The five operations that every kind of entity has.
fn entity_routes(kind: EntityKind) -> [ApiRoute; 5] {
    let (all, one) = (format!("/{}", kind.path()), entities::path_of_one(kind));
    let resource = kind.resource();
    let shapes = entities::shapes(kind);
    [
        ApiRoute::new(
            Method::GET,
            &all,
            resource,
            AdminOperation::Read,
            entities::list,
        )
        .with_summary("Lists entities by name, a page at a time.")
        .with_parameters(&[&LIMIT, &AFTER])
        .with_response(200, shapes.page)
        .with_errors(&[400]),
        ApiRoute::new(
            Method::POST,
            &all,
            resource,
            AdminOperation::Create,
            entities::create,
        )
        .with_summary("Creates an entity. A secret that Tyr generates is only in this response.")
        .with_parameters(&[&IF_NONE_MATCH])
        .with_body(shapes.written)
        .with_response(201, shapes.created)
        .with_errors(&[400, 409, 412, 503]),
        ApiRoute::new(
            Method::GET,
            &one,
            resource,
            AdminOperation::Read,
            entities::show,
        )
        .with_summary("Returns an entity with the state of its limits.")
        .with_parameters(&[&IF_NONE_MATCH])
        .with_response(200, shapes.shown)
        .with_empty_response(304)
        .with_errors(&[400, 404]),
        ApiRoute::new(
            Method::PUT,
            &one,
            resource,
            AdminOperation::Update,
            entities::replace,
        )
        .with_summary("Replaces an entity as a whole, or creates it.")
        .with_parameters(&[&IF_MATCH, &IF_NONE_MATCH])
        .with_body(shapes.written)
        .with_response(200, shapes.created)
        .with_response(201, shapes.created)
        .with_errors(&[400, 404, 409, 412, 503]),
        ApiRoute::new(
            Method::DELETE,
            &one,
            resource,
            AdminOperation::Delete,
            entities::delete,
        )
        .with_summary("Deletes an entity.")
        .with_parameters(&[&IF_MATCH])
        .with_empty_response(204)
        .with_errors(&[400, 404, 409, 412, 503]),
    ]
    .map(|route| route.about(kind))
}

fn key_routes() -> [ApiRoute; 2] {
    let keys = AdminResource::VirtualKeys;
    let created = entities::shapes(EntityKind::VirtualKey).created;
    [
        ApiRoute::new(
            Method::POST,
            "/virtual-keys/{name}/rotate",
            keys,
            AdminOperation::Update,
            entities::rotate,
        )
        .with_summary("Gives a key a new value; the old one stays valid for the grace period.")
        .with_parameters(&[&IF_MATCH])
        .with_body(schema_of::<entities::RotateKeyRequest>)
        .with_response(200, created)
        .with_errors(&[400, 404, 409, 412, 503]),
        ApiRoute::new(
            Method::POST,
            "/virtual-keys/{name}/revoke",
            keys,
            AdminOperation::Update,
            entities::revoke,
        )
        .with_summary("Revokes a key, also one of the configuration file.")
        .with_response(200, schema_of::<entities::RevokeKeyResponse>)
        .with_errors(&[400, 404, 503]),
    ]
}

fn lockout_routes() -> [ApiRoute; 3] {
    use AdminOperation::{Create, Delete, Read};
    let tokens = AdminResource::AdminTokens;
    let (all, one) = ("/lockouts", "/lockouts/{*owner}");
    [
        ApiRoute::new(Method::GET, all, tokens, Read, lockouts::list)
            .with_summary("Who is locked out, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER])
            .with_response(200, schema_of::<lockouts::LockoutPage>)
            .with_errors(&[400]),
        ApiRoute::new(Method::POST, all, tokens, Delete, lockouts::create)
            .with_summary("Ends all access of a person. Also needs `virtual-keys:update`.")
            .with_body(schema_of::<lockouts::LockoutRequest>)
            .with_response(200, schema_of::<lockouts::LockoutResponse>)
            .with_errors(&[400, 404, 409, 503]),
        ApiRoute::new(Method::DELETE, one, tokens, Create, lockouts::delete)
            .with_summary("Lets a person sign in again; their credentials stay revoked.")
            .with_empty_response(204)
            .with_errors(&[400, 404, 409, 503]),
    ]
}

fn limit_routes() -> [ApiRoute; 2] {
    let limits = AdminResource::Limits;
    [
        ApiRoute::new(
            Method::GET,
            "/limits",
            limits,
            AdminOperation::Read,
            limits::list,
        )
        .with_summary("The state of each limit, a page at a time.")
        .with_parameters(&[&LIMIT, &AFTER])
        .with_response(200, schema_of::<limits::LimitPage>)
        .with_errors(&[400]),
        ApiRoute::new(
            Method::POST,
            "/limits/reset",
            limits,
            AdminOperation::Run,
            limits::reset,
        )
        .with_summary("Sets the count of a limit to zero.")
        .with_body(schema_of::<limits::ResetLimitRequest>)
        .with_response(200, schema_of::<limits::ResetLimitResponse>)
        .with_errors(&[400, 404, 503]),
    ]
}

fn node_routes() -> [ApiRoute; 8] {
    use AdminResource::{Config, Drain, Explain, McpServers, Providers, Reload};
    let read = AdminOperation::Read;
    let run = AdminOperation::Run;
    [
        ApiRoute::new(Method::GET, "/config", Config, read, configuration::show)
            .with_summary("The configuration in use, secrets masked.")
            .with_parameters(&[&IF_NONE_MATCH])
            .with_response(200, schema_of::<configuration::ConfigurationResponse>)
            .with_empty_response(304),
        ApiRoute::new(Method::GET, "/catalogue", Config, read, prices::show)
            .with_summary("The state of the price list.")
            .with_response(200, schema_of::<prices::PriceListResponse>),
        ApiRoute::new(
            Method::GET,
            "/health/providers",
            Providers,
            read,
            provider_health::show,
        )
        .with_summary("Which providers and credentials this node avoids, and why.")
        .with_response(200, schema_of::<provider_health::ProvidersHealthResponse>),
        ApiRoute::new(
            Method::GET,
            "/health/mcp-servers",
            McpServers,
            read,
            mcp_health::show,
        )
        .with_summary("Which MCP servers this node is connected to, and what they offer.")
        .with_response(200, schema_of::<mcp_health::McpServersHealthResponse>),
        ApiRoute::new(Method::GET, "/openapi.json", Config, read, openapi::show)
            .with_summary("This description.")
            .with_response(200, schema_of::<serde_json::Map<String, serde_json::Value>>),
        ApiRoute::new(Method::POST, "/reload", Reload, run, configuration::reload)
            .with_summary("Reloads the configuration; an invalid one changes nothing.")
            .with_response(200, schema_of::<configuration::ReloadResponse>)
            .with_response(400, schema_of::<configuration::ReloadErrorResponse>),
        ApiRoute::new(Method::POST, "/drain", Drain, run, health::drain)
            .with_summary("Makes `/readyz` fail from now on.")
            .with_response(200, schema_of::<health::DrainResponse>),
        ApiRoute::new(Method::POST, "/explain", Explain, run, explain::run)
            .with_summary("Explains what would happen to a request; nothing is sent or counted.")
            .with_body(schema_of::<gateway_proxy::explanation::ExplainRequest>)
            .with_response(
                200,
                schema_of::<gateway_proxy::explanation::ExplainResponse>,
            )
            .with_errors(&[400]),
    ]
}

fn cluster_routes() -> [ApiRoute; 4] {
    let resource = AdminResource::Cluster;
    [
        ApiRoute::new(
            Method::GET,
            "/cluster",
            resource,
            AdminOperation::Read,
            cluster::show,
        )
        .with_summary("The nodes of the cluster and its limits, as this node sees them.")
        .with_response(200, schema_of::<cluster::ClusterResponse>),
        ApiRoute::new(
            Method::GET,
            "/cluster/audit",
            resource,
            AdminOperation::Read,
            reconciliation::show,
        )
        .with_summary("Compares usage records, totals and counts, and explains each difference.")
        .with_parameters(&[&AT, &LIMIT_ID, &LIMITS_OF_KEY, &LIMITS_OF_TEAM])
        .with_response(200, schema_of::<reconciliation::AuditResponse>)
        .with_errors(&[400, 404, 503]),
        ApiRoute::new(
            Method::POST,
            "/cluster/diagnose",
            resource,
            AdminOperation::Run,
            cluster::diagnose,
        )
        .with_summary("Tests the connections to every node; streams a line of JSON per finding.")
        .with_response(200, schema_of::<cluster::DiagnosisLine>)
        .with_response_type("application/x-ndjson")
        .with_errors(&[409]),
        ApiRoute::new(
            Method::POST,
            "/cluster/nodes/{name}/forget",
            resource,
            AdminOperation::Run,
            cluster::forget,
        )
        .with_summary("Returns the stranded leases of a failed node to their strict limits.")
        .with_response(200, schema_of::<cluster::ForgetResponse>)
        .with_errors(&[503]),
    ]
}

fn record_routes() -> [ApiRoute; 5] {
    use AdminResource::{Audit, Usage};
    let read = AdminOperation::Read;
    [
        ApiRoute::new(Method::GET, "/usage", Usage, read, usage::list)
            .with_summary("Usage records, newest first, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER, &KEY])
            .with_response(200, schema_of::<usage::UsagePageSchema>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/models", Usage, read, usage::models)
            .with_summary("The tokens of one day, by provider and model.")
            .with_parameters(&[&DAY])
            .with_response(200, schema_of::<usage::DayResponse>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/summary", Usage, read, reports::show)
            .with_summary("Usage and cost by period and group.")
            .with_parameters(&[
                &GROUP_BY,
                &EVERY,
                &FROM,
                &TO,
                &TIMEZONE,
                &ROWS,
                &FORMAT,
                &ONLY_KEY,
                &ONLY_TEAM,
                &ONLY_CUSTOMER,
                &ONLY_USER,
                &ONLY_MODEL,
                &ONLY_PROVIDER,
                &ONLY_TAG,
            ])
            .with_response(200, schema_of::<crate::usage_report::Report>)
            .with_errors(&[400, 503]),
        ApiRoute::new(Method::GET, "/usage/{request_id}", Usage, read, usage::show)
            .with_summary("The usage record of one request.")
            .with_response(200, schema_of::<usage::UsageRecordSchema>)
            .with_errors(&[400, 404, 503]),
        ApiRoute::new(Method::GET, "/audit", Audit, read, audit::list)
            .with_summary("The audit log, oldest first, a page at a time.")
            .with_parameters(&[&LIMIT, &AFTER])
            .with_response(200, schema_of::<audit::AuditPage>)
            .with_errors(&[400, 503]),
    ]
}

/// The router of the whole table.
pub(crate) fn router() -> Router<AdminContext> {
    let add =
        |router: Router<AdminContext>, route: ApiRoute| router.route(&route.path, route.serve);
    table().into_iter().fold(Router::new(), add)
}

impl ApiRoute {
    fn new<H, T>(
        method: Method,
        path: &str,
        resource: AdminResource,
        operation: AdminOperation,
        handler: H,
    ) -> Self
    where
        H: Handler<T, AdminContext>,
        T: 'static,
    {
        let filter = MethodFilter::try_from(method.clone())
            .expect("the table holds methods that axum knows");
        let judged =
            move |request: Request, next: Next| authorise(resource, operation, request, next);
        ApiRoute {
            method,
            path: path.to_owned(),
            need: (resource, operation),
            summary: "",
            parameters: Vec::new(),
            body: None,
            response_type: "application/json",
            responses: Vec::new(),
            serve: on(filter, handler).route_layer(middleware::from_fn(judged)),
        }
        .with_errors(&ALWAYS)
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
