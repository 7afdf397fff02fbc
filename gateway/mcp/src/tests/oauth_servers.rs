//! Servers that want tokens.

use std::sync::atomic::{AtomicUsize, Ordering};

use axum::extract::{Form, Request};
use axum::middleware::{self, Next};
use axum::response::IntoResponse;
use axum::routing::{get, post};
use axum::{Json, Router};
use http::{HeaderMap, StatusCode, header};
use serde_json::json;

use super::*;
use crate::{OauthClient, OauthIssuer};

/// An MCP server whose requests need the newest token, and its authorization server, which
/// issues `token-1`, `token-2` and so on.
async fn guarded() -> (SocketAddr, Arc<AtomicUsize>) {
    let issued = Arc::new(AtomicUsize::new(0));
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let address = listener.local_addr().expect("an address");
    let base = format!("http://{address}");
    let resource = json!({"resource": format!("{base}/mcp/"), "authorization_servers": [base]});
    let metadata = json!({"issuer": base, "token_endpoint": format!("{base}/token"),
        "token_endpoint_auth_methods_supported": ["client_secret_basic"]});
    let count = Arc::clone(&issued);
    let token = move |headers: HeaderMap, Form(form): Form<BTreeMap<String, String>>| async move {
        assert_eq!(headers[header::USER_AGENT], "tyr");
        // `tyr:p%40ss` in Base64.
        let is_known = headers
            .get(header::AUTHORIZATION)
            .is_some_and(|it| it == "Basic dHlyOnAlNDBzcw==");
        let is_asked = form["grant_type"] == "client_credentials"
            && form.get("resource").is_some_and(|it| it.ends_with("/mcp/"));
        // A client of Microsoft Entra's kind, whose secret has to be in the body.
        let is_other = form.get("client_secret").is_some_and(|it| it == "in-body")
            && !form.contains_key("resource");
        if !(is_other || is_known && is_asked) {
            let error = json!({"error": "invalid_client", "error_description": "p@ss is wrong"});
            return (StatusCode::UNAUTHORIZED, Json(error)).into_response();
        }
        let number = count.fetch_add(1, Ordering::SeqCst) + 1;
        let lifetime = if is_other { json!("3600") } else { json!(3600) };
        let token = json!({"access_token": format!("token-{number}"), "token_type": "Bearer",
            "expires_in": lifetime, "refresh_token": "expired"});
        Json(token).into_response()
    };
    let newest = Arc::clone(&issued);
    let guard = move |request: Request, next: Next| {
        let wanted = format!("Bearer token-{}", newest.load(Ordering::SeqCst));
        async move {
            let given = request.headers().get(header::AUTHORIZATION);
            if given.is_some_and(|given| *given == *wanted) {
                next.run(request).await
            } else {
                StatusCode::UNAUTHORIZED.into_response()
            }
        }
    };
    let answer = |Json(message): Json<Value>| async move {
        let result = match message["method"].as_str().unwrap_or_default() {
            "initialize" => json!({"protocolVersion": "2025-11-25", "capabilities": {"tools": {}},
                "serverInfo": {"name": "guarded", "version": "1"}}),
            "tools/list" => json!({"tools": [{"name": "x", "inputSchema": {}}]}),
            "tools/call" => json!({"content": []}),
            _ => return no_response(&message).into_response(),
        };
        Json(json!({"jsonrpc": "2.0", "id": message["id"], "result": result})).into_response()
    };
    let router = Router::new()
        .route("/mcp", post(answer))
        .route_layer(middleware::from_fn(guard))
        .route(
            "/.well-known/oauth-protected-resource/mcp",
            get(|| async { Json(resource) }),
        )
        .route(
            "/.well-known/oauth-authorization-server",
            get(|| async { Json(metadata) }),
        )
        .route("/token", post(token));
    tokio::spawn(async move { axum::serve(listener, router).await });
    (address, issued)
}

fn signing_in(address: SocketAddr, with: McpSignIn) -> McpServerConfig {
    let mut server = at(address);
    if let McpConnection::Http { sign_in, .. } = &mut server.connection {
        *sign_in = with;
    }
    server
}

fn issuer(address: SocketAddr) -> OauthIssuer {
    OauthIssuer::Issuer(format!("http://{address}").parse().expect("a URL"))
}

fn client(address: SocketAddr, secret: &str) -> McpSignIn {
    McpSignIn::Oauth(OauthClient {
        client_id: "tyr".to_owned(),
        client_secret: Some(Secret::new(secret.to_owned())),
        refresh_token: None,
        issuer: Some(issuer(address)),
        scopes: Vec::new(),
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_is_found_used_and_replaced() {
    let (address, issued) = guarded().await;
    let pool = pool(signing_in(address, client(address, "p@ss")));
    wait_for_tools(&pool, &["x"]).await;
    call(&pool, "demo", "x", json!({})).await.expect("a result");
    assert_eq!(
        issued.load(Ordering::SeqCst),
        1,
        "all connections share the token"
    );
    // The server forgets it.
    issued.fetch_add(1, Ordering::SeqCst);
    call(&pool, "demo", "x", json!({}))
        .await
        .expect("a result with a new token");
    assert_eq!(issued.load(Ordering::SeqCst), 3);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_secret_goes_in_the_body_and_a_scope_names_the_resource() {
    let (address, _) = guarded().await;
    let url = format!("http://{address}/token").parse().expect("a URL");
    for issuer in [OauthIssuer::TokenUrl(url), issuer(address)] {
        let client = McpSignIn::Oauth(OauthClient {
            client_id: "tyr".to_owned(),
            client_secret: Some(Secret::new("in-body".to_owned())),
            refresh_token: None,
            issuer: Some(issuer),
            scopes: vec!["api://crm/.default".to_owned()],
        });
        wait_for_tools(&pool(signing_in(address, client)), &["x"]).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_refused_client_is_reported_without_its_secret() {
    let (address, _) = guarded().await;
    let pool = pool(signing_in(address, client(address, "wrong-secret")));
    let status = wait_for_status(&pool, |it| it.last_error.is_some()).await;
    let error = status.last_error.unwrap_or_default();
    assert!(
        error.contains("refused to issue a token: invalid_client"),
        "{error}"
    );
    assert!(
        !error.contains("wrong-secret") && !error.contains("p@ss"),
        "{error}"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn callers_use_their_own_tokens() {
    let (address, issued) = guarded().await;
    issued.store(7, Ordering::SeqCst);
    let pool = pool(signing_in(address, McpSignIn::Caller));
    assert_eq!(pool.status()[0].state, McpServerState::PerCaller);
    let caller = |token: &str| McpCaller {
        token: Some(Secret::new(token.to_owned())),
        ..caller("demo")
    };
    let good = caller("token-7");
    let lists = pool
        .lists_for(&good, "files", ListScope::All)
        .await
        .expect("lists");
    assert_eq!(lists.tools.len(), 1);
    call_as(&pool, &good, "x", json!({}))
        .await
        .expect("a result");
    for bad in [caller("token-8"), super::caller("demo")] {
        let refused = call_as(&pool, &bad, "x", json!({})).await;
        assert!(
            matches!(refused, Err(McpError::Unauthorized { .. })),
            "{refused:?}"
        );
    }
    assert!(
        pool.lists("files").tools.is_empty(),
        "nobody sees the list of another"
    );
}
