//! A small HTTP client for the registries: JSON requests, and streams of JSON lines.

use std::sync::Arc;
use std::time::Duration;

use ::http::header::{AUTHORIZATION, CONTENT_TYPE};
use ::http::{HeaderMap, Method, Request, Response, StatusCode};
use bytes::Bytes;
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy::Client;
use hyper_util::client::legacy::connect::HttpConnector;
use hyper_util::rt::TokioExecutor;
use outbound::{RootCertificatesError, root_certificates};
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
    client: Client<HttpsConnector<HttpConnector>, Full<Bytes>>,
    /// Headers of each request.
    headers: HeaderMap,
    timeout: Duration,
}

/// A reply of one JSON value per line.
#[derive(Debug)]
pub(super) struct JsonLines {
    body: Incoming,
    received: Vec<u8>,
}

impl JsonClient {
    /// Creates a client that trusts the authorities of `ca_pem`, or the public ones without it.
    pub(super) fn new(ca_pem: Option<&str>, timeout: Duration) -> Result<Self, HttpError> {
        let provider = Arc::new(rustls::crypto::ring::default_provider());
        let tls = rustls::ClientConfig::builder_with_provider(provider)
            .with_safe_default_protocol_versions()?
            .with_root_certificates(root_certificates(ca_pem)?)
            .with_no_client_auth();
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        // It is divided among the addresses of a name, so that a silent one hides no other.
        tcp.set_connect_timeout(Some(timeout));
        let connector = HttpsConnectorBuilder::new()
            .with_tls_config(tls)
            .https_or_http()
            .enable_http1()
            .wrap_connector(tcp);
        Ok(Self {
            client: Client::builder(TokioExecutor::new()).build(connector),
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
        Ok(JsonLines {
            body: reply.into_body(),
            received: Vec::new(),
        })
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
        loop {
            if let Some(end) = self.received.iter().position(|byte| *byte == b'\n') {
                let line: Vec<u8> = self.received.drain(..=end).collect();
                if line.trim_ascii().is_empty() {
                    continue;
                }
                return Ok(Some(serde_json::from_slice(&line)?));
            }
            match timeout(silence, self.body.frame()).await {
                Ok(Some(Ok(frame))) => {
                    let data = frame.into_data().unwrap_or_default();
                    if self.received.len() + data.len() > LARGEST {
                        return Err(HttpError::Body("a line is too long".to_owned()));
                    }
                    self.received.extend(&data);
                }
                Ok(Some(Err(error))) => return Err(HttpError::Body(error.to_string())),
                Ok(None) | Err(_) => return Ok(None),
            }
        }
    }
}

/// Encodes parameters of a URI.
pub(super) fn query(parameters: &[(&str, &str)]) -> String {
    form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish()
}
