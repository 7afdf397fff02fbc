//! A small HTTP client for the registries: JSON requests, and streams of JSON lines.

use std::sync::Arc;
use std::time::Duration;

use ::http::header::{AUTHORIZATION, CONTENT_TYPE};
use ::http::{HeaderMap, Method, Request, Response, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use outbound::{
    HttpClient, LineError, Lines, RootCertificatesError, http_client, root_certificates,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::timeout;

/// Largest reply in bytes. A pod takes about 15 kB.
const LARGEST: usize = 32 << 20;

/// Longest part of an error reply that is shown.
const SHOWN: usize = 200;

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub(super) enum HttpError {
    #[error("the CA certificates are invalid: {0}")]
    Roots(#[from] RootCertificatesError),
    #[error("invalid request: {0}")]
    Request(#[from] ::http::Error),
    #[error("TLS: {0}")]
    Tls(#[from] rustls::Error),
    #[error("{host} cannot be reached: {reason}")]
    Unreachable { host: String, reason: String },
    #[error("{host} did not respond within {0:?}", .after)]
    Silent { host: String, after: Duration },
    #[error("{host} returned {status}: {text}")]
    Status {
        host: String,
        status: StatusCode,
        text: String,
    },
    #[error("the reply was cut off: {0}")]
    Body(String),
    #[error("the reply is not the expected JSON: {0}")]
    Json(#[from] serde_json::Error),
}

/// A client for one service.
#[derive(Clone, Debug)]
pub(super) struct JsonClient {
    client: HttpClient,
    /// Headers of each request.
    headers: HeaderMap,
    timeout: Duration,
}

/// A reply of one JSON value per line.
#[derive(Debug)]
pub(super) struct JsonLines(Lines);

impl JsonClient {
    /// Creates a client that trusts the authorities of `ca_pem`, or the public ones without it.
    pub(super) fn new(ca_pem: Option<&str>, timeout: Duration) -> Result<Self, HttpError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(root_certificates(ca_pem)?)
            .with_no_client_auth();
        Ok(Self {
            client: http_client(tls, timeout),
            headers: HeaderMap::new(),
            timeout,
        })
    }

    /// Adds a header with a credential to each request.
    pub(super) fn with_credential(
        mut self,
        name: &'static str,
        value: &str,
    ) -> Result<Self, HttpError> {
        let mut value = ::http::HeaderValue::try_from(value).map_err(::http::Error::from)?;
        value.set_sensitive(true);
        self.headers.insert(name, value);
        Ok(self)
    }

    pub(super) fn with_token(self, value: &str) -> Result<Self, HttpError> {
        self.with_credential(AUTHORIZATION.as_str(), value)
    }

    pub(super) async fn get<T: DeserializeOwned>(&self, uri: &str) -> Result<T, HttpError> {
        Ok(self.long_poll(uri, Duration::ZERO).await?.1)
    }

    /// Sends a GET request to which the service may take `longer` than usual to answer. Also
    /// returns the headers of the reply.
    pub(super) async fn long_poll<T: DeserializeOwned>(
        &self,
        uri: &str,
        longer: Duration,
    ) -> Result<(HeaderMap, T), HttpError> {
        let reply = self.send(Method::GET, uri, Bytes::new(), longer).await?;
        let (head, body) = reply.into_parts();
        Ok((
            head.headers,
            serde_json::from_slice(&self.read(body).await?)?,
        ))
    }

    /// Sends a JSON value, and ignores the content of the reply.
    pub(super) async fn put(&self, uri: &str, value: &impl Serialize) -> Result<(), HttpError> {
        let body = serde_json::to_vec(value)?.into();
        let reply = self.send(Method::PUT, uri, body, Duration::ZERO).await?;
        self.read(reply.into_body()).await.map(drop)
    }

    pub(super) async fn post<T: DeserializeOwned>(
        &self,
        uri: &str,
        value: &impl Serialize,
    ) -> Result<T, HttpError> {
        let body = serde_json::to_vec(value)?.into();
        let reply = self.send(Method::POST, uri, body, Duration::ZERO).await?;
        Ok(serde_json::from_slice(
            &self.read(reply.into_body()).await?,
        )?)
    }

    /// Opens a stream of JSON lines.
    pub(super) async fn lines(
        &self,
        method: Method,
        uri: &str,
        body: Bytes,
    ) -> Result<JsonLines, HttpError> {
        let reply = self.send(method, uri, body, Duration::ZERO).await?;
        Ok(JsonLines(Lines::new(reply.into_body(), LARGEST)))
    }

    async fn send(
        &self,
        method: Method,
        uri: &str,
        body: Bytes,
        longer: Duration,
    ) -> Result<Response<Incoming>, HttpError> {
        let mut request = Request::builder()
            .method(method)
            .uri(uri)
            .header(CONTENT_TYPE, "application/json")
            .body(Full::new(body))?;
        request.headers_mut().extend(self.headers.clone());
        let host = request.uri().authority().map(ToString::to_string);
        let host = host.unwrap_or_default();
        let after = self.timeout + longer;
        let reply = match timeout(after, self.client.request(request)).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(error)) => {
                let reason = innermost(&error);
                return Err(HttpError::Unreachable { host, reason });
            }
            Err(_) => return Err(HttpError::Silent { host, after }),
        };
        let status = reply.status();
        if status.is_success() {
            return Ok(reply);
        }
        let text = self.read(reply.into_body()).await.unwrap_or_default();
        let text = String::from_utf8_lossy(&text);
        let text = text.trim().chars().take(SHOWN).collect();
        Err(HttpError::Status { host, status, text })
    }

    async fn read(&self, body: Incoming) -> Result<Bytes, HttpError> {
        let read = timeout(self.timeout, Limited::new(body, LARGEST).collect());
        match read.await {
            Ok(Ok(read)) => Ok(read.to_bytes()),
            Ok(Err(error)) => Err(HttpError::Body(error.to_string())),
            Err(_) => Err(HttpError::Body("timeout".to_owned())),
        }
    }
}

/// The cause that says most: outer errors of hyper only say what was tried.
fn innermost(error: &dyn std::error::Error) -> String {
    let mut cause = error;
    while let Some(inner) = cause.source() {
        cause = inner;
    }
    cause.to_string()
}

impl JsonLines {
    /// Returns the next value. `None` at the end of the stream, or after `silence` without data.
    pub(super) async fn next<T: DeserializeOwned>(
        &mut self,
        silence: Duration,
    ) -> Result<Option<T>, HttpError> {
        match self.0.next(silence).await {
            Ok(Some(line)) => Ok(Some(serde_json::from_slice(&line)?)),
            Ok(None) | Err(LineError::Silent) => Ok(None),
            Err(error) => Err(HttpError::Body(error.to_string())),
        }
    }
}

/// Encodes parameters of a URI.
pub(super) fn query(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish()
}
