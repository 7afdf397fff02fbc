//! Tests of `object`.

use super::*;

#[test]
fn paths_of_objects() {
    use ObjectEffect::{Change, Create, Delete, Read};
    use ObjectKind::{Conversation, Response};
    for (method, path, kind, id, effect) in [
        ("GET", "/responses/resp_1", Response, "resp_1", Read),
        ("DELETE", "/responses/resp_1", Response, "resp_1", Delete),
        (
            "POST",
            "/responses/resp_1/cancel",
            Response,
            "resp_1",
            Change,
        ),
        ("GET", "/responses/a.b/input_items", Response, "a.b", Read),
        ("POST", "/conversations", Conversation, "", Create),
        ("POST", "/conversations/c", Conversation, "c", Change),
        ("DELETE", "/conversations/c", Conversation, "c", Delete),
        ("GET", "/conversations/c/items", Conversation, "c", Read),
        (
            "DELETE",
            "/conversations/c/items/i",
            Conversation,
            "c",
            Change,
        ),
    ] {
        let expected = ObjectRequest {
            kind,
            id: Some(id).filter(|id| !id.is_empty()).map(Into::into),
            effect,
            path: path.into(),
        };
        let found = target(&method.parse().unwrap(), &format!("/v1{path}"));
        assert_eq!(found, Some(RequestTarget::Object(expected)), "{path}");
    }
}

#[test]
fn paths_of_files_and_batches() {
    use ObjectEffect::{Change, Content, Create, Delete, List, Read};
    use ObjectKind::{Batch, File, MessageBatch};
    for (method, path, kind, effect) in [
        ("POST", "/files", File, Create),
        ("GET", "/files", File, List),
        ("GET", "/files/i", File, Read),
        ("DELETE", "/files/i", File, Delete),
        ("GET", "/files/i/content", File, Content),
        ("POST", "/batches", Batch, Create),
        ("GET", "/batches/i", Batch, Read),
        ("POST", "/batches/i/cancel", Batch, Change),
        ("POST", "/messages/batches", MessageBatch, Create),
        ("GET", "/messages/batches/i/results", MessageBatch, Content),
        ("DELETE", "/messages/batches/i", MessageBatch, Delete),
    ] {
        let below = match kind {
            // The `base_url` of Anthropic has no version.
            MessageBatch => format!("/v1{path}"),
            _ => path.to_owned(),
        };
        let found = target(&method.parse().unwrap(), &format!("/v1{path}"));
        let Some(RequestTarget::Object(found)) = found else {
            panic!("{method} {path}: {found:?}");
        };
        assert_eq!((found.kind, found.effect), (kind, effect), "{path}");
        assert_eq!(
            (&*found.path, found.id.is_some()),
            (&*below, path.contains("/i"))
        );
        assert!(found.path.starts_with(kind.collection()));
    }
    for path in [
        "/v1/batches/i/results",
        "/v1/messages/files",
        "/v1/files/i/x",
    ] {
        assert_eq!(target(&Method::GET, path), None);
    }
}

#[test]
fn other_methods_and_paths() {
    let allow = "GET, DELETE";
    assert_eq!(
        target(&Method::PUT, "/v1/responses/resp_1"),
        Some(RequestTarget::WrongMethod { allow })
    );
    for path in [
        "/v1/responses",
        "/v1/responses/",
        "/v1/responses/..",
        "/v1/responses/a%2Fb",
        "/v1/responses/a/b",
        "/v1/responses/a/input_items/b",
        "/v1/conversations/a/items/b/c",
        "/v1/videos/a",
        "/responses/a",
    ] {
        assert_eq!(target(&Method::GET, path), None, "{path}");
    }
}
