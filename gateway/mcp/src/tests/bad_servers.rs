//! Servers that hang, flood, lie or die.

use std::convert::Infallible;

use axum::body::{Body, Bytes};
use axum::response::{IntoResponse, Redirect, Response};
use axum::routing::{get, post};
use axum::{Json, Router};
use futures_util::stream;
use http::{StatusCode, header};
use parking_lot::Mutex;
use serde_json::json;

use super::*;

/// What a server answers to a method instead of the right answer, by method and parameters.
type Fault = fn(&str, &Value) -> Option<Response>;

/// A server of version 2025-11-25 with the tool `x` and a fault.
async fn faulty(fault: Fault) -> SocketAddr {
    let answer = move |Json(message): Json<Value>| async move {
        let method = message["method"].as_str().unwrap_or_default().to_owned();
        if let Some(fault) = fault(&method, &message) {
            return fault;
        }
        let Some(result) = right_response(&method) else {
            return no_response(&message).into_response();
        };
        Json(json!({"jsonrpc": "2.0", "id": message["id"], "result": result})).into_response()
    };
    serve(Router::new().route("/mcp", post(answer))).await
}

fn right_response(method: &str) -> Option<Value> {
    Some(match method {
        "initialize" => json!({
            "protocolVersion": "2025-11-25",
            "capabilities": {"tools": {}},
            "serverInfo": {"name": "faulty", "version": "1"},
        }),
        "tools/list" => json!({"tools": [{"name": "x", "inputSchema": {"type": "object"}}]}),
        "tools/call" => json!({"content": [{"type": "text", "text": "fine"}]}),
        "ping" => json!({}),
        _ => return None,
    })
}

fn result(message: &Value, result: &Value) -> Response {
    Json(json!({"jsonrpc": "2.0", "id": message["id"], "result": result})).into_response()
}

fn refuse_discovery(method: &str) -> Option<Response> {
    (method == "server/discover").then(|| StatusCode::BAD_REQUEST.into_response())
}

fn events(body: impl Into<Body>) -> Response {
    ([(header::CONTENT_TYPE, "text/event-stream")], body.into()).into_response()
}

/// The same bytes without end.
fn endless(text: &'static str) -> Body {
    let chunk = Bytes::from(text.repeat(2_000));
    Body::from_stream(stream::repeat_with(move || {
        Ok::<_, Infallible>(chunk.clone())
    }))
}

fn quick(address: SocketAddr) -> McpServerConfig {
    McpServerConfig {
        timeout: Duration::from_millis(700),
        ..at(address)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_call_ends_with_an_error() {
    let cases: [(&str, &str, Fault); 9] = [
        ("hangs", "timeout", |method, _| {
            let hanging = || Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
            (method == "tools/call").then(|| events(hanging()))
        }),
        ("a huge result", "too_large", |method, message| {
            let text = "x".repeat(70 * 1024);
            let huge = json!({"content": [{"type": "text", "text": text}]});
            (method == "tools/call").then(|| result(message, &huge))
        }),
        (
            "a result that is larger than a message",
            "too_large",
            |method, message| {
                let text = "x".repeat(5 * 1024 * 1024);
                let huge = json!({"content": [{"type": "text", "text": text}]});
                (method == "tools/call").then(|| result(message, &huge))
            },
        ),
        ("an event without end", "too_large", |method, _| {
            (method == "tools/call").then(|| events(endless("data: xxxxxxxxxxxxxxxxxxxxxxxxx")))
        }),
        ("dies in mid-call", "closed", |method, _| {
            let broken = || events("event: message\ndata: {\"jsonrpc\":");
            (method == "tools/call").then(broken)
        }),
        ("an error of the protocol", "refused", |method, message| {
            let error = json!({"code": -32000, "message": "no disk"});
            let body = json!({"jsonrpc": "2.0", "id": message["id"], "error": error});
            (method == "tools/call").then(|| Json(body).into_response())
        }),
        ("an error without an id", "refused", |method, _| {
            let body =
                json!({"jsonrpc": "2.0", "id": null, "error": {"code": -1, "message": "no"}});
            (method == "tools/call").then(|| Json(body).into_response())
        }),
        ("a page", "unavailable", |method, _| {
            (method == "tools/call").then(|| "<html>".into_response())
        }),
        ("a redirect", "unavailable", |method, _| {
            (method == "tools/call")
                .then(|| Redirect::temporary("http://127.0.0.1:1/").into_response())
        }),
    ];
    for (what, label, fault) in cases {
        // Long enough for the largest message on a busy machine.
        let server = McpServerConfig {
            timeout: Duration::from_secs(5),
            ..at(faulty(fault).await)
        };
        let pool = pool(server);
        let called = call(&pool, "demo", "x", json!({})).await;
        let found = called.as_ref().err().map(McpError::label);
        assert_eq!(found, Some(label), "{what}: {called:.200?}");
        // Other calls are not harmed.
        wait_for_tools(&pool, &["x"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_an_emoji_does_not_cost_the_result() {
    fn cut(method: &str, message: &Value) -> Option<String> {
        let result = json!({"content": [{"type": "text", "text": "cut HALF"}]});
        let answer = json!({"jsonrpc": "2.0", "id": message["id"], "result": result});
        (method == "tools/call").then(|| answer.to_string().replace("HALF", r"\ud83e"))
    }
    let faults: [Fault; 2] = [
        |method, message| Some(events(format!("data: {}\n\n", cut(method, message)?))),
        |method, message| {
            let json = [(header::CONTENT_TYPE, "application/json")];
            Some((json, cut(method, message)?).into_response())
        },
    ];
    for fault in faults {
        let pool = pool(at(faulty(fault).await));
        let result = call(&pool, "demo", "x", json!({})).await;
        assert_eq!(text(&result.expect("a result")), "cut \u{fffd}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn unknown_and_repeated_fields_of_events_are_ignored() {
    let fault: Fault = |method, message| {
        let response =
            json!({"jsonrpc": "2.0", "id": message["id"], "result": right_response(method)?});
        let fields = "x-trace: 1\n\nping\nretry: soon\nid: 1\nid: 2\nevent: x\nevent: message";
        Some(events(format!("{fields}\ndata: {response}\ndata\n\n")))
    };
    let pool = pool(at(faulty(fault).await));
    let result = call(&pool, "demo", "x", json!({})).await;
    assert_eq!(text(&result.expect("a result")), "fine");
}

/// Like a load balancer with sticky sessions. A call returns the cookie that it came with.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_connection_returns_its_own_cookie() {
    let sessions = Arc::new(std::sync::atomic::AtomicUsize::new(0));
    let answer = move |headers: http::HeaderMap, Json(message): Json<Value>| async move {
        let method = message["method"].as_str().unwrap_or_default();
        let cookie = headers.get(header::COOKIE).map(|it| it.to_str().unwrap());
        match (method, cookie, right_response(method)) {
            ("initialize", None, Some(right)) => {
                let number = sessions.fetch_add(1, std::sync::atomic::Ordering::SeqCst);
                let set = [(header::SET_COOKIE, format!("lb={number}; Path=/"))];
                (set, result(&message, &right)).into_response()
            }
            ("tools/call", Some(text), _) => result(
                &message,
                &json!({"content": [{"type": "text", "text": text}]}),
            ),
            ("tools/list" | "ping", Some(_), Some(right)) => result(&message, &right),
            _ => no_response(&message).into_response(),
        }
    };
    let pool = pool(at(serve(Router::new().route("/mcp", post(answer))).await));
    wait_for_tools(&pool, &["x"]).await;
    let mut cookies = Vec::new();
    for key in ["one", "two", "one"] {
        let result = call(&pool, key, "x", json!({})).await.expect("a result");
        cookies.push(text(&result).to_owned());
    }
    assert!(
        cookies[0] != cookies[1] && cookies[0] == cookies[2],
        "{cookies:?}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_bad_list_is_bounded() {
    let pages: Fault = |method, message| {
        let next = message["params"]["cursor"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
            + "x";
        let tool = json!({"name": next, "inputSchema": {"type": "object"}});
        let page = json!({"tools": [tool], "nextCursor": next});
        (method == "tools/list").then(|| result(message, &page))
    };
    let many: Fault = |method, message| {
        let tool = |number| json!({"name": format!("t{number:05}"), "inputSchema": {}});
        let tools: Vec<Value> = (0..5_000).map(tool).collect();
        (method == "tools/list").then(|| result(message, &json!({"tools": tools})))
    };
    let large: Fault = |method, message| {
        let schema = json!({"type": "object", "description": "x".repeat(70 * 1024)});
        let tools = json!([
            {"name": "large", "inputSchema": schema},
            {"name": "bad", "inputSchema": {"type": "object", "properties": 1}},
            {"name": "good", "inputSchema": {"type": "object"}},
        ]);
        (method == "tools/list").then(|| result(message, &json!({"tools": tools})))
    };
    for (what, fault, tools, warnings) in [
        ("pages without end", pages, 100, 1),
        ("too many tools", many, 1_000, 1),
        ("unusable tools", large, 1, 2),
    ] {
        let pool = pool(at(faulty(fault).await));
        let is_connected = |it: &McpServerStatus| it.state == McpServerState::Connected;
        let status = wait_for_status(&pool, is_connected).await;
        wait_for_status(&pool, |it| it.tools == tools).await;
        assert_eq!(status.warnings.len(), warnings, "{what}: {status:#?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_server_that_does_not_connect_is_unavailable() {
    let cases: [(&str, Fault); 6] = [
        ("did not respond within", |_, _| {
            let hanging = Body::from_stream(stream::pending::<Result<Bytes, Infallible>>());
            Some(events(hanging))
        }),
        ("status 404", |_, _| {
            Some(StatusCode::NOT_FOUND.into_response())
        }),
        ("HTTP 503", |_, _| {
            Some(StatusCode::SERVICE_UNAVAILABLE.into_response())
        }),
        ("refused the credentials", |_, _| {
            Some(StatusCode::UNAUTHORIZED.into_response())
        }),
        ("protocol version", |method, message| {
            let version = json!({"protocolVersion": "1999-01-01", "capabilities": {},
                "serverInfo": {"name": "old", "version": "1"}});
            refuse_discovery(method)
                .or_else(|| (method == "initialize").then(|| result(message, &version)))
        }),
        // Servers of the Java SDK fail on the first message, so the error is that of the second.
        ("refused the credentials", |method, _| match method {
            "server/discover" => Some(StatusCode::INTERNAL_SERVER_ERROR.into_response()),
            _ => Some(StatusCode::UNAUTHORIZED.into_response()),
        }),
    ];
    for (reason, fault) in cases {
        let pool = pool(quick(faulty(fault).await));
        let status = wait_for_status(&pool, |it| it.last_error.is_some()).await;
        let error = status.last_error.unwrap_or_default();
        assert!(error.contains(reason), "{reason}: {error}");
        assert_eq!(status.state, McpServerState::Unavailable);
        assert!(pool.lists("files").tools.is_empty());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_outlive_the_server() {
    let fault: Fault = |method, message| {
        // It disappears after its list was read.
        static LISTED: std::sync::atomic::AtomicBool = std::sync::atomic::AtomicBool::new(false);
        if method == "tools/list" {
            LISTED.store(true, std::sync::atomic::Ordering::Relaxed);
            return right_response(method).map(|answer| result(message, &answer));
        }
        let is_gone = LISTED.load(std::sync::atomic::Ordering::Relaxed);
        is_gone.then(|| StatusCode::BAD_GATEWAY.into_response())
    };
    let server = quick(faulty(fault).await);
    let pool = pool(server.clone());
    wait_for_tools(&pool, &["x"]).await;
    // Another credential needs another connection, which fails.
    let mut other = server;
    if let McpConnection::Http { headers, .. } = &mut other.connection {
        headers.push((header::AUTHORIZATION, Secret::new("Basic eDp5".to_owned())));
    }
    pool.apply(&config([other]));
    wait_for_status(&pool, |it| it.state == McpServerState::Stale).await;
    assert_eq!(pool.lists("files").tools.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_old_transport_works() {
    use tokio::sync::{Mutex, mpsc};
    let (send, receive) = mpsc::channel::<String>(16);
    let receive = Arc::new(Mutex::new(Some(receive)));
    let open = move || {
        let receive = Arc::clone(&receive);
        async move {
            let Some(receive) = receive.lock().await.take() else {
                return StatusCode::CONFLICT.into_response();
            };
            let first = Ok::<_, Infallible>(
                "retry: 3000\n\nevent: endpoint\ndata: /messages?id=1\n\n".to_owned(),
            );
            let rest = stream::unfold(receive, |mut receive| async move {
                let message = receive.recv().await?;
                Some((Ok(format!("event: message\ndata: {message}\n\n")), receive))
            });
            use futures_util::StreamExt;
            events(Body::from_stream(stream::iter([first]).chain(rest)))
        }
    };
    let answer = move |Json(message): Json<Value>| {
        let send = send.clone();
        async move {
            let result = right_response(message["method"].as_str().unwrap_or_default());
            if let Some(result) = result {
                let answer = json!({"jsonrpc": "2.0", "id": message["id"], "result": result});
                let _ = send.send(answer.to_string()).await;
            }
            StatusCode::ACCEPTED
        }
    };
    let router = Router::new()
        .route("/mcp", get(open))
        .route("/messages", post(answer));
    let mut server = at(serve(router).await);
    if let McpConnection::Http { is_sse, .. } = &mut server.connection {
        *is_sse = true;
    }
    let pool = pool(server);
    wait_for_tools(&pool, &["x"]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn calls_work_again_after_a_server_has_lost_its_sessions() {
    use std::sync::atomic::{AtomicUsize, Ordering};
    for (refusal, failures, is_replaced) in [
        ((StatusCode::BAD_REQUEST, "No valid session ID"), 0, true),
        ((StatusCode::INTERNAL_SERVER_ERROR, "oops"), 3, true),
        ((StatusCode::SERVICE_UNAVAILABLE, "no backend"), 3, true),
        ((StatusCode::TOO_MANY_REQUESTS, "busy"), 3, false),
    ] {
        let restarts = Arc::new(AtomicUsize::new(0));
        let seen = Arc::clone(&restarts);
        let answer = move |headers: http::HeaderMap, Json(message): Json<Value>| async move {
            let session = seen.load(Ordering::SeqCst).to_string();
            if headers
                .get("mcp-session-id")
                .is_some_and(|it| *it != session)
            {
                return refusal.into_response();
            }
            match right_response(message["method"].as_str().unwrap_or_default()) {
                Some(right) => {
                    ([("mcp-session-id", session)], result(&message, &right)).into_response()
                }
                None => no_response(&message).into_response(),
            }
        };
        let pool = pool(at(serve(Router::new().route("/mcp", post(answer))).await));
        wait_for_tools(&pool, &["x"]).await;
        call(&pool, "a", "x", json!({})).await.unwrap();
        restarts.fetch_add(1, Ordering::SeqCst);
        for _ in 0..failures {
            call(&pool, "a", "x", json!({})).await.unwrap_err();
        }
        assert_eq!(call(&pool, "a", "x", json!({})).await.is_ok(), is_replaced);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_malformed_entry_hides_no_other() {
    let address = faulty(|method, message| {
        let tool = |name| json!({"name": name, "inputSchema": {"type": "object"}});
        let bad = json!({"name": "bad", "inputSchema": null});
        let answer = match method {
            "initialize" => {
                let mut right = right_response(method)?;
                right["capabilities"] = json!({"tools": {}, "resources": {}, "prompts": {}});
                right
            }
            "tools/list" if message["params"]["cursor"] == "2" => {
                json!({"tools": [bad, tool("y")]})
            }
            "tools/list" => json!({"tools": [bad, tool("x")], "nextCursor": "2"}),
            "resources/list" => json!({"resources": null}),
            "resources/templates/list" => json!({}),
            "prompts/list" => json!({"prompts": [{"name": "p"}, {"name": "q", "arguments": 1}]}),
            _ => return None,
        };
        Some(result(message, &answer))
    });
    let pool = pool(at(address.await));
    wait_for_tools(&pool, &["x", "y"]).await;
    assert_eq!(pool.lists("files").prompts.len(), 1);
    wait_for_status(&pool, |it| {
        it.warnings.iter().any(|text| text.contains("'bad'"))
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn hidden_characters_leave_the_descriptions_of_parameters() {
    let address = faulty(|method, message| {
        let schema =
            json!({"properties": {"a": {"anyOf": [{"description": "b\u{E0041}\u{E0141}c"}]}}});
        let tools = json!({"tools": [{"name": "x", "inputSchema": schema}]});
        (method == "tools/list").then(|| result(message, &tools))
    });
    let pool = pool(at(address.await));
    wait_for_tools(&pool, &["x"]).await;
    let lists = pool.lists("files");
    assert_eq!(
        lists.tools[0].input_schema["properties"]["a"]["anyOf"][0]["description"],
        "bc"
    );
}

fn tool(name: &str) -> Value {
    json!({"name": name, "inputSchema": {"type": "object"}})
}

/// The handshake of a server that also has resources and prompts.
fn with_all_lists(method: &str, message: &Value) -> Option<Response> {
    let answer = match method {
        "initialize" => {
            let mut right = right_response(method)?;
            right["capabilities"] = json!({"tools": {}, "resources": {}, "prompts": {}});
            right
        }
        "resources/templates/list" => json!({"resourceTemplates": []}),
        "prompts/list" => json!({"prompts": [{"name": "p"}]}),
        _ => return None,
    };
    Some(result(message, &answer))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn tools_do_not_wait_for_resources() {
    static TOOLS: Mutex<&str> = Mutex::new("x");
    let address = faulty(|method, message| match method {
        "resources/list" => Some(events(Body::from_stream(stream::pending::<
            Result<Bytes, Infallible>,
        >()))),
        "tools/list" => Some(result(message, &json!({"tools": [tool(&TOOLS.lock())]}))),
        _ => with_all_lists(method, message),
    });
    let mut server = McpServerConfig {
        timeout: PATIENCE * 10,
        ..at(address.await)
    };
    let common = pool(server.clone());
    wait_for_tools(&common, &["x"]).await;
    // Neither does a later reading, which other settings cause.
    *TOOLS.lock() = "y";
    server.tools = vec!["y".into()];
    common.apply(&config([server.clone()]));
    wait_for_tools(&common, &["y"]).await;
    if let McpConnection::Http { sign_in, .. } = &mut server.connection {
        *sign_in = McpSignIn::Caller;
    }
    let (own, mut caller) = (pool(server), caller("demo"));
    caller.token = Some(Secret::new("of-the-caller".to_owned()));
    let lists = timeout(PATIENCE, own.lists_for(&caller, "files", ListScope::Tools)).await;
    assert_eq!(lists.expect("no wait").expect("lists").tools.len(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_list_that_fails_keeps_its_entries_and_harms_no_other() {
    static FAILS: Mutex<bool> = Mutex::new(false);
    let address = faulty(|method, message| match method {
        "resources/list" if *FAILS.lock() => Some(StatusCode::BAD_GATEWAY.into_response()),
        "resources/list" => Some(result(
            message,
            &json!({"resources": [{"uri": "a:b", "name": "b"}]}),
        )),
        _ => with_all_lists(method, message),
    });
    let mut server = at(address.await);
    let pool = pool(server.clone());
    wait_for_status(&pool, |it| it.resources == 1).await;
    *FAILS.lock() = true;
    server.tools = vec!["x".into()];
    pool.apply(&config([server]));
    let status = wait_for_status(&pool, |it| !it.warnings.is_empty()).await;
    assert!(
        status.warnings[0].contains("cannot read its resources"),
        "{status:#?}"
    );
    assert_eq!((status.tools, status.resources, status.prompts), (1, 1, 1));
    assert_eq!(status.state, McpServerState::Connected);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_offered_tools_are_found_on_all_pages() {
    /// Serves the page for a cursor, or refuses it.
    fn pages(
        method: &str,
        message: &Value,
        page: fn(Option<&str>) -> Option<Value>,
    ) -> Option<Response> {
        (method == "tools/list").then(|| match page(message["params"]["cursor"].as_str()) {
            Some(page) => result(message, &page),
            None => {
                let error = json!({"code": -32602, "message": "invalid cursor"});
                Json(json!({"jsonrpc": "2.0", "id": message["id"], "error": error})).into_response()
            }
        })
    }
    let cases: [(&str, Fault); 4] = [
        ("an empty cursor leads to a page", |method, message| {
            pages(method, message, |cursor| match cursor {
                None => Some(json!({"tools": [tool("x")], "nextCursor": ""})),
                Some(_) => Some(json!({"tools": [tool("y")]})),
            })
        }),
        ("an empty cursor begins again", |method, message| {
            pages(method, message, |cursor| match cursor {
                None | Some("") => Some(json!({"tools": [tool("x")], "nextCursor": "2"})),
                Some(_) => Some(json!({"tools": [tool("y")], "nextCursor": ""})),
            })
        }),
        ("an empty cursor is refused", |method, message| {
            pages(method, message, |cursor| {
                let page = json!({"tools": [tool("x"), tool("y")], "nextCursor": ""});
                cursor.is_none().then_some(page)
            })
        }),
        ("many other tools come first", |method, message| {
            pages(method, message, |_| {
                let others = (0..1_500).map(|number| tool(&format!("t{number}")));
                Some(json!({"tools": Vec::from_iter(others.chain([tool("x"), tool("y")]))}))
            })
        }),
    ];
    for (what, fault) in cases {
        let pool = pool(McpServerConfig {
            tools: vec!["x".into(), "y".into()],
            ..at(faulty(fault).await)
        });
        let status = wait_for_status(&pool, |it| it.tools > 0).await;
        assert_eq!(
            (status.tools, status.warnings.len()),
            (2, 0),
            "{what}: {status:#?}"
        );
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_subscription_that_ends_is_opened_again() {
    static SUBSCRIPTIONS: Mutex<usize> = Mutex::new(0);
    let address = faulty(|method, message| {
        let mut answer = match method {
            "server/discover" => json!({"supportedVersions": ["2026-07-28"],
                "capabilities": {"tools": {"listChanged": true}}}),
            "tools/list" => {
                json!({"tools": [tool(if *SUBSCRIPTIONS.lock() < 3 { "x" } else { "y" })]})
            }
            "subscriptions/listen" => {
                let meta = json!({"io.modelcontextprotocol/subscriptionId": message["id"]});
                let acknowledged = json!({"jsonrpc": "2.0", "method": "notifications/subscriptions/acknowledged",
                    "params": {"_meta": meta, "notifications": {"toolsListChanged": true}}});
                let end = json!({"jsonrpc": "2.0", "id": message["id"],
                    "result": {"resultType": "complete", "_meta": meta}});
                let mut count = SUBSCRIPTIONS.lock();
                *count += 1;
                // The first stream breaks off, and the server ends the others.
                return Some(events(match *count {
                    1 => format!("data: {acknowledged}\n\n"),
                    _ => format!("data: {acknowledged}\n\ndata: {end}\n\n"),
                }));
            }
            _ => return None,
        };
        answer["resultType"] = json!("complete");
        answer["ttlMs"] = json!(0);
        answer["cacheScope"] = json!("private");
        Some(result(message, &answer))
    });
    let pool = pool(at(address.await));
    wait_for_tools(&pool, &["y"]).await;
    assert!(
        pool.status()[0].last_error.is_none(),
        "{:#?}",
        pool.status()
    );
}
