//! Notes for the settings of Bifrost that are not imported.

use crate::reasons::{Reasons, of_field, of_section};

const COUNTS: &str = "not imported: usage is counted from zero";
const ADMIN: &str = "not imported: the admin API accepts only bearer tokens";
const OWN_KEY: &str = "not imported: every request needs a virtual key";
const SHAPE: &str = "not imported: Tyr forwards requests and responses unchanged";
const LOGS: &str =
    "not imported: Tyr always stores usage records, and contents for keys with `log_content`";
const LABELS: &str = "not imported: clients label their requests with `x-tyr-tags`";
const OWNERS: &str = "not imported: Tyr has only customers and teams; this spending is not limited";

/// Notes by the path of the section.
const SECTIONS: Reasons = &[
    ("client.prometheus_labels", LABELS),
    ("client.logging_headers", LABELS),
    (
        "plugins",
        "not imported: only `otel` and the `ttl` of `semantic_cache` are converted; a guardrail of type `generic` can run code of your own",
    ),
    (
        "vector_store",
        "not imported: Tyr has no semantic cache; see `cache` of a virtual key",
    ),
    (
        "config_store",
        "not imported: Tyr has its own database; see `store`",
    ),
    ("logs_store", LOGS),
    (
        "framework",
        "not imported: Tyr has its own price list; `catalogue` reads only LiteLLM's format",
    ),
    (
        "audit_logs",
        "not imported: the audit log is always on and signed with `encryption.keys`",
    ),
    (
        "access_profiles",
        "not imported: only the providers, models and limits of a profile are converted",
    ),
    (
        "guardrails_config",
        "not imported: guardrails have no such setting, or no enabled rule uses it",
    ),
    (
        "scim_config",
        "not imported: Tyr has no SCIM; `admin.oidc` takes an issuer, a literal client id and the roles of one claim",
    ),
    (
        "governance.complexity_analyzer_config",
        "not imported: rules cannot match the complexity of a prompt",
    ),
    ("governance.business_units", OWNERS),
    (
        "governance.projects",
        "not imported: Tyr has no projects; this spending is not limited",
    ),
    (
        "governance.roles",
        "not imported: Tyr has no such permission, and no roles that are restricted to some data",
    ),
    ("governance.auth_config", ADMIN),
    (
        "governance.budgets",
        "not imported: nothing refers to this budget",
    ),
    (
        "governance.rate_limits",
        "not imported: nothing refers to this rate limit",
    ),
    ("auth_config", ADMIN),
    (
        "cluster_config.broker",
        "not imported: needed only with `cluster.type: broker`",
    ),
    (
        "client.allow_direct_keys",
        "not imported: `client_credential: pass` of a provider forwards a client's key even without \
         `x-bf-direct-key`; set it where that is safe",
    ),
    ("client.enforce_auth_on_inference", OWN_KEY),
    ("client.enforce_governance_header", OWN_KEY),
    ("client.enable_logging", LOGS),
    ("client.disable_content_logging", LOGS),
    (
        "client.allowed_origins",
        "not imported: `server.cors.origins` has no wildcards; list the origin of each web page",
    ),
    (
        "client.drop_excess_requests",
        "not imported: requests wait only for a limit with a `queue`",
    ),
    (
        "client.initial_pool_size",
        "not imported: Tyr sizes its pools automatically",
    ),
    ("client.compat", SHAPE),
];

/// Notes by the name of the field.
const FIELDS: Reasons = &[
    (
        "tools_to_auto_execute",
        "not imported: see `mcp.chat` of a virtual key",
    ),
    ("current_usage", COUNTS),
    ("token_current_usage", COUNTS),
    ("request_current_usage", COUNTS),
    ("last_reset", COUNTS),
    ("token_last_reset", COUNTS),
    ("request_last_reset", COUNTS),
    ("override_amount", "not imported: only `max_limit` applies"),
    (
        "use_for_batch_api",
        "not imported: the key serves all kinds of requests",
    ),
    (
        "concurrency_and_buffer_size",
        "not imported: add a limit on `concurrent` requests to the provider",
    ),
    (
        "extra_headers",
        "not imported: Tyr sets this header itself, or it is not valid",
    ),
    (
        "insecure_skip_verify",
        "not imported: Tyr always verifies certificates; set `tls.ca` of the provider",
    ),
    (
        "api_version",
        "not imported: Tyr uses an endpoint without versions",
    ),
    (
        "force_single_region",
        "not imported: requests go to the region in `base_url`",
    ),
    (
        "project_number",
        "not imported: Tyr needs only the project's id",
    ),
    (
        "batch_role_arn",
        "not imported: Tyr creates no batches at Bedrock",
    ),
    ("send_back_raw_request", SHAPE),
    ("send_back_raw_response", SHAPE),
    ("store_raw_request_response", LOGS),
    ("business_unit_id", OWNERS),
    (
        "access_profile",
        "not imported: only virtual keys have an access profile",
    ),
    (
        "query",
        "not imported: the condition is in `cel_expression`",
    ),
    (
        "success_threshold",
        "not imported: in Tyr, one response is enough",
    ),
    (
        "ttft_timeout_ms",
        "not imported: the provider's `timeouts.first_byte` applies",
    ),
];

/// Notes for all values below a field. Some of these values may be imported.
const PARENTS: Reasons = &[
    (
        "allowed_requests",
        "not imported: the provider serves every endpoint that Tyr supports",
    ),
    (
        "mcp_configs",
        "not imported: no imported MCP server has this name",
    ),
    (
        "request_path_overrides",
        "not imported: Tyr appends the standard path to one `base_url`; these requests fail if the server has another",
    ),
];

pub(crate) fn reason(path: &str) -> Option<&'static str> {
    let of_parent = || path.split('.').find_map(|field| of_field(PARENTS, field));
    of_field(FIELDS, path)
        .or_else(of_parent)
        .or_else(|| of_section(SECTIONS, path))
}
