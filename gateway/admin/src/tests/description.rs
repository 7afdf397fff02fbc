//! The description of the API, and every route held against it.

use gateway_config::permissions::{AdminOperation, AdminResource};
use http::Method;
use jsonschema::Validator;
use serde_json::{Value, json};

use super::world::{ADMIN, Answer, OPERATOR, VIEWER, World};
use crate::entities::{EntityKind, EntitySource};
use crate::routes::openapi::document;
use crate::routes::{ApiRoute, table};

const NONE: &[(&str, &str)] = &[];

/// The integration tests make the calls of these routes that succeed.
const NEED_A_DATA_PLANE: &[&str] = &[
    "/applies",
    "/applies/plan",
    "/applies/{id}",
    "/applies/{id}/rollback",
    "/cluster/sites/{name}",
    "/limits/opening-balance",
    "/content/erase",
    "/sessions",
    "/sessions/{id}",
    "/usage/export",
    "/usage/export/verify",
    "/requests/{request_id}/content",
    "/model-tests",
    "/people/{name}",
    "/providers/{name}/test",
    "/virtual-keys/{name}/chat",
];

/// The entity that the paths of a kind are called with.
fn entity_of(path: &str) -> Option<(EntityKind, Value)> {
    let kind = EntityKind::from_path(path.split('/').nth(1)?)?;
    Some((kind, body_for(&Method::POST, &format!("/{}", kind.path()))))
}

/// A path of the table with the name of that entity in it.
fn filled(path: &str) -> String {
    if NEED_A_DATA_PLANE.contains(&path) {
        return with_name(path, "demo");
    }
    let name = entity_of(path).map(|(kind, body)| kind.name_of(&body));
    with_name(path, &name.unwrap_or_default())
}

fn with_name(path: &str, name: &str) -> String {
    let path = path.replace("{name}", name).replace("{*name}", name);
    let path = path
        .replace("{*owner}", "board")
        .replace("{id}", "1")
        .replace("{revision}", "1");
    format!("/api{}", path.replace("{request_id}", "r1"))
}

/// A world in which the entity of the path is there.
fn world_for(path: &str) -> World {
    let world = World::new();
    if let (Some((kind, body)), true) = (entity_of(path), path.contains("name}")) {
        world.ledger.put(kind, EntitySource::Api, body);
    }
    world
}

/// The schema of a part of the document, with what it refers to.
fn validator(document: &Value, schema: &Value) -> Validator {
    let whole = json!({"allOf": [schema], "components": document["components"]});
    jsonschema::draft202012::new(&whole).expect("a schema")
}

/// Holds a response against the document.
#[track_caller]
fn check(document: &Value, method: &Method, path: &str, answer: &Answer) {
    let described = described_path(path);
    let method = method.as_str().to_ascii_lowercase();
    let responses = &document["paths"][&described][&method]["responses"];
    let response = &responses[answer.status.as_str()];
    assert!(
        response.is_object(),
        "{method} {described} answers {}: {}",
        answer.status,
        answer.text
    );
    // A response has one content type. A diagnosis of this single node has one line.
    let content = response["content"].as_object();
    let schema = content.and_then(|kinds| kinds.values().next());
    let schema = schema.map_or(&Value::Null, |content| &content["schema"]);
    if schema.is_null() {
        assert_eq!(answer.text, "", "{method} {described}");
        return;
    }
    let body = answer.json();
    let wrong: Vec<String> = validator(document, schema)
        .iter_errors(&body)
        .map(|error| format!("{}: {error}", error.instance_path()))
        .collect();
    assert!(
        wrong.is_empty(),
        "{method} {described}: {wrong:?} in {body:#}"
    );
}

fn described_path(path: &str) -> String {
    format!("/api{}", path.replace("{*", "{"))
}

/// A body that the route takes, as far as one has to be made up.
fn body_for(method: &Method, path: &str) -> Value {
    let kind = path.strip_prefix('/').and_then(EntityKind::from_path);
    if let (&Method::POST, Some(kind)) = (method, kind) {
        return serde_json::from_str(kind.example()).expect("examples are JSON");
    }
    match (method.as_str(), path) {
        ("POST", "/limits/reset") => json!({"limit": "virtual_key/demo/requests/1m/sliding"}),
        ("POST", "/lockouts") => json!({"owner": "board"}),
        ("POST", "/cache/purge" | "/content/erase") => json!({"key": "demo"}),
        ("POST", "/model-tests") => json!({"model": "fast"}),
        ("POST", "/explain") => json!({"key": "demo", "model": "fast"}),
        ("POST", "/virtual-keys/{name}/rotate" | "/sites/{name}/rotate") => json!({"grace": "1h"}),
        ("POST", "/virtual-keys/{name}/chat") => {
            json!({"model": "fast", "message": "hi", "max_tokens": 1})
        }
        ("POST", "/plan") => json!({"files": {"tyr.yaml": "version: 1"}}),
        _ => Value::Null,
    }
}

/// The body of a call of this route that works.
async fn right_body(world: &World, route: &ApiRoute) -> Value {
    match route.method {
        Method::PUT => world.read(&filled(&route.path)).await.json(),
        _ => body_for(&route.method, &route.path),
    }
}

#[tokio::test]
async fn every_route_answers_as_it_is_described() {
    let document = document();
    for route in table()
        .into_iter()
        .filter(|it| !NEED_A_DATA_PLANE.contains(&&*it.path))
    {
        let world = world_for(&route.path);
        let body = right_body(&world, &route).await;
        let call = async |path: &str| {
            let method = route.method.clone();
            world.write(method, path, ADMIN, NONE, &body).await
        };
        let path = filled(&route.path);
        let answer = call(&path).await;
        let shown = format!("{} {path}: {}", route.method, answer.text);
        assert!(answer.status.is_success(), "{shown}");
        check(&document, &route.method, &route.path, &answer);
        // What a read adds is ignored in a write, and not described for it.
        if route.body.is_some() && route.method != Method::PUT {
            let content = "/requestBody/content/application~1json/schema";
            let described = &document["paths"][described_path(&route.path)];
            let method = route.method.as_str().to_ascii_lowercase();
            let schema = described[method].pointer(content).expect("a body");
            let errors = validator(&document, schema).iter_errors(&body).count();
            assert_eq!(errors, 0, "{path}");
        }
        // Forgetting a node is idempotent, so any name succeeds.
        if route.path.contains("name}") && !route.path.ends_with("/forget") {
            let answer = call(&with_name(&route.path, "none")).await;
            assert!(answer.status.is_client_error(), "{shown}");
            check(&document, &route.method, &route.path, &answer);
        }
    }
}

#[tokio::test]
async fn every_route_refuses_whoever_may_not() {
    let document = document();
    for route in table() {
        let world = world_for(&route.path);
        let path = filled(&route.path);
        let call = async |token| world.call(route.method.clone(), &path, token).await;
        for token in ["", "a-token-of-nobody-at-all"] {
            let answer = call(token).await;
            assert_eq!(answer.status.as_u16(), 401, "{} {path}", route.method);
            check(&document, &route.method, &route.path, &answer);
        }
        let Some((resource, operation)) = route.requirement.permission else {
            continue;
        };
        let is_private = (resource, operation) == (AdminResource::Content, AdminOperation::Read);
        let may_view =
            operation == AdminOperation::Read && !is_private || resource == AdminResource::Explain;
        let answer = call(VIEWER).await;
        assert_eq!(
            answer.status.as_u16() == 403,
            !may_view,
            "{} {path}: {}",
            route.method,
            answer.text
        );
        check(&document, &route.method, &route.path, &answer);
        let kept = [
            AdminResource::Content,
            AdminResource::Guardrails,
            AdminResource::Sites,
            AdminResource::AdminTokens,
            AdminResource::Roles,
            AdminResource::Providers,
            AdminResource::McpServers,
        ];
        let may_operate = operation == AdminOperation::Read || !kept.contains(&resource);
        let answer = call(OPERATOR).await;
        assert_eq!(
            answer.status.as_u16() == 403,
            is_private || !may_operate,
            "{} {path}",
            route.method
        );
        let is_read = matches!(route.method, Method::GET);
        assert_eq!(
            is_read,
            operation == AdminOperation::Read,
            "{} {path}",
            route.method
        );
    }
}

#[tokio::test]
async fn every_body_refuses_unknown_fields() {
    let document = document();
    let mut bodies = 0;
    for route in table().into_iter().filter(|route| route.body.is_some()) {
        let world = world_for(&route.path);
        let path = filled(&route.path);
        let mut body = right_body(&world, &route).await;
        body["surprise"] = json!(1);
        let answer = world
            .write(route.method.clone(), &path, ADMIN, NONE, &body)
            .await;
        let shown = format!("{} {path}: {}", route.method, answer.text);
        assert_eq!(answer.status.as_u16(), 400, "{shown}");
        check(&document, &route.method, &route.path, &answer);
        bodies += 1;
    }
    assert_eq!(
        bodies,
        document["paths"].to_string().matches("requestBody").count()
    );
}

#[tokio::test]
async fn table_and_document_agree() {
    let document = document();
    let served = World::new().read("/api/openapi.json").await.json();
    assert_eq!(served, document);
    assert_eq!(document["openapi"], "3.1.0");
    let table = table();
    let mut described = 0;
    for (path, methods) in document["paths"].as_object().expect("paths") {
        for (method, operation) in methods.as_object().expect("methods") {
            let is_this = |route: &&ApiRoute| {
                described_path(&route.path) == *path
                    && route.method.as_str().eq_ignore_ascii_case(method)
            };
            let route = table.iter().find(is_this).expect("a route of the table");
            let right = route
                .requirement
                .permission
                .map(|(resource, right)| format!("{}:{}", resource.as_str(), right.as_str()));
            assert_eq!(operation["x-right"], json!(right), "{method} {path}");
            assert!(!route.summary.is_empty(), "{method} {path}");
            let in_path = path.matches('{').count();
            let parameters = operation["parameters"].as_array().expect("a list").iter();
            let named = parameters.filter(|one| one["in"] == "path").count();
            assert_eq!(named, in_path, "{method} {path}");
            described += 1;
        }
    }
    assert_eq!(described, table.len());
    // Every reference leads somewhere.
    let text = document.to_string();
    for reference in text.split("\"#/components/schemas/").skip(1) {
        let name = reference.split('"').next().expect("a closing quote");
        assert!(!document["components"]["schemas"][name].is_null(), "{name}");
    }
}
