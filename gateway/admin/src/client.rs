//! A client of the admin API, for commands.

use std::io;
use std::time::Duration;

use bytes::Bytes;
use gateway_config::Environment;
use gateway_entities::PointerProblem;
use http::{HeaderMap, Method, Request, Response, Uri, header};
use http_body_util::{BodyExt, Full, Limited};
use hyper::body::Incoming;
use outbound::{Lines, http_client};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::pem::PemObject;
use rustls_pki_types::{CertificateDer, PrivateKeyDer};
use serde_json::Value;

/// Maximum wait for a response, or for the next part of a streamed one.
const TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum size of a response, or of one line of a streamed response.
const MAX_RESPONSE_BYTES: usize = 64 << 20;

/// Why a call of the admin API failed.
#[derive(Debug, thiserror::Error)]
pub enum AdminClientError {
    #[error("set TYR_ADMIN_TOKEN to a token of the admin API")]
    NoToken,
    #[error("TYR_ADMIN_TOKEN is invalid: it has a line break or another control character")]
    InvalidToken,
    #[error("--admin is not an http or https address: {0}")]
    Address(String),
    /// The node is unreachable or does not respond.
    #[error("cannot reach the admin API at {address}: {reason}")]
    Unreachable {
        /// The value of `--admin`.
        address: String,
        reason: String,
    },
    #[error("the node returned {status}: {message}")]
    Refused {
        /// The HTTP status of the response.
        status: u16,
        message: String,
    },
    #[error("unexpected response of the admin API: {0}")]
    Unreadable(#[source] serde_json::Error),
    #[error("cannot write the output: {0}")]
    Output(#[source] io::Error),
}

/// The address of a node's admin port, and a token for it.
#[derive(Debug)]
pub struct AdminClient<'a> {
    address: &'a str,
    token: String,
}

impl<'a> AdminClient<'a> {
    /// Creates a client. `token` is the value of `TYR_ADMIN_TOKEN`.
    pub fn new(address: &'a str, token: Option<String>) -> Result<Self, AdminClientError> {
        // A value that was read from a file may end with a line break.
        let token = token.map(|token| token.trim().to_owned());
        let token = token.filter(|token| !token.is_empty());
        let token = token.ok_or(AdminClientError::NoToken)?;
        Ok(AdminClient { address, token })
    }

    /// Creates a client for calls that need no token.
    pub fn without_token(address: &'a str) -> Self {
        AdminClient {
            address,
            token: String::new(),
        }
    }

    /// Sends a request and returns the JSON of the response.
    pub fn send(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Value, AdminClientError> {
        let request = self.request(method, path, body)?;
        self.wait(async {
            let response = self.with_timeout(call(request)).await?;
            self.read_json(response).await
        })
    }

    /// Posts a body. Returns the response as `T`, or the problems that the node finds in the body.
    pub fn post_checked<T: serde::de::DeserializeOwned>(
        &self,
        path: &str,
        body: &Value,
    ) -> Result<Result<T, Vec<PointerProblem>>, AdminClientError> {
        #[derive(serde::Deserialize)]
        struct Refusal {
            problems: Vec<PointerProblem>,
        }

        let request = self.request(Method::POST, path, Some(body))?;
        let (status, body) = self.wait(async {
            let response = self.with_timeout(call(request)).await?;
            Ok((response.status(), self.body_of(response).await?))
        })?;
        if status.is_client_error()
            && let Ok(Refusal { problems }) = serde_json::from_slice(&body)
        {
            return Ok(Err(problems));
        }
        serde_json::from_value(parse_response(status, &body)?)
            .map(Ok)
            .map_err(AdminClientError::Unreadable)
    }

    /// Reads a path, and returns the response as `T`.
    pub fn get<T: serde::de::DeserializeOwned>(&self, path: &str) -> Result<T, AdminClientError> {
        serde_json::from_value(self.send(Method::GET, path, None)?)
            .map_err(AdminClientError::Unreadable)
    }

    /// Posts a request and calls `each` with every line of the response as it arrives. Stops when `each`
    /// returns false.
    pub fn send_and_stream(
        &self,
        path: &str,
        body: Option<&Value>,
        mut each: impl FnMut(Value) -> bool,
    ) -> Result<(), AdminClientError> {
        let request = self.request(Method::POST, path, body)?;
        self.wait(async {
            let response = self.with_timeout(call(request)).await?;
            if response.status() != 200 {
                return self.read_json(response).await.map(|_| ());
            }
            let mut lines = Lines::new(response.into_body(), MAX_RESPONSE_BYTES);
            while let Some(line) = lines
                .next(TIMEOUT)
                .await
                .map_err(|error| self.unreachable(error.to_string()))?
            {
                if !each(serde_json::from_slice(&line).map_err(AdminClientError::Unreadable)?) {
                    break;
                }
            }
            Ok(())
        })
    }

    /// Copies a response of any size to `output` as it arrives, and returns its headers.
    pub fn download(
        &self,
        path: &str,
        mut output: impl io::Write,
    ) -> Result<HeaderMap, AdminClientError> {
        let request = self.request(Method::GET, path, None)?;
        self.wait(async {
            let response = self.with_timeout(call(request)).await?;
            if !response.status().is_success() {
                return self.read_json(response).await.map(|_| HeaderMap::new());
            }
            let (head, mut body) = response.into_parts();
            while let Some(chunk) = self.next_chunk(&mut body).await? {
                output.write_all(&chunk).map_err(AdminClientError::Output)?;
            }
            Ok(head.headers)
        })
    }

    async fn next_chunk(&self, body: &mut Incoming) -> Result<Option<Bytes>, AdminClientError> {
        let frame = async {
            let frame = body.frame().await.transpose();
            frame.map_err(|error| {
                format!(
                    "the response broke off: {}",
                    gateway_net::upstream::Causes(&error)
                )
            })
        };
        let frame = self.with_timeout(frame).await?;
        Ok(frame.map(|frame| frame.into_data().unwrap_or_default()))
    }

    fn request(
        &self,
        method: Method,
        path: &str,
        body: Option<&Value>,
    ) -> Result<Request<Full<Bytes>>, AdminClientError> {
        let body = body.map(ToString::to_string).unwrap_or_default();
        let mut request = Request::builder()
            .method(method)
            .uri(self.uri(path)?)
            .header(header::CONTENT_TYPE, "application/json");
        if !self.token.is_empty() {
            request = request.header(header::AUTHORIZATION, format!("Bearer {}", self.token));
        }
        request
            .body(Full::new(Bytes::from(body)))
            .map_err(|_| AdminClientError::InvalidToken)
    }

    fn uri(&self, path: &str) -> Result<Uri, AdminClientError> {
        let wrong = || AdminClientError::Address(self.address.to_owned());
        let text = format!("{}{path}", self.address.trim_end_matches('/'));
        let uri: Uri = text.parse().map_err(|_| wrong())?;
        match (uri.scheme_str(), uri.host()) {
            (Some("http" | "https"), Some(_)) => Ok(uri),
            _ => Err(wrong()),
        }
    }

    fn wait<T>(
        &self,
        work: impl Future<Output = Result<T, AdminClientError>>,
    ) -> Result<T, AdminClientError> {
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()
            .map_err(|error| self.unreachable(error.to_string()))?;
        runtime.block_on(work)
    }

    async fn with_timeout<T>(
        &self,
        work: impl Future<Output = Result<T, String>>,
    ) -> Result<T, AdminClientError> {
        match tokio::time::timeout(TIMEOUT, work).await {
            Ok(done) => done.map_err(|reason| self.unreachable(reason)),
            Err(_) => Err(self.unreachable("no response in time".to_owned())),
        }
    }

    /// Reads a whole response as JSON. A status other than 2xx becomes an error.
    async fn read_json(&self, response: Response<Incoming>) -> Result<Value, AdminClientError> {
        parse_response(response.status(), &self.body_of(response).await?)
    }

    async fn body_of(&self, response: Response<Incoming>) -> Result<Bytes, AdminClientError> {
        let body = async {
            let body = Limited::new(response.into_body(), MAX_RESPONSE_BYTES).collect();
            body.await.map_err(|error| error.to_string())
        };
        Ok(self.with_timeout(body).await?.to_bytes())
    }

    fn unreachable(&self, mut reason: String) -> AdminClientError {
        // A plain HTTP client gets this error when a port with `admin_tls` responds with a TLS alert.
        if reason.contains("invalid HTTP version") {
            reason.push_str(" (if the port uses TLS, pass `--admin https://…`)");
        }
        AdminClientError::Unreachable {
            address: self.address.to_owned(),
            reason,
        }
    }
}

fn parse_response(status: http::StatusCode, body: &[u8]) -> Result<Value, AdminClientError> {
    let response = serde_json::from_slice::<Value>(body);
    if !status.is_success() {
        let status = status.as_u16();
        let reported = response.as_ref().ok().and_then(error_message);
        let message = reported.unwrap_or_else(|| "no error message; check --admin".to_owned());
        return Err(AdminClientError::Refused { status, message });
    }
    if status == http::StatusCode::NO_CONTENT {
        return Ok(Value::Null);
    }
    response.map_err(AdminClientError::Unreadable)
}

/// Returns the message of an error response, followed by its problems if there are several.
fn error_message(response: &Value) -> Option<String> {
    let mut message = response.pointer("/error/message")?.as_str()?.to_owned();
    let problems = response["problems"]
        .as_array()
        .map_or(&[][..], Vec::as_slice);
    if problems.len() > 1 {
        for problem in problems {
            let part = |name: &str| problem[name].as_str().unwrap_or_default();
            message.push_str(&format!("\n  {}: {}", part("pointer"), part("message")));
        }
    }
    Some(message)
}

fn tls_config() -> Result<ClientConfig, String> {
    // This fails only if the crypto provider is already installed.
    let _ = rustls::crypto::ring::default_provider().install_default();
    let mut roots = RootCertStore {
        roots: webpki_roots::TLS_SERVER_ROOTS.to_vec(),
    };
    // curl and OpenSSL read additional CAs from this variable too.
    read_pem("SSL_CERT_FILE", |path| {
        CertificateDer::pem_slice_iter(&outbound::read_pem(path)?)
            .try_for_each(|it| Ok(roots.add(it?)?))
    })?;
    let chain = read_pem("TYR_CLIENT_CERT", |path| {
        Ok(CertificateDer::pem_slice_iter(&outbound::read_pem(path)?).collect::<Result<_, _>>()?)
    })?;
    let key = read_pem("TYR_CLIENT_KEY", |path| {
        Ok(PrivateKeyDer::from_pem_slice(&outbound::read_pem(path)?)?)
    })?;
    let builder = ClientConfig::builder().with_root_certificates(roots);
    match (chain, key) {
        (None, None) => Ok(builder.with_no_client_auth()),
        (Some(chain), Some(key)) => builder
            .with_client_auth_cert(chain, key)
            .map_err(|error| format!("TYR_CLIENT_CERT and TYR_CLIENT_KEY: {error}")),
        _ => Err("set both TYR_CLIENT_CERT and TYR_CLIENT_KEY, or neither".to_owned()),
    }
}

/// Reads the file that an environment variable names, if it is set.
fn read_pem<T>(
    variable: &str,
    read: impl FnOnce(&str) -> Result<T, Box<dyn std::error::Error>>,
) -> Result<Option<T>, String> {
    let Ok(path) = Environment::of_process().secret(&format!("env.{variable}")) else {
        return Ok(None);
    };
    read(&path)
        .map(Some)
        .map_err(|error| format!("{variable} {path}: {error}"))
}

async fn call(request: Request<Full<Bytes>>) -> Result<Response<Incoming>, String> {
    let response = http_client(tls_config()?, TIMEOUT).request(request).await;
    response.map_err(|error| gateway_net::upstream::Causes(&error).to_string())
}

/// Appends the parameters to `path` as a query string. Parameters with an empty value are omitted.
pub fn url<'a>(path: &str, parameters: impl IntoIterator<Item = (&'a str, &'a str)>) -> String {
    let parameters = parameters
        .into_iter()
        .filter(|(_, value)| !value.is_empty());
    match form_urlencoded::Serializer::new(String::new())
        .extend_pairs(parameters)
        .finish()
        .as_str()
    {
        "" => path.to_owned(),
        query => format!("{path}?{query}"),
    }
}

/// Returns the request body that overrides a limit. An invalid amount is passed on, so that the API reports
/// the error.
pub fn limit_override(id: &str, amount: &str) -> Value {
    let amount = amount.trim().trim_start_matches('$');
    if id
        .parse::<policy::CounterId>()
        .is_ok_and(|it| it.unit == policy::Unit::Usd)
    {
        serde_json::json!({"limit_usd": amount})
    } else {
        serde_json::json!({"amount": amount.parse::<u64>().map_or_else(|_| Value::from(amount), Value::from)})
    }
}
