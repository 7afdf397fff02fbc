//! The fields of entities that version 0.1 does not know.
//!
//! Its nodes refuse a virtual key with such a field. With any other such entity, they apply no further
//! change and do not start.

use serde_json::Value;

use super::kind::EntityKind;

/// Returns the paths of a kind. A path continues in each element of a list, and `=` limits it to one value.
fn paths(kind: EntityKind) -> &'static [&'static str] {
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

/// Returns the JSON pointer of the first such field in a body.
pub(super) fn first_new_field(kind: EntityKind, body: &Value) -> Option<String> {
    paths(kind).iter().find_map(|path| find(body, path))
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
        Some((field, new)) => (value.get(field)? == new).then(|| format!("/{field}")),
        None => value.get(path).map(|_| format!("/{path}")),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::json;

    use super::*;
    use crate::config::schema::entity_schema;

    /// Adds the paths below `path` that version 0.1 lacks, without those below them.
    fn collect_new(root: &Value, schema: &Value, path: &str, new: &mut BTreeSet<String>) {
        let list = |key| schema[key].as_array().into_iter().flatten();
        let target = schema["$ref"]
            .as_str()
            .and_then(|it| root.pointer(&it[1..]));
        let variants = ["anyOf", "oneOf", "allOf"].into_iter().flat_map(list);
        for part in variants.chain(target).chain(schema.get("items")) {
            collect_new(root, part, path, new);
        }
        let values = list("enum").chain(schema.get("const"));
        let values = values.filter_map(|value| Some(format!("{path}={}", value.as_str()?)));
        new.extend(values.filter(|value| !is_in_0_1(value)));
        for (name, field) in schema["properties"].as_object().into_iter().flatten() {
            let path = format!("{path}/{name}");
            match is_in_0_1(&path) {
                true => collect_new(root, field, &path, new),
                false => drop(new.insert(path)),
            }
        }
    }

    fn is_in_0_1(path: &str) -> bool {
        let mut lines = include_str!("fields_0_1.txt").lines();
        lines.any(|line| line == path)
    }

    #[test]
    fn the_paths_are_all_that_the_schema_has_gained() {
        let mut kinds = 0;
        for kind in EntityKind::ALL {
            let section = kind.section().map(|section| section.join("/"));
            let Some(section) = section.filter(|section| is_in_0_1(section)) else {
                continue;
            };
            let (schema, mut new) = (entity_schema(kind), BTreeSet::new());
            collect_new(&schema, &schema, &section, &mut new);
            let listed = paths(kind).iter().map(|path| format!("{section}/{path}"));
            assert_eq!(listed.collect::<BTreeSet<_>>(), new, "{section}");
            kinds += 1;
        }
        assert!(kinds >= 6, "{kinds}");
    }

    #[test]
    fn new_fields_are_found_at_any_depth() {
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
            assert_eq!(first_new_field(kind, &body).as_deref(), pointer, "{body}");
        }
    }
}
