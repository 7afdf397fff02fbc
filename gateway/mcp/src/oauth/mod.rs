//! Tokens that an OAuth 2.1 authorization server issues to this gateway.
//!
//! A token is renewed in the background well before it expires. Calls use the current token, and wait only if
//! there is no valid token. One token request runs at a time. With a refresh token, the nodes take turns
//! under a lease and share the access token, because a refresh token may work only once.
//!
//! For example, a token that lasts 60 minutes is renewed after 50. If every renewal fails, calls use it until
//! 5 seconds before it expires.

mod grant;
mod metadata;

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use gateway_net::clock::{self, SystemClock};
use gateway_net::upstream::{
    ClientPool, ClientTls, EgressRule, Renewal, Secret, SendError, UpstreamError, oauth_error_code,
    oauth_token_request, token_seconds,
};
pub(crate) use grant::Grants;
use grant::{AccessToken, Grant, Turn};
pub use grant::{GrantRecord, GrantStore, GrantStoreError};
use http::{HeaderValue, Request, StatusCode, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use metadata::TokenEndpoint;
use parking_lot::Mutex;
use policy::{Clock, Timestamp};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use thiserror::Error;

use crate::config::{OauthClient, OauthIssuer};
use crate::http::{CONNECT_TIME, bearer};

/// Timeout of one request to an authorization server.
const CALL_TIME: Duration = Duration::from_secs(10);
/// The maximum size of a response from an authorization server, in bytes.
const DOCUMENT_MAX: usize = 256 * 1024;
/// A token is not used this close to its expiry, because it could expire while the request travels.
const MARGIN: Duration = Duration::from_secs(5);
/// A token lifetime above this value is capped to it.
const LIFETIME_MAX: Duration = Duration::from_secs(365 * 86_400);

/// Why there is no token. The texts contain no secret.
#[derive(Debug, Error)]
pub(crate) enum OauthError {
    #[error("cannot reach {host}: {source}")]
    Send { host: String, source: SendError },
    #[error("{host} returned status {status}")]
    Status { host: String, status: StatusCode },
    #[error("{host} refused to issue a token: {code}")]
    Refused { host: String, code: String },
    #[error("the response of {host} is not valid: {reason}")]
    Invalid { host: String, reason: &'static str },
    #[error("{host} did not respond in time")]
    TimedOut { host: String },
    #[error("no token is requested until `auth.issuer` or `auth.token_url` is set")]
    NoIssuer,
    #[error("'{0}' is not a valid https URL")]
    Url(String),
    #[error(transparent)]
    Client(#[from] UpstreamError),
    #[error("cannot take the lease of the refresh token: {0}")]
    Lease(#[from] GrantStoreError),
    #[error("{0}")]
    Waiting(Arc<str>),
}

/// The current token of one MCP server.
pub(crate) struct OauthCredential {
    client: OauthClient,
    /// The refresh token that all nodes share, or `None` for the client credentials grant.
    grant: Option<Arc<Grant>>,
    /// The URL of the MCP server.
    resource: Uri,
    calls: DocumentClient,
    state: Mutex<TokenState>,
    /// The known token endpoint. The lock is held during a token request, so that only one runs at a time.
    fetching: tokio::sync::Mutex<Option<TokenEndpoint>>,
}

struct TokenState {
    renewal: Renewal,
    current: Option<IssuedToken>,
    /// The last access token, even if it has expired or was refused.
    last_token: Option<Secret>,
    last_error: Option<Arc<str>>,
}

struct IssuedToken {
    header: HeaderValue,
    valid_until: Option<Instant>,
}

/// The JSON body of a successful response from a token endpoint (RFC 6749, section 5.1).
#[derive(Deserialize)]
struct TokenResponse {
    access_token: String,
    token_type: Option<String>,
    #[serde(default)]
    expires_in: serde_json::Value,
    refresh_token: Option<String>,
}

/// Sends requests to authorization servers.
struct DocumentClient {
    clients: Arc<ClientPool>,
    egress: EgressRule,
}

impl OauthError {
    /// Returns true if the authorization server may have refused the way in which the client authenticated.
    fn is_about_client(&self) -> bool {
        match self {
            OauthError::Refused { code, .. } => {
                matches!(
                    code.as_str(),
                    "invalid_client" | "invalid_request" | "unauthorized_client"
                )
            }
            OauthError::Status { status, .. } => matches!(status.as_u16(), 400 | 401),
            _ => false,
        }
    }
}

impl OauthCredential {
    pub(crate) fn new(
        client: OauthClient,
        grant: Option<Arc<Grant>>,
        resource: &Uri,
        egress: EgressRule,
        clients: Arc<ClientPool>,
    ) -> Self {
        OauthCredential {
            state: Mutex::new(TokenState {
                renewal: Renewal::starting(clock::monotonic()),
                current: None,
                last_token: None,
                last_error: None,
            }),
            client,
            grant,
            resource: resource.clone(),
            calls: DocumentClient { clients, egress },
            fetching: tokio::sync::Mutex::default(),
        }
    }

    /// Returns the `Authorization` header with the current token, and waits for a token if there is none.
    pub(crate) async fn token(self: &Arc<Self>) -> Result<HeaderValue, OauthError> {
        if let Some(header) = self.current() {
            return Ok(header);
        }
        // Fetch in a separate task, so that a cancelled caller cannot lose the rotated refresh token.
        let credential = Arc::clone(self);
        let waiting = tokio::spawn(async move { credential.wait_for_token().await });
        waiting
            .await
            .map_err(|error| OauthError::Waiting(error.to_string().into()))?
    }

    async fn wait_for_token(&self) -> Result<HeaderValue, OauthError> {
        let endpoint = self.fetching.lock().await;
        if let Some(header) = self.current() {
            return Ok(header);
        }
        if !self.take_due() {
            let last = self.state.lock().last_error.clone();
            return Err(OauthError::Waiting(
                last.unwrap_or_else(|| "there is no token".into()),
            ));
        }
        self.fetch(endpoint).await
    }

    /// Saves a rotated refresh token and renews the access token, if either is due.
    pub(crate) async fn renew_if_due(&self) {
        if let Some(grant) = &self.grant {
            grant.save_if_due().await;
        }
        let Ok(endpoint) = self.fetching.try_lock() else {
            return;
        };
        if self.take_due() {
            // `fetch` stores its error for the next call that needs a token.
            let _ = self.fetch(endpoint).await;
        }
    }

    /// Returns true if it is time to request a token, which the caller then does.
    fn take_due(&self) -> bool {
        let now = clock::monotonic();
        let mut state = self.state.lock();
        state.renewal.take_due(now, Duration::ZERO, || false)
    }

    /// The server has refused a request with this header, so another token is needed.
    pub(crate) fn refused(&self, header: &HeaderValue) {
        let mut state = self.state.lock();
        if state
            .current
            .as_ref()
            .is_some_and(|current| current.header == *header)
        {
            state.current = None;
            state.renewal = Renewal::starting(clock::monotonic());
        }
    }

    /// The header with the current token, if there is one.
    pub(crate) fn current(&self) -> Option<HeaderValue> {
        let now = clock::monotonic();
        let state = self.state.lock();
        let current = state.current.as_ref();
        let current = current.filter(|it| it.valid_until.is_none_or(|until| now < until));
        current.map(|current| current.header.clone())
    }

    async fn fetch(
        &self,
        mut endpoint: tokio::sync::MutexGuard<'_, Option<TokenEndpoint>>,
    ) -> Result<HeaderValue, OauthError> {
        let fetched = self.obtain(&mut endpoint).await;
        let now = clock::monotonic();
        let mut state = self.state.lock();
        match fetched {
            Ok((header, access)) => {
                let lifetime = time_left(&access);
                state.renewal.succeeded(now, lifetime);
                state.current = Some(IssuedToken {
                    header: header.clone(),
                    valid_until: lifetime.map(|it| now + it.saturating_sub(MARGIN)),
                });
                state.last_token = Some(Secret::new(access.token));
                state.last_error = None;
                Ok(header)
            }
            Err(error) => {
                // Forget the token endpoint, because the issuer's metadata may have changed.
                *endpoint = None;
                state.last_error = Some(error.to_string().into());
                if state.renewal.failed(now) {
                    tracing::warn!(server = %self.resource, %error,
                        "cannot get a token for an MCP server");
                }
                Err(error)
            }
        }
    }

    async fn obtain(
        &self,
        known: &mut Option<TokenEndpoint>,
    ) -> Result<(HeaderValue, AccessToken), OauthError> {
        let endpoint = match (&known, &self.client.issuer) {
            (Some(known), _) => known.clone(),
            (None, Some(OauthIssuer::TokenUrl(url))) => TokenEndpoint::at(url.clone()),
            (None, Some(OauthIssuer::Issuer(issuer))) => TokenEndpoint {
                resource: metadata::resource_name(&self.calls, &self.resource).await,
                ..metadata::of_issuer(&self.calls, &issuer.to_string()).await?
            },
            (None, None) => return Err(OauthError::NoIssuer),
        };
        let endpoint = known.insert(endpoint);
        let access = match &self.grant {
            Some(grant) => self.refresh(grant, endpoint).await?,
            // A refresh token in the response is ignored, because client credentials stay valid longer.
            None => self.request_token(endpoint, None).await?.0,
        };
        let header = bearer(&Secret::new(access.token.clone()));
        let (host, reason) = (host(&endpoint.url), "the token cannot be sent");
        Ok((header.ok_or(OauthError::Invalid { host, reason })?, access))
    }

    /// Returns an access token that another node has just obtained, or uses the refresh token to get one for
    /// all nodes.
    async fn refresh(
        &self,
        grant: &Arc<Grant>,
        endpoint: &mut TokenEndpoint,
    ) -> Result<AccessToken, OauthError> {
        let (audience, last) = (self.audience(), self.state.lock().last_token.clone());
        let is_usable = move |access: &AccessToken| {
            access.audience == audience
                && last
                    .as_ref()
                    .is_none_or(|last| last.expose() != access.token)
                && time_left(access).is_none_or(|left| left > 2 * MARGIN)
        };
        let _refreshing = grant.refreshing.lock().await;
        let refresh_token = match grant.turn(is_usable).await? {
            Turn::Use(access) => return Ok(access),
            Turn::Refresh(token) => token,
        };
        let issued = self.request_token(endpoint, Some(&refresh_token)).await;
        let access = issued.map(|(access, next)| {
            grant.refreshed(access.clone(), next);
            access
        });
        grant.finish().await;
        access
    }

    fn audience(&self) -> String {
        format!("{} {}", self.resource, self.client.scopes.join(" "))
    }

    /// Returns an access token, and the refresh token that came with it.
    async fn request_token(
        &self,
        endpoint: &mut TokenEndpoint,
        refresh_token: Option<&Secret>,
    ) -> Result<(AccessToken, Option<String>), OauthError> {
        let began = SystemClock.now();
        let request = self.token_request(endpoint, refresh_token);
        let mut response = self.calls.document(request).await;
        // Metadata does not say which method this client must use. If Basic authentication is refused, retry
        // with the secret in the body.
        let has_header = endpoint.takes_basic && self.client.client_secret.is_some();
        if has_header && response.as_ref().is_err_and(OauthError::is_about_client) {
            endpoint.takes_basic = false;
            let request = self.token_request(endpoint, refresh_token);
            response = self.calls.document(request).await;
        }
        let response: TokenResponse = response?;
        let is_bearer = |kind: &String| kind.eq_ignore_ascii_case("bearer");
        if !response.token_type.as_ref().is_none_or(is_bearer) {
            let (host, reason) = (host(&endpoint.url), "the token is not a bearer token");
            return Err(OauthError::Invalid { host, reason });
        }
        let lifetime = token_seconds(&response.expires_in).map(|seconds| {
            Duration::try_from_secs_f64(seconds).map_or(LIFETIME_MAX, |it| it.min(LIFETIME_MAX))
        });
        let access = AccessToken {
            token: response.access_token,
            audience: self.audience(),
            expires_at: lifetime.map(|it| began.plus(it).0),
        };
        Ok((access, response.refresh_token))
    }

    fn token_request(
        &self,
        endpoint: &TokenEndpoint,
        refresh_token: Option<&Secret>,
    ) -> Request<Full<Bytes>> {
        let mut form = form_urlencoded::Serializer::new(String::new());
        match refresh_token {
            Some(token) => form
                .append_pair("grant_type", "refresh_token")
                .append_pair("refresh_token", token.expose()),
            None => form.append_pair("grant_type", "client_credentials"),
        };
        if !self.client.scopes.is_empty() {
            form.append_pair("scope", &self.client.scopes.join(" "));
        }
        // Microsoft Entra takes the resource from the scopes, and refuses an additional `resource` parameter.
        let has_resource = |it: &String| it.starts_with("api://") || it.ends_with("/.default");
        if !self.client.scopes.iter().any(has_resource) {
            let url = self.resource.to_string();
            form.append_pair("resource", endpoint.resource.as_ref().unwrap_or(&url));
        }
        let (id, secret) = (&self.client.client_id, self.client.client_secret.as_ref());
        let mut request = oauth_token_request(form, id, secret, endpoint.takes_basic);
        *request.uri_mut() = endpoint.url.clone();
        request
    }
}

impl fmt::Debug for OauthCredential {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OauthCredential")
            .field("client", &self.client)
            .finish_non_exhaustive()
    }
}

impl DocumentClient {
    /// Parses an authorization server's URL. Plain `http` is accepted only if private addresses are allowed.
    fn url(&self, text: &str) -> Result<Uri, OauthError> {
        let refuse = || OauthError::Url(text.chars().take(200).collect());
        let uri: Uri = text.parse().map_err(|_| refuse())?;
        let is_plain = uri.scheme_str() == Some("http") && self.egress != EgressRule::PublicOnly;
        let is_usable = uri.scheme_str() == Some("https") || is_plain;
        is_usable.then_some(uri).ok_or_else(refuse)
    }

    /// Sends a request whose response is a JSON document.
    async fn document<T: DeserializeOwned>(
        &self,
        request: Request<Full<Bytes>>,
    ) -> Result<T, OauthError> {
        let host = host(request.uri());
        let exchange = tokio::time::timeout(CALL_TIME, self.exchange(request));
        let timed_out = || OauthError::TimedOut { host: host.clone() };
        let (status, body) = exchange.await.map_err(|_| timed_out())??;
        if status.is_success() {
            let reason = "it is not the expected document";
            return serde_json::from_slice(&body).map_err(|_| OauthError::Invalid { host, reason });
        }
        Err(match oauth_error_code(&body) {
            Some(code) => OauthError::Refused { host, code },
            None => OauthError::Status { host, status },
        })
    }

    async fn exchange(
        &self,
        mut request: Request<Full<Bytes>>,
    ) -> Result<(StatusCode, Bytes), OauthError> {
        let uri = request.uri().clone();
        let json = HeaderValue::from_static("application/json");
        request.headers_mut().insert(header::ACCEPT, json);
        let endpoint = self.clients.server(
            &uri,
            self.egress.clone(),
            CONNECT_TIME,
            ClientTls::default(),
        )?;
        let host = host(&uri);
        let response = endpoint.send(request).await;
        let response = response.map_err(|source| {
            let host = host.clone();
            OauthError::Send { host, source }
        })?;
        let status = response.status();
        let body = Limited::new(response.into_body(), DOCUMENT_MAX)
            .collect()
            .await;
        let reason = "it is incomplete or too long";
        let body = body.map_err(|_| OauthError::Invalid { host, reason })?;
        Ok((status, body.to_bytes()))
    }
}

/// Returns the remaining lifetime of an access token, or `None` if the token does not expire.
fn time_left(access: &AccessToken) -> Option<Duration> {
    Some(
        Timestamp(access.expires_at?)
            .since(SystemClock.now())
            .min(LIFETIME_MAX),
    )
}

fn host(uri: &Uri) -> String {
    uri.authority().map(ToString::to_string).unwrap_or_default()
}
