//! Notes for the settings of LiteLLM that are not imported.

use crate::price::{PART, is_price};
use crate::reasons::{Reasons, of_field, of_section};

const USAGE: &str = "not imported: Tyr has no callbacks; use its metrics and usage records";
const BODIES: &str =
    "not imported: `parameters` cannot set this field, and takes no secret or variable";
const REFUSALS: &str = "not imported: no entry of `model_list` has this name";
const REDIS: &str = "not imported: Tyr's clusters do not need Redis";
const CACHE: &str =
    "not imported: Tyr caches only identical requests, in memory; see `cache` of a virtual key";
const TOOLS: &str = "not imported: add these servers to `mcp_servers`";
const COOLDOWN: &str =
    "not imported: Tyr decides by itself how long it avoids a failed key or provider";
const PER_PERSON: &str = "not imported: create a virtual key with `budgets` for each user";
const VERTEX_PLACE: &str = "not imported: `api_base` is the whole address";
const AWS_KEY: &str = "not imported: the API key of the entry, or its role, takes precedence";
const SIGN_IN: &str = "not imported: the API key takes precedence, or a part of the credential is \
                       missing; see `auth` of the provider";

const FACTS: &str = "not imported: the limits and capabilities of a model come from the price list";
const HEALTH: &str = "not imported: Tyr sends no test prompts; set `health_check.path` of a provider that has such a path";
const JWT: &str = "not imported: `governance.issuers` and `identities` map tokens to virtual keys; `governance.users.jwt` verifies the tokens of end users";
const LOGS: &str = "not imported: Tyr logs JSON lines without contents or keys";
const END_USER: &str = "not imported: only the mapped headers of customers name an end user";
const ALERTS: &str = "not imported: see `alerts` for the types that Tyr has";
const ROUTER_FIRST: &str = "not imported: the value in `router_settings` takes precedence";
const TEAMS: &str = "not imported: create the teams in `teams`";
const HEADERS: &str = "not imported: Tyr sets this header itself, or it is not valid";

/// Notes by the path of the section.
const SECTIONS: Reasons = &[
    ("general_settings.user_header_name", END_USER),
    ("general_settings.user_header_mappings", END_USER),
    (
        "litellm_settings.timezone",
        "not imported: no budget has a calendar period",
    ),
    ("general_settings.background_health_checks", HEALTH),
    ("general_settings.health_check_interval", HEALTH),
    ("general_settings.enable_jwt_auth", JWT),
    ("general_settings.litellm_jwtauth", JWT),
    (
        "general_settings.litellm_key_header_name",
        "not imported: clients must send their key in a standard header or in `x-tyr-key`",
    ),
    (
        "general_settings.database_connection_pool_limit",
        "not imported: the file names no database; see `store.pool`",
    ),
    ("general_settings.alert_types", ALERTS),
    ("general_settings.alert_to_webhook_url", ALERTS),
    (
        "router_settings.model_group_retry_policy",
        "not imported: retries belong to a provider; see `retries.rules`",
    ),
    (
        "environment_variables",
        "not imported: set this variable in the environment of Tyr",
    ),
    (
        "guardrails",
        "not imported: guardrails have no such setting, or take it from their provider",
    ),
    (
        "policies",
        "not imported: name the guardrails in keys, teams or access profiles",
    ),
    ("mcp_tools", TOOLS),
    (
        "search_tools",
        "not imported: Tyr runs only the tools of `mcp_servers`",
    ),
    ("prompts", "not imported: add these texts to `prompts`"),
    (
        "vector_store_registry",
        "not imported: Tyr has no vector stores; requests that use one fail",
    ),
    (
        "files_settings",
        "not imported: Tyr sends files to the provider of the requested model",
    ),
    (
        "finetune_settings",
        "not imported: Tyr does not support fine-tuning",
    ),
    (
        "credential_list",
        "not imported: no imported model uses this credential",
    ),
    (
        "general_settings.custom_auth",
        "not imported: Tyr identifies clients by virtual keys and end users by JWTs",
    ),
    (
        "general_settings.pass_through_endpoints",
        "not imported: Tyr responds to requests to this path with 404",
    ),
    (
        "general_settings.alerting",
        "not imported: add webhooks to `alerts`",
    ),
    (
        "general_settings.store_model_in_db",
        "not imported: models in LiteLLM's database are not in this file",
    ),
    ("litellm_settings.num_retries", ROUTER_FIRST),
    ("litellm_settings.request_timeout", ROUTER_FIRST),
    (
        "litellm_settings.budget_duration",
        "not imported: there is no budget for this period",
    ),
    ("litellm_settings.max_internal_user_budget", PER_PERSON),
    ("litellm_settings.internal_user_budget_duration", PER_PERSON),
    ("litellm_settings.default_internal_user_params", PER_PERSON),
    (
        "litellm_settings.max_end_user_budget_id",
        "not imported: this budget is in LiteLLM's database; set one in `governance.users`",
    ),
    ("litellm_settings.default_team_settings", TEAMS),
    ("litellm_settings.default_team_params", TEAMS),
    (
        "litellm_settings.default_key_generate_params",
        "not imported: set the limits of each virtual key",
    ),
    (
        "litellm_settings.upperbound_key_generate_params",
        "not imported: Tyr does not restrict the limits of virtual keys",
    ),
    (
        "litellm_settings.tag_budget_config",
        "not imported: tags have no budgets; create a virtual key with a budget for each",
    ),
    ("litellm_settings.cache", CACHE),
    ("litellm_settings.cache_params", CACHE),
    ("litellm_settings.callbacks", USAGE),
    ("litellm_settings.success_callback", USAGE),
    ("litellm_settings.failure_callback", USAGE),
    ("litellm_settings.service_callback", USAGE),
    ("litellm_settings.service_callbacks", USAGE),
    ("litellm_settings.drop_params", BODIES),
    (
        "litellm_settings.modify_params",
        "not imported: Tyr repairs messages only when it translates them",
    ),
    ("litellm_settings.context_window_fallbacks", REFUSALS),
    ("litellm_settings.content_policy_fallbacks", REFUSALS),
    ("router_settings.context_window_fallbacks", REFUSALS),
    ("router_settings.content_policy_fallbacks", REFUSALS),
    (
        "router_settings.routing_strategy",
        "not imported: Tyr distributes requests by weight, not by load, latency or cost",
    ),
    (
        "router_settings.routing_strategy_args",
        "not imported: it configures `routing_strategy`",
    ),
    (
        "router_settings.optional_pre_call_checks",
        "not imported: Tyr has no such check",
    ),
    (
        "router_settings.enable_pre_call_checks",
        "not imported: Tyr forwards prompts that are too long, and the provider refuses them",
    ),
    (
        "router_settings.enable_tag_filtering",
        "not imported: tags do not select entries; see `routing_rules`",
    ),
    ("router_settings.redis_host", REDIS),
    ("router_settings.redis_port", REDIS),
    ("router_settings.redis_password", REDIS),
    ("router_settings.redis_url", REDIS),
];

/// Notes by the name of the field.
const FIELDS: Reasons = &[
    ("max_input_tokens", FACTS),
    ("json_logs", LOGS),
    ("set_verbose", LOGS),
    ("turn_off_message_logging", LOGS),
    ("redact_user_api_key_info", LOGS),
    (
        "ssl_verify",
        "not imported: Tyr always verifies certificates; set `tls.ca` of the provider",
    ),
    (
        "region_name",
        "not imported: no request is bound to a region; see `region` of the provider",
    ),
    ("stream", BODIES),
    ("seed", BODIES),
    ("extra_body", BODIES),
    ("reasoning_effort", BODIES),
    ("thinking", BODIES),
    (
        "tags",
        "not imported: this entry serves requests with any tags",
    ),
    (
        "mode",
        "not imported: the model serves every endpoint of its provider",
    ),
    (
        "api_version",
        "not imported: Tyr uses an endpoint without versions",
    ),
    (
        "organization",
        "not imported: the provider uses the organization of the key",
    ),
    ("extra_headers", HEADERS),
    ("headers", HEADERS),
    ("allowed_fails", COOLDOWN),
    ("allowed_fails_policy", COOLDOWN),
    ("cooldown_time", COOLDOWN),
    (
        "retry_after",
        "not imported: set `retries.backoff_min` of the provider",
    ),
    ("azure_ad_token", SIGN_IN),
    ("aws_access_key_id", AWS_KEY),
    ("aws_secret_access_key", AWS_KEY),
    ("aws_session_token", AWS_KEY),
    ("aws_profile_name", AWS_KEY),
    ("aws_role_name", AWS_KEY),
    (
        "aws_session_name",
        "not imported: AWS logs another name of the session",
    ),
    (
        "aws_sts_endpoint",
        "not imported: Tyr uses the endpoint of STS in the region",
    ),
    ("tenant_id", SIGN_IN),
    ("client_id", SIGN_IN),
    ("client_secret", SIGN_IN),
    ("vertex_project", VERTEX_PLACE),
    ("vertex_location", VERTEX_PLACE),
    ("temperature", BODIES),
    ("top_p", BODIES),
    ("max_tokens", BODIES),
    ("drop_params", BODIES),
    ("additional_drop_params", BODIES),
    (
        "access_groups",
        "not imported: list the models of each virtual key",
    ),
];

pub(crate) fn reason(path: &str) -> Option<&'static str> {
    let known = of_field(FIELDS, path).or_else(|| of_section(SECTIONS, path));
    let last = path.rsplit('.').next().unwrap_or(path);
    let known = known.or_else(|| last.starts_with("supports_").then_some(FACTS));
    known.or_else(|| is_price(last).then_some(PART))
}
