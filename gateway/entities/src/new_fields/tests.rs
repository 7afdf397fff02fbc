use std::collections::BTreeSet;

use serde_json::json;

use super::*;
use gateway_config::schema::entity_schema;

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
        ("0.1", include_str!("../fields_0_1.txt")),
        ("0.2", include_str!("../fields_0_2.txt")),
        ("0.3", include_str!("../fields_0_3.txt")),
        ("0.4", include_str!("../fields_0_4.txt")),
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
