//! The names that releases before 0.3 refuse: they allowed only ASCII, and no spaces for models and
//! providers.

use serde_json::Value;

use gateway_config::index::EntityKind;

/// Returns the JSON pointer of the first such name in a body.
pub(super) fn first_new_name(kind: EntityKind, body: &Value) -> Option<String> {
    find(kind, body, "")
}

/// `path` is the pointer of `value` without the indices of lists.
fn find(kind: EntityKind, value: &Value, path: &str) -> Option<String> {
    match value {
        Value::String(text) => (!was_valid(kind, path, text)).then(String::new),
        Value::Array(items) => items
            .iter()
            .enumerate()
            .find_map(|(index, item)| Some(format!("/{index}{}", find(kind, item, path)?))),
        Value::Object(fields) => fields.iter().find_map(|(name, field)| {
            let rest = find(kind, field, &format!("{path}/{name}"))?;
            Some(format!("/{name}{rest}"))
        }),
        _ => None,
    }
}

fn was_valid(kind: EntityKind, path: &str, text: &str) -> bool {
    use EntityKind::{Model, Provider};
    match (kind, path) {
        (Provider, "/name") | (_, "/providers/name" | "/targets/provider") => {
            let is_plain = |it: char| it.is_ascii_alphanumeric();
            text.starts_with(is_plain) && text.chars().all(|it| is_plain(it) || "._-".contains(it))
        }
        (Model, "/name" | "/upstream_name" | "/base_model" | "/catalogue_name")
        | (Provider, "/models")
        | (_, "/targets/model") => text.bytes().all(|it| it.is_ascii_graphic()),
        (_, "/name" | "/role" | "/subject" | "/keys/name" | "/targets/key") => text.is_ascii(),
        _ if path.ends_with("/budgets/name") || path.ends_with("/rate_limits/name") => {
            text.is_ascii()
        }
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::super::new_fields::RELEASES;
    use super::EntityKind::{Model, Provider, RoutingRule, Team, VirtualKey};

    #[test]
    fn only_names_that_0_2_refuses_are_new() {
        for (kind, body, pointer) in [
            (Team, json!({"name": "a b"}), None),
            (Team, json!({"name": "Büro"}), Some("/name")),
            (
                Team,
                json!({"budgets": [{}, {"name": "ü"}]}),
                Some("/budgets/1/name"),
            ),
            (Model, json!({"name": "a/b:1"}), None),
            (Model, json!({"name": "a b"}), Some("/name")),
            (Provider, json!({"name": "a(1)"}), Some("/name")),
            (VirtualKey, json!({"tags": {"name": "Köln"}}), None),
            (
                RoutingRule,
                json!({"targets": [{"model": "a b"}]}),
                Some("/targets/0/model"),
            ),
        ] {
            assert_eq!(
                RELEASES[1].first_new_field(kind, &body).as_deref(),
                pointer,
                "{body}"
            );
        }
    }
}
