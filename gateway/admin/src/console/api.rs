//! Calls the admin API in the same process, with the credentials of the browser.
//!
//! So a page shows and changes only what its reader may, and every change is in the audit log.

use std::net::IpAddr;
use std::sync::Arc;

use arc_swap::ArcSwap;
use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{ConnectInfo, FromRequestParts};
use axum::response::{IntoResponse, Redirect, Response};
use gateway_config::live::LiveConfig;
use gateway_entities::PointerProblem;
use gateway_protocol::percent_encoded;
use http::request::Parts;
use http::{HeaderMap, HeaderName, Method, Request, StatusCode, header};
use maud::{Markup, html};
use policy::{Clock, TimeZone, Timestamp};
use serde::de::DeserializeOwned;
use serde_json::Value;
use tower_service::Service;

use super::page::Page;
use super::widgets::problems;
use crate::client::url;
use crate::identity::Identity;
use crate::session::cookie_of;
use crate::status::Status;

/// The headers that identify the caller and the page.
const FORWARDED: [HeaderName; 4] = [
    header::AUTHORIZATION,
    header::COOKIE,
    header::ORIGIN,
    header::HOST,
];

/// Largest response of the API.
const MOST_BYTES: usize = 64 << 20;

/// What the pages use.
#[derive(Clone)]
pub(super) struct ConsoleState {
    /// The routes of the API.
    pub(super) api: Router,
    pub(super) clock: Arc<dyn Clock>,
    /// Knows where people have accounts.
    pub(super) live: Arc<ArcSwap<LiveConfig>>,
}

/// The API, as the reader of the page may use it.
#[derive(Clone, Debug)]
pub(super) struct Api {
    routes: Router,
    headers: HeaderMap,
    peer: Option<ConnectInfo<IpAddr>>,
    /// Where the reader returns after signing in.
    page: String,
    pub(super) now: Timestamp,
    pub(super) me: Arc<Identity>,
    /// True if this node belongs to a hub with edge sites.
    pub(super) has_sites: bool,
    /// The parameters of the page that are not empty.
    pub(super) query: Vec<(String, String)>,
}

/// A page of a list.
#[derive(serde::Deserialize)]
pub(super) struct Listed<T> {
    pub(super) data: Vec<T>,
    pub(super) next: Option<String>,
}

/// The API refused a call.
#[derive(Debug)]
pub(super) struct ApiRefusal {
    pub(super) status: StatusCode,
    me: Arc<Identity>,
    /// What is wrong, and with which field.
    pub(super) messages: Vec<String>,
    /// The same for a form, which shows each problem at its field.
    pub(super) problems: Vec<PointerProblem>,
    page: String,
}

impl FromRequestParts<ConsoleState> for Api {
    type Rejection = ApiRefusal;

    async fn from_request_parts(
        parts: &mut Parts,
        state: &ConsoleState,
    ) -> Result<Self, ApiRefusal> {
        let mut headers = HeaderMap::new();
        for name in FORWARDED {
            for value in parts.headers.get_all(&name) {
                headers.append(&name, value.clone());
            }
        }
        let page = parts.uri.path_and_query();
        let query =
            form_urlencoded::parse(parts.uri.query().unwrap_or_default().as_bytes()).into_owned();
        let api = Api {
            me: Arc::default(),
            query: query.filter(|(_, value)| !value.is_empty()).collect(),
            routes: state.api.clone(),
            now: state.clock.now(),
            has_sites: !state.live.load().sites.0.is_empty(),
            headers,
            peer: parts.extensions.get().copied(),
            page: page.map_or("/", |page| page.as_str()).to_owned(),
        };
        Ok(Api {
            me: Arc::new(api.get("/me").await?),
            ..api
        })
    }
}

impl Api {
    pub(super) fn page(&self, title: impl Into<String>, content: Markup) -> Page {
        Page::new(title, content).with_menu(&self.me, &self.page)
    }

    /// A parameter of the page; empty if it is absent.
    pub(super) fn parameter(&self, name: &str) -> &str {
        self.query
            .iter()
            .find(|it| it.0 == name)
            .map_or("", |it| &it.1)
    }

    /// The time zone that the page's address names, or else that of the browser, or else UTC.
    pub(super) fn zone(&self) -> TimeZone {
        let of_browser = || cookie_of(&self.headers, "tyr_timezone")?.parse().ok();
        self.parameter("timezone")
            .parse()
            .ok()
            .or_else(of_browser)
            .unwrap_or(TimeZone::UTC)
    }

    /// Returns `path` with these parameters of the page, and `more`.
    pub(super) fn url_with(&self, path: &str, names: &[&str], more: &[(&str, &str)]) -> String {
        let own = names.iter().map(|name| (*name, self.parameter(name)));
        url(path, own.chain(more.iter().copied()))
    }

    /// Reads a path that needs the store, without waiting for one that is known to be down.
    pub(super) async fn read_stored<T: DeserializeOwned>(
        &self,
        status: &Status,
        path: &str,
    ) -> Result<T, ApiRefusal> {
        let message = "Usage figures are unavailable until the database is back.";
        if status.has_store {
            self.get(path).await
        } else {
            Err(self.refusal(StatusCode::SERVICE_UNAVAILABLE, vec![message.to_owned()]))
        }
    }

    /// Makes a write fail if the entity no longer has this revision.
    pub(super) fn if_match(mut self, revision: Option<u64>) -> Self {
        let tag = revision.and_then(|revision| format!("\"{revision}\"").parse().ok());
        if let Some(tag) = tag {
            self.headers.insert(header::IF_MATCH, tag);
        }
        self
    }

    /// Reads a path below `/api`.
    pub(super) async fn get<T: DeserializeOwned>(&self, path: &str) -> Result<T, ApiRefusal> {
        self.call(Method::GET, path, None).await
    }

    /// Posts a body to a path below `/api`.
    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<T, ApiRefusal> {
        self.call(Method::POST, path, Some(body)).await
    }

    /// Calls a path below `/api`.
    pub(super) async fn call<T: DeserializeOwned>(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<T, ApiRefusal> {
        let bytes = self.send(method, path, body).await?.into_body();
        // An empty response has no value.
        let bytes = if bytes.is_empty() {
            b"null"
        } else {
            &bytes[..]
        };
        serde_json::from_slice(bytes).map_err(|error| {
            tracing::error!(path, %error, "the console cannot read a response of the admin API");
            self.refusal(StatusCode::INTERNAL_SERVER_ERROR, vec![error.to_string()])
        })
    }

    /// Returns a successful response.
    pub(super) async fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<bytes::Bytes>, ApiRefusal> {
        let (head, body) = self.open(method, path, body).await?.into_parts();
        let bytes = to_bytes(body, MOST_BYTES)
            .await
            .map_err(|_| self.failed())?;
        Ok(Response::from_parts(head, bytes))
    }

    /// The same, without waiting for its body.
    pub(super) async fn open(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Response<Body>, ApiRefusal> {
        let body = body.map_or_else(Body::empty, |body| Body::from(body.to_string()));
        let mut request = Request::new(body);
        *request.method_mut() = method;
        *request.uri_mut() = path.parse().map_err(|_| self.failed())?;
        *request.headers_mut() = self.headers.clone();
        if let Some(peer) = self.peer {
            request.extensions_mut().insert(peer);
        }
        let response = match self.routes.clone().call(request).await {
            Ok(response) => response,
            Err(never) => match never {},
        };
        let status = response.status();
        match status {
            _ if status.is_success() => Ok(response),
            StatusCode::PRECONDITION_FAILED => {
                let message =
                    "It was changed after you opened it. Open it again, and repeat your change.";
                Err(self.refusal(status, vec![message.to_owned()]))
            }
            _ => {
                let bytes = to_bytes(response.into_body(), MOST_BYTES).await;
                let problems = problems_in(&bytes.map_err(|_| self.failed())?);
                let messages = problems
                    .iter()
                    .map(|problem| match problem.pointer.as_str() {
                        "" => problem.message.clone(),
                        pointer => format!("{pointer}: {}", problem.message),
                    });
                let refusal = self.refusal(status, messages.collect());
                Err(ApiRefusal {
                    problems,
                    ..refusal
                })
            }
        }
    }

    pub(super) fn not_found(&self, message: &str) -> ApiRefusal {
        self.refusal(StatusCode::NOT_FOUND, vec![message.to_owned()])
    }

    fn failed(&self) -> ApiRefusal {
        let message = "the admin API did not respond; see the log of this node".to_owned();
        self.refusal(StatusCode::INTERNAL_SERVER_ERROR, vec![message])
    }

    pub(super) fn refusal(&self, status: StatusCode, messages: Vec<String>) -> ApiRefusal {
        ApiRefusal {
            status,
            problems: messages
                .iter()
                .map(|message| PointerProblem::new("", message))
                .collect(),
            messages,
            page: self.page.clone(),
            me: Arc::clone(&self.me),
        }
    }
}

/// Returns the problems of an error response, or its message.
fn problems_in(body: &[u8]) -> Vec<PointerProblem> {
    let body: Value = serde_json::from_slice(body).unwrap_or_default();
    let problem = |pointer: Option<&str>, source: &Value| PointerProblem {
        pointer: pointer.unwrap_or_default().to_owned(),
        message: source["message"].as_str().unwrap_or_default().to_owned(),
        missing: source["missing"].as_str().map(str::to_owned),
    };
    match body["problems"]
        .as_array()
        .filter(|problems| !problems.is_empty())
    {
        Some(problems) => problems
            .iter()
            .map(|source| problem(source["pointer"].as_str(), source))
            .collect(),
        None => vec![problem(
            (body["error"]["type"] == "exists").then_some("/name"),
            &body["error"],
        )],
    }
}

impl IntoResponse for ApiRefusal {
    fn into_response(self) -> Response {
        if self.status == StatusCode::UNAUTHORIZED {
            let next = percent_encoded(&self.page);
            return Redirect::to(&format!("/sign-in?next={next}")).into_response();
        }
        let content = html! {
            (problems(&self.messages))
            p { a href=(self.page) { "Try again" } }
        };
        (
            self.status,
            Page::new(self.status.canonical_reason().unwrap_or_default(), content)
                .with_menu(&self.me, &self.page),
        )
            .into_response()
    }
}
