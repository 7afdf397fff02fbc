//! `GET /api/openapi.json`: the description of this API.
//!
//! It is made from the route table of the router and from the types of the
//! bodies, so it always agrees with the API.

use std::sync::OnceLock;

use axum::Json;
use schemars::generate::SchemaSettings;
use schemars::transform::RecursiveTransform;
use schemars::{Schema, SchemaGenerator};
use serde_json::{Map, Value, json};

use super::{ApiRoute, Parameter, table};

pub(crate) async fn show() -> Json<&'static Value> {
    static DOCUMENT: OnceLock<Value> = OnceLock::new();
    Json(DOCUMENT.get_or_init(document))
}

/// The whole description, OpenAPI 3.1.
pub(crate) fn document() -> Value {
    let mut settings = SchemaSettings::draft2020_12();
    settings.definitions_path = "/components/schemas".into();
    settings.meta_schema = None;
    settings
        .transforms
        .push(Box::new(RecursiveTransform(for_generators)));
    let mut generator = settings.into_generator();
    let mut paths = Map::new();
    for route in table() {
        let path = format!("/api{}", route.path.replace("{*", "{"));
        let method = route.method.as_str().to_ascii_lowercase();
        let operation = operation(&mut generator, &route);
        let methods = paths.entry(path).or_insert_with(|| json!({}));
        methods[method] = operation;
    }
    let mut schemas = Value::Object(generator.take_definitions(true));
    accept_masks(&mut schemas);
    json!({
        "openapi": "3.1.0",
        "info": {
            "title": "Tyr admin API",
            "version": env!("CARGO_PKG_VERSION"),
            "description": "Entities of the configuration file are read-only. In a write, `***` \
                keeps the stored secret.",
        },
        "security": [{"admin_token": []}],
        "paths": paths,
        "components": {
            "schemas": schemas,
            "securitySchemes": {"admin_token": {"type": "http", "scheme": "bearer"}},
        },
    })
}

fn operation(generator: &mut SchemaGenerator, route: &ApiRoute) -> Value {
    let mut responses = Map::new();
    for (status, body) in &route.responses {
        let reason = http::StatusCode::from_u16(*status);
        let reason = reason.ok().and_then(|status| status.canonical_reason());
        let mut response = json!({"description": reason.unwrap_or_default()});
        if let Some(body) = body {
            let schema = body(generator);
            let kind = match status {
                200 => route.response_type,
                _ => "application/json",
            };
            response["content"] = json!({kind: {"schema": schema}});
        }
        responses.insert(status.to_string(), response);
    }
    let of_path = route.path.split('/').filter_map(|part| {
        let name = part.strip_prefix('{')?.strip_suffix('}')?;
        let name = name.trim_start_matches('*');
        Some(json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}))
    });
    let parameters: Vec<Value> = of_path
        .chain(route.parameters.iter().map(|one| parameter(one)))
        .collect();
    let mut operation = json!({
        "summary": route.summary,
        "operationId": operation_id(route),
        "tags": ["caller"],
        "parameters": parameters,
        "responses": responses,
    });
    if let Some((resource, right)) = route.requirement.permission {
        operation["tags"] = json!([resource.as_str()]);
        operation["x-right"] = format!("{}:{}", resource.as_str(), right.as_str()).into();
    }
    if let Some(body) = route.body {
        let schema = body(generator);
        operation["requestBody"] =
            json!({"required": true, "content": {"application/json": {"schema": schema}}});
    }
    operation
}

/// Such as `list_teams`, `get_teams_by_name` or `post_virtual_keys_rotate`.
fn operation_id(route: &ApiRoute) -> String {
    let is_list = route.parameters.iter().any(|it| it.name == "after");
    let mut words = vec![if is_list {
        "list"
    } else {
        route.method.as_str()
    }];
    words.extend(
        route
            .path
            .split(['/', '-', '.'])
            .filter(|it| !it.is_empty() && !it.starts_with('{')),
    );
    if let Some((_, last)) = route
        .path
        .strip_suffix('}')
        .and_then(|it| it.rsplit_once(['{', '*']))
    {
        words.extend(["by", last]);
    }
    words.join("_").to_lowercase()
}

/// Rewrites valid schemas that generators of clients get wrong.
fn for_generators(schema: &mut Schema) {
    let variants = schema.get("oneOf").and_then(Value::as_array);
    let words = variants.and_then(|all| {
        all.iter()
            .map(|it| it["const"].as_str())
            .collect::<Option<Value>>()
    });
    if let Some(words) = words {
        schema.remove("oneOf");
        schema.insert("type".to_owned(), "string".into());
        schema.insert("enum".to_owned(), words);
    }
    if let Some(word) = schema.remove("const") {
        schema.insert("enum".to_owned(), json!([word]));
    }
    // A client would send each default, even one that conflicts with another field.
    if let Some(default) = schema.remove("default") {
        schema.insert("x-default".to_owned(), default);
    }
}

fn parameter(parameter: &Parameter) -> Value {
    json!({
        "name": parameter.name,
        "in": parameter.place,
        "required": false,
        "description": parameter.description,
        "schema": {"type": parameter.kind},
    })
}

/// Reads show a hash as `***`, and a write may send that back: its pattern accepts both.
fn accept_masks(schemas: &mut Value) {
    match schemas {
        Value::Object(object) => {
            if let Some(Value::Object(properties)) = object.get_mut("properties")
                && let Some(hash) = properties.get_mut("sha256")
                && let Some(pattern) = hash.get("pattern").and_then(Value::as_str)
            {
                hash["pattern"] = json!(format!("{pattern}|^\\*\\*\\*$"));
            }
            object.values_mut().for_each(accept_masks);
        }
        Value::Array(items) => items.iter_mut().for_each(accept_masks),
        _ => {}
    }
}
