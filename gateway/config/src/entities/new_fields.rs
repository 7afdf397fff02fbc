//! The fields of entities that earlier releases do not know.
//!
//! Their nodes refuse a virtual key with such a field. With any other such entity, they apply no further
//! change and do not start.

use cluster::{CAP_ENTITIES_0_3, CAP_ENTITIES_0_4, CAP_ENTITIES_0_5, CAP_RIGHTS};
use serde_json::Value;

use super::kind::EntityKind;
use super::new_names::first_new_name;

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
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::schema::entity_schema;

    /// Adds all paths below `path`.
    fn collect(root: &Value, schema: &Value, path: &str, all: &mut BTreeSet<String>) {
        let list = |key| schema[key].as_array().into_iter().flatten();
        let target = schema["$ref"]
            .as_str()
            .and_then(|it| root.pointer(&it[1..]));
        let variants = ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list);
        for part in variants.chain(target).chain(schema.get("items")) {
            collect(root, part, path, all);
        }
        let values = list("enum").chain(schema.get("const"));
        all.extend(values.filter_map(|value| Some(format!("{path}={}", value.as_str()?))));
        // The schema has this value in a pattern.
        if path.ends_with("/budgets/every") {
            all.insert(format!("{path}=never"));
        }
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}/{name}");
            collect(root, field, &path, all);
            all.insert(path);
        }
    }

    /// The first version with this path.
    fn since(path: &str) -> &'static str {
        let released = [
            ("0.1", include_str!("fields_0_1.txt")),
            ("0.2", include_str!("fields_0_2.txt")),
            ("0.3", include_str!("fields_0_3.txt")),
            ("0.4", include_str!("fields_0_4.txt")),
        ];
        let has_path = |(_, paths): &(&str, &str)| paths.lines().any(|line| line == path);
        released.into_iter().find(has_path).map_or("0.5", |it| it.0)
    }

    #[test]
    fn the_paths_are_all_that_the_schema_has_gained() {
        for kind in EntityKind::ALL {
            let Some(section) = kind.section().map(|section| section.join("/")) else {
                continue;
            };
            let schema = entity_schema(kind);
            let mut all = BTreeSet::new();
            collect(&schema, &schema, &section, &mut all);
            assert!(!all.is_empty(), "{section}");
            for release in &RELEASES {
                let mut added = all.clone();
                added.retain(|path| {
                    let (parent, _) = path.rsplit_once(['/', '=']).expect("it has a section");
                    since(path) == release.version && since(parent) != release.version
                });
                // A new kind is recognized by the field that each of its entities has.
                if since(&section) == release.version && release.version != "0.2" {
                    added.insert(format!("{section}/name"));
                }
                let listed = (release.paths)(kind).iter();
                let listed: BTreeSet<_> = listed.map(|it| format!("{section}/{it}")).collect();
                assert_eq!(listed, added, "{section} in {}", release.version);
            }
        }
    }

    #[test]
    fn only_queues_that_0_4_refuses_are_new() {
        for (limit, is_new) in [
            (
                json!({"concurrent": 1, "queue": {"max": 1, "timeout": "10s"}}),
                false,
            ),
            (
                json!({"concurrent": 1, "queue": {"max": 1, "timeout": "0s"}}),
                true,
            ),
            (json!({"concurrent": 1, "queue": {"timeout": "10s"}}), true),
            (
                json!({"tokens": 1, "every": "1m", "queue": {"max": 1, "timeout": "1s"}}),
                true,
            ),
            (json!({"tokens": 1, "every": "1m"}), false),
        ] {
            let found = first_new_queue(&json!({"providers": [{"rate_limits": [limit]}]}));
            let pointer = is_new.then_some("/providers/0/rate_limits/0/queue");
            assert_eq!(found.as_deref(), pointer, "{limit}");
        }
    }

    #[test]
    fn new_fields_and_values_are_found_at_any_depth() {
        let body = json!({"detect": ["ip", "phone"]});
        assert_eq!(find(&body, "detect=phone").as_deref(), Some("/detect/1"));
        let limits = json!([{"requests": 1}, {"concurrent": 2, "queue": {}}]);
        for (kind, body, pointer) in [
            (EntityKind::VirtualKey, json!({"tags": {}}), Some("/tags")),
            (
                EntityKind::VirtualKey,
                json!({"providers": [{"models": ["*"], "rate_limits": limits}]}),
                Some("/providers/0/rate_limits/1/queue"),
            ),
            (EntityKind::Team, json!({"rate_limits": [{}]}), None),
            (EntityKind::Provider, json!({"kind": "openai"}), None),
            (
                EntityKind::Provider,
                json!({"kind": "gemini"}),
                Some("/kind"),
            ),
            (EntityKind::Model, json!({"price": "free"}), None),
        ] {
            assert_eq!(
                RELEASES[0].first_new_field(kind, &body).as_deref(),
                pointer,
                "{body}"
            );
        }
    }
}
