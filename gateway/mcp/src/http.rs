//! HTTP requests to an MCP server: its headers, its authorization, and no redirects.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use gateway_net::upstream::{ClientPool, Endpoint, ResponseBody, Secret, SendError, UpstreamError};
use http::{
    HeaderMap, HeaderName, HeaderValue, Method, Request, Response, StatusCode, Uri, header,
};
use http_body_util::Full;
use thiserror::Error;

use crate::config::{McpConnection, McpSignIn};
use crate::cookies::CookieJar;
use crate::oauth::{Grants, OauthCredential, OauthError};

/// DNS, TCP and TLS together.
pub(crate) const CONNECT_TIME: Duration = Duration::from_secs(10);

/// Sends requests to one MCP server. Clones share its connections.
#[derive(Clone)]
pub(crate) struct HttpClient {
    endpoint: Endpoint,
    url: Uri,
    headers: Arc<HeaderMap>,
    authorization: Authorization,
    cookies: Arc<CookieJar>,
}

/// What a request is authorized with.
#[derive(Clone, Debug)]
enum Authorization {
    None,
    /// The token of one caller.
    Caller(HeaderValue),
    /// The token that was issued to this gateway.
    Issued(Arc<OauthCredential>),
}

/// Why there is no response to a request.
#[derive(Debug, Error)]
pub(crate) enum HttpError {
    #[error(transparent)]
    Send(#[from] SendError),
    #[error(transparent)]
    Oauth(#[from] OauthError),
    #[error("it redirects to another address, which is not followed")]
    Redirect,
    #[error("it returned status {0}")]
    Status(StatusCode),
    #[error("its response is not valid")]
    Invalid,
}

/// Returns the header that presents a token.
pub(crate) fn bearer(token: &Secret) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(&format!("Bearer {}", token.expose())).ok()?;
    value.set_sensitive(true);
    Some(value)
}

impl HttpClient {
    /// The client of a server; `None` if it is a program. Opens no connection.
    pub(crate) fn new(
        name: &str,
        connection: &McpConnection,
        clients: &Arc<ClientPool>,
        grants: &Grants,
    ) -> Result<Option<Self>, UpstreamError> {
        let McpConnection::Http {
            url,
            query,
            headers,
            sign_in,
            egress,
            tls,
            ..
        } = connection
        else {
            return Ok(None);
        };
        let endpoint = clients.server(url, egress.clone(), CONNECT_TIME, tls.clone())?;
        let authorization = match sign_in {
            McpSignIn::None | McpSignIn::Caller => Authorization::None,
            McpSignIn::Oauth(client) => {
                let clients = Arc::clone(clients);
                let grant = grants.of(name, client);
                let credential =
                    OauthCredential::new(client.clone(), grant, url, egress.clone(), clients);
                Authorization::Issued(Arc::new(credential))
            }
        };
        let headers = headers.iter().filter_map(|(name, value)| {
            let mut value = HeaderValue::from_str(value.expose()).ok()?;
            value.set_sensitive(true);
            Some((name.clone(), value))
        });
        // The configuration has checked that both together are a URL.
        let with_query = |query: &Secret| format!("{url}?{}", query.expose()).parse().ok();
        let whole = query.as_ref().and_then(with_query);
        Ok(Some(HttpClient {
            endpoint,
            url: whole.unwrap_or_else(|| url.clone()),
            headers: Arc::new(headers.collect()),
            authorization,
            cookies: Arc::default(),
        }))
    }

    /// The same client with the token of a caller. `None` if it cannot be sent.
    pub(crate) fn with_token(&self, token: &Secret) -> Option<Self> {
        Some(HttpClient {
            authorization: Authorization::Caller(bearer(token)?),
            ..self.clone()
        })
    }

    /// The same client for a new connection, which has no cookies yet.
    pub(crate) fn without_cookies(self) -> Self {
        HttpClient {
            cookies: Arc::default(),
            ..self
        }
    }

    /// The URL of the server's endpoint. Its query may have a secret.
    pub(crate) fn url(&self) -> &Uri {
        &self.url
    }

    /// The credential that is renewed in the background.
    pub(crate) fn credential(&self) -> Option<&Arc<OauthCredential>> {
        match &self.authorization {
            Authorization::Issued(credential) => Some(credential),
            Authorization::None | Authorization::Caller(_) => None,
        }
    }

    /// Sends a request and returns the head of the response. `url` must be of the server's
    /// origin. The caller limits the time.
    pub(crate) async fn send(
        &self,
        method: Method,
        url: &Uri,
        headers: &[(HeaderName, HeaderValue)],
        body: Bytes,
    ) -> Result<Response<ResponseBody>, HttpError> {
        let mut is_retry = false;
        loop {
            let mut request = Request::new(Full::new(body.clone()));
            *request.method_mut() = method.clone();
            *request.uri_mut() = url.clone();
            let all = request.headers_mut();
            all.extend(self.cookies.header().map(|it| (header::COOKIE, it)));
            // The configuration comes last, so that it wins.
            for (name, value) in headers
                .iter()
                .map(|(name, value)| (name, value))
                .chain(&*self.headers)
            {
                all.insert(name, value.clone());
            }
            match &self.authorization {
                Authorization::None => {}
                Authorization::Caller(token) => {
                    all.insert(header::AUTHORIZATION, token.clone());
                }
                Authorization::Issued(credential) => {
                    all.insert(header::AUTHORIZATION, credential.token().await?);
                }
            }
            let sent = all.get(header::AUTHORIZATION).cloned();
            let response = self.endpoint.send(request).await?;
            self.cookies.store(response.headers());
            match (response.status(), self.credential(), sent) {
                // A refused request was not executed.
                (StatusCode::UNAUTHORIZED, Some(credential), Some(sent)) if !is_retry => {
                    credential.refused(&sent);
                    is_retry = true;
                }
                (status, ..) if status.is_redirection() => return Err(HttpError::Redirect),
                _ => return Ok(response),
            }
        }
    }
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("HttpClient")
            .field("host", &self.url.host())
            .finish_non_exhaustive()
    }
}
