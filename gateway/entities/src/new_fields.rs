//! The fields of entities that earlier releases do not know.
//!
//! Their nodes refuse a virtual key with such a field. With any other such entity, they apply no further
//! change and do not start.

use cluster::{CAP_ENTITIES_0_3, CAP_ENTITIES_0_4, CAP_ENTITIES_0_5, CAP_RIGHTS};
use serde_json::Value;

use super::new_names::first_new_name;
use gateway_config::index::EntityKind;

/// A release that added fields.
pub(super) struct Release {
    pub(super) version: &'static str,
    /// Nodes announce one of these capabilities from this release on.
    pub(super) capability: u64,
    /// The added paths of a kind. A path continues in each element of a list, and `=` limits it to one value.
    paths: fn(EntityKind) -> &'static [&'static str],
    /// Finds a value that the release first allowed in an older field.
    first_new_value: fn(EntityKind, &Value) -> Option<String>,
}

/// Oldest first.
pub(super) const RELEASES: [Release; 4] = [
    Release {
        version: "0.2",
        capability: CAP_RIGHTS | CAP_ENTITIES_0_3,
        paths: added_in_0_2,
        first_new_value: |_, _| None,
    },
    Release {
        version: "0.3",
        capability: CAP_ENTITIES_0_3,
        paths: added_in_0_3,
        first_new_value: first_new_name,
    },
    Release {
        version: "0.4",
        capability: CAP_ENTITIES_0_4,
        paths: added_in_0_4,
        first_new_value: |_, _| None,
    },
    Release {
        version: "0.5",
        capability: CAP_ENTITIES_0_5,
        paths: added_in_0_5,
        first_new_value: |_, body| first_new_queue(body),
    },
];

fn added_in_0_5(kind: EntityKind) -> &'static [&'static str] {
    match kind {
        EntityKind::VirtualKey | EntityKind::AccessProfile => &[
            "budgets/queue",
            "providers/budgets/queue",
            "providers/rate_limits/count",
            "rate_limits/count",
        ],
        EntityKind::Team
        | EntityKind::Customer
        | EntityKind::McpServer
        | EntityKind::Provider
        | EntityKind::Model => &["budgets/queue", "rate_limits/count"],
        // Earlier nodes would ignore these.
        EntityKind::GlobalLimits | EntityKind::ModelLimits => &["name"],
        _ => &[],
    }
}

/// Before 0.5, a queue needed `concurrent` or `capacity`, a `max` and a positive timeout.
fn first_new_queue(value: &Value) -> Option<String> {
    if let Value::Array(items) = value {
        let mut items = items.iter().enumerate();
        return items.find_map(|(index, item)| Some(format!("/{index}{}", first_new_queue(item)?)));
    }
    if let Some(queue) = value.get("queue") {
        let timeout = queue["timeout"].as_str().unwrap_or_default();
        let is_zero = !timeout.contains(|it| matches!(it, '1'..='9'));
        if value.get("every").is_some() || queue.get("max").is_none() || is_zero {
            return Some("/queue".to_owned());
        }
    }
    ["providers", "rate_limits"]
        .iter()
        .find_map(|name| Some(format!("/{name}{}", first_new_queue(value.get(name)?)?)))
}

fn added_in_0_4(kind: EntityKind) -> &'static [&'static str] {
    match kind {
        EntityKind::VirtualKey => &[
            "budgets/models",
            "identities",
            "locked",
            "providers/budgets/models",
            "providers/rate_limits/fair",
            "providers/rate_limits/models",
            "rate_limits/fair",
            "rate_limits/models",
        ],
        EntityKind::AccessProfile => &[
            "budgets/models",
            "providers/budgets/models",
            "providers/rate_limits/fair",
            "providers/rate_limits/models",
            "rate_limits/fair",
            "rate_limits/models",
        ],
        EntityKind::Team => &[
            "budgets/models",
            "rate_limits/fair",
            "rate_limits/models",
            "weight",
        ],
        EntityKind::Customer | EntityKind::McpServer => {
            &["budgets/models", "rate_limits/fair", "rate_limits/models"]
        }
        EntityKind::Site => &["retiring"],
        EntityKind::Guardrail => &[
            "allow",
            "detect=phone",
            "except_providers",
            "restore",
            "trusted_tools",
        ],
        EntityKind::Provider => &[
            "budgets/models",
            "parameters/ceilings",
            "price_multiplier",
            "rate_limits/fair",
            "rate_limits/models",
            "retries/budget",
            "site_local",
            "timeouts/dead_connection",
        ],
        EntityKind::Model => &[
            "budgets/models",
            "parameters/ceilings",
            "rate_limits/fair",
            "rate_limits/models",
        ],
        _ => &[],
    }
}

fn added_in_0_3(kind: EntityKind) -> &'static [&'static str] {
    match kind {
        EntityKind::Customer => &[
            "budgets/every=never",
            "budgets/timezone",
            "guardrails",
            "providers",
        ],
        EntityKind::Team => &[
            "budgets/every=never",
            "budgets/timezone",
            "guardrails",
            "log_content",
            "providers",
        ],
        EntityKind::Role => &[
            "customers",
            "permissions/resource=access-profiles",
            "permissions/resource=cache",
            "permissions/resource=content",
            "permissions/resource=guardrails",
            "permissions/resource=sites",
            "teams",
        ],
        EntityKind::Prompt => &["teams"],
        // Earlier nodes would ignore these.
        EntityKind::AccessProfile | EntityKind::Guardrail | EntityKind::Site => &["name"],
        EntityKind::Model => &[
            "budgets/every=never",
            "budgets/timezone",
            "headers",
            "max_input_tokens",
            "parameters",
        ],
        EntityKind::McpServer => &[
            "budgets/every=never",
            "budgets/timezone",
            "tls/cert",
            "tls/key",
        ],
        EntityKind::VirtualKey => &[
            "access_profile",
            "budgets/every=never",
            "budgets/timezone",
            "cache",
            "guardrails",
            "log_content",
            "providers/budgets/every=never",
            "providers/budgets/timezone",
        ],
        EntityKind::Provider => &[
            "budgets/every=never",
            "budgets/timezone",
            "capacity",
            "endpoints/capacity",
            "forward_identity_headers",
            "headers",
            "parameters",
            "profile",
            "proxy",
            "queue",
            "tls/cert",
            "tls/key",
        ],
        EntityKind::AdminToken => &["expires_at", "owner"],
        _ => &[],
    }
}

fn added_in_0_2(kind: EntityKind) -> &'static [&'static str] {
    match kind {
        EntityKind::Customer | EntityKind::Team => &["mcp", "rate_limits/queue"],
        EntityKind::VirtualKey => &[
            "mcp",
            "providers/rate_limits/queue",
            "rate_limits/queue",
            "tags",
        ],
        EntityKind::Provider => &[
            "auth",
            "balancing",
            "endpoints",
            "health_check",
            "kind=bedrock",
            "kind=gemini",
            "models",
            "on_disconnect",
            "rate_limits/queue",
            "responses_api",
            "retries/after_timeout",
            "retries/rules",
            "session_header",
            "timeouts/first_byte_unary",
            "timeouts/min_tokens_per_second",
        ],
        EntityKind::Model => &[
            "base_model",
            "price/above",
            "price/audio_input",
            "price/audio_minute",
            "price/audio_output",
            "price/characters",
            "price/image",
            "price/image_input",
            "price/image_output",
            "price/images",
            "price/inference_geo",
            "price/rerank",
            "price/speed",
            "price/tiers",
            "price/video_input",
            "price/video_output",
            "price/web_search",
            "rate_limits/queue",
        ],
        EntityKind::Role => &[
            "permissions/resource=mcp-approvals",
            "permissions/resource=mcp-servers",
            "permissions/resource=mcp-tool-groups",
            "permissions/resource=prompt-deployments",
            "permissions/resource=prompts",
        ],
        _ => &[],
    }
}

impl Release {
    /// Returns the JSON pointer of the first field in a body that this release added.
    pub(super) fn first_new_field(&self, kind: EntityKind, body: &Value) -> Option<String> {
        (self.paths)(kind)
            .iter()
            .find_map(|path| find(body, path))
            .or_else(|| (self.first_new_value)(kind, body))
    }
}

fn find(value: &Value, path: &str) -> Option<String> {
    if let Value::Array(items) = value {
        let mut items = items.iter().enumerate();
        return items.find_map(|(index, item)| Some(format!("/{index}{}", find(item, path)?)));
    }
    if let Some((field, rest)) = path.split_once('/') {
        return Some(format!("/{field}{}", find(value.get(field)?, rest)?));
    }
    match path.split_once('=') {
        Some((field, new)) => match value.get(field)? {
            Value::Array(items) => {
                let index = items.iter().position(|item| item == new)?;
                Some(format!("/{field}/{index}"))
            }
            single => (single == new).then(|| format!("/{field}")),
        },
        None => value.get(path).map(|_| format!("/{path}")),
    }
}

#[cfg(test)]
mod tests;
