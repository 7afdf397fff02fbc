//! The HTTP clients of all providers, with their warm connections.
//!
//! Providers that reach the same origin with the same settings share a client,
//! and so do two revisions of one provider: a reload keeps connections warm.
//! The process has one `ClientPool`. Its mutex is locked when a configuration is
//! resolved, never by a request.
//!
//! Hyper runs a connection on the runtime whose request opened it. Runtimes may
//! share the pool, but a connection ends with its runtime; requests on it then
//! fail with `SendError::Closed`. The proxy's runtimes live as long as the
//! process serves.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use http::Uri;
use http::uri::{Authority, PathAndQuery, Scheme};
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use policy::{Dialect, RetryPolicy};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::cloud::CloudCredential;
use super::connector::{IDLE, MAX_IDLE, TcpConnector, TimeoutConnector};
use super::egress::EgressRule;
use super::endpoint::{Endpoint, EndpointConfig, EndpointState};
use super::error::UpstreamError;
use super::health::TargetHealth;
use super::health_check::HealthChecks;
use super::http1::Http1Client;
use super::send_progress::TrackedBody;
use super::stream_balancer::StreamBalancer;
use super::{Http2, ResponsesApi, Retries, Timeouts, Upstream, UpstreamConfig};
use crate::clock;

/// Maximum buffer of one HTTP/1 connection; also limits the head of a response.
const HTTP1_BUFFER: usize = 64 * 1024;
/// Maximum number of unread bytes of one HTTP/2 response.
const HTTP2_STREAM_WINDOW: u32 = 64 * 1024;
/// The same for one HTTP/2 connection. It covers all streams, so that clients
/// that do not read cannot block the responses of others.
const HTTP2_CONNECTION_WINDOW: u32 = 128 * HTTP2_STREAM_WINDOW;
const HTTP2_SEND_BUFFER: usize = 256 * 1024;
const HTTP2_MAX_HEAD: u32 = 64 * 1024;
/// Interval and timeout of pings on a silent HTTP/2 connection.
const HTTP2_PING_EVERY: Duration = Duration::from_secs(20);
const HTTP2_PING_ANSWER: Duration = Duration::from_secs(10);

type Connector = TimeoutConnector<HttpsConnector<TcpConnector>>;
type HttpClient = legacy::Client<Connector, TrackedBody>;

/// The connections to one origin.
#[derive(Clone, Debug)]
pub(super) struct Client {
    /// For HTTP/1.1 without TLS.
    pub(super) plain: Option<Arc<Http1Client>>,
    /// For TLS, HTTP/2 and upgrades.
    pub(super) hyper: StreamBalancer<HttpClient>,
}

/// Everything that makes two connections interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientKey {
    scheme: Scheme,
    authority: Authority,
    ca_pem: Option<Arc<[u8]>>,
    rule: EgressRule,
    connect_timeout: Duration,
    http2: Http2,
}

/// The states of endpoints, by the provider's name and the base URL.
type EndpointStates = HashMap<(Arc<str>, Uri), Arc<EndpointState>>;

/// The health of credentials, by the provider's name and the number of the secret.
type CredentialStates = HashMap<(Arc<str>, u64), Arc<TargetHealth>>;

/// The credentials that clouds issue, by the provider's name and the number of the placeholder.
type CloudCredentials = HashMap<(Arc<str>, u64), Arc<CloudCredential>>;

/// The clients in use, by origin and connection settings.
#[derive(Debug, Default)]
pub struct ClientPool {
    clients: Mutex<HashMap<ClientKey, Client>>,
    endpoints: Mutex<EndpointStates>,
    credentials: Mutex<CredentialStates>,
    cloud_credentials: Mutex<CloudCredentials>,
}

/// Connections that requests do not use, for background work on another runtime.
#[derive(Debug, Default)]
pub struct OwnConnections(HashMap<ClientKey, Client>);

/// Most origins with connections of their own.
const OWN_MAX: usize = 256;

impl OwnConnections {
    /// Returns the same address with these connections.
    ///
    /// # Errors
    /// The connection settings are invalid.
    pub fn endpoint(&mut self, endpoint: &Endpoint) -> Result<Endpoint, UpstreamError> {
        if let Some(client) = self.0.get(&endpoint.key) {
            return Ok(endpoint.with_client(client.clone()));
        }
        if self.0.len() >= OWN_MAX {
            self.0.clear();
        }
        let client = build(&endpoint.key)?;
        self.0.insert(endpoint.key.clone(), client.clone());
        Ok(endpoint.with_client(client))
    }
}

impl ClientPool {
    /// An empty pool.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns a provider's client. Existing connections with the same origin and
    /// settings are reused. Opens no connection.
    pub fn upstream(&self, config: UpstreamConfig) -> Result<Upstream, UpstreamError> {
        let cloud = self.cloud_credential(&config);
        let endpoints = config.endpoints.iter();
        let endpoints = endpoints.map(|endpoint| self.endpoint(&config, endpoint.clone()));
        let endpoints = endpoints.map(|endpoint| Ok(endpoint?.with_cloud(cloud.clone())));
        let endpoints: Vec<Endpoint> = endpoints.collect::<Result<_, UpstreamError>>()?;
        let mut known = locked(&self.credentials);
        let credentials = config.credentials.iter().map(|secret| {
            let of = (config.name.clone(), secret.id());
            Arc::clone(known.entry(of).or_default())
        });
        let credentials = credentials.collect();
        drop(known);
        let checks = match &config.health_check {
            None => None,
            Some(settings) => {
                let own = endpoints.iter();
                let own = own.map(|it| Ok(it.with_client(build(&it.key)?)));
                let own: Vec<Endpoint> = own.collect::<Result<_, UpstreamError>>()?;
                Some(HealthChecks::new(own, settings.clone()))
            }
        };
        Ok(Upstream::new(config, endpoints, credentials, checks, cloud))
    }

    /// Returns the credential of a provider that signs in to a cloud. The known one is kept if
    /// its settings are the same.
    fn cloud_credential(&self, config: &UpstreamConfig) -> Option<Arc<CloudCredential>> {
        let auth = config.auth.as_ref()?;
        let mut known = locked(&self.cloud_credentials);
        let of = (config.name.clone(), auth.placeholder().id());
        if let Some(same) = known.get(&of) {
            return Some(Arc::clone(same));
        }
        let now = clock::monotonic();
        let mut others = known.iter();
        let earlier = others.find(|((provider, _), credential)| {
            *provider == config.name && credential.is_valid(now)
        });
        let earlier = earlier.map(|(_, credential)| &**credential);
        let new = CloudCredential::new(config.name.clone(), auth.clone(), earlier);
        let new = Arc::new(new);
        known.insert(of, Arc::clone(&new));
        Some(new)
    }

    fn endpoint(
        &self,
        config: &UpstreamConfig,
        endpoint: EndpointConfig,
    ) -> Result<Endpoint, UpstreamError> {
        let key = key(config, &endpoint.base_url)?;
        let mut clients = self.lock();
        let client = match clients.get(&key) {
            Some(client) => client.clone(),
            None => {
                let client = build(&key)?;
                clients.insert(key.clone(), client.clone());
                client
            }
        };
        drop(clients);
        let of = (config.name.clone(), endpoint.base_url.clone());
        let state = locked(&self.endpoints).entry(of).or_default().clone();
        Ok(Endpoint::new(endpoint, config.dialect, key, client, state))
    }

    /// Returns a client that fetches documents from an `http` or `https` URL,
    /// under the same egress rule as providers. Opens no connection.
    ///
    /// # Errors
    /// The URL cannot be used.
    pub fn documents(
        &self,
        name: &str,
        uri: &Uri,
        allow_private_addresses: bool,
        timeouts: Timeouts,
    ) -> Result<Endpoint, UpstreamError> {
        self.server(name, uri, allow_private_addresses, timeouts, None)
    }

    /// The same for a server whose certificate an authority in `ca_pem` may have issued.
    ///
    /// # Errors
    /// The URL or the certificates cannot be used.
    pub fn server(
        &self,
        name: &str,
        uri: &Uri,
        allow_private_addresses: bool,
        timeouts: Timeouts,
        ca_pem: Option<Arc<[u8]>>,
    ) -> Result<Endpoint, UpstreamError> {
        let mut origin = uri.clone().into_parts();
        origin.path_and_query = Some(PathAndQuery::from_static("/"));
        let base_url = Uri::from_parts(origin).map_err(|_| UpstreamError::BaseUrl {
            url: uri.to_string(),
            reason: "must begin with http:// or https:// and name a host",
        })?;
        let endpoint = EndpointConfig::only(base_url);
        let config = UpstreamConfig {
            name: name.into(),
            dialect: Dialect::OpenAi,
            endpoints: Vec::new(),
            health_check: None,
            session_header: None,
            allow_private_addresses,
            credentials: Vec::new(),
            auth: None,
            timeouts,
            // The caller fetches again when the next refresh is due.
            retries: Retries {
                max: 0,
                backoff_min: Duration::ZERO,
                backoff_max: Duration::ZERO,
                policy: RetryPolicy::default(),
            },
            responses_api: ResponsesApi::Passed,
            usage_in_stream: false,
            complete_on_disconnect: None,
            vendor: None,
            pass_client_credential: false,
            ca_pem,
            http2: Http2::Auto,
        };
        self.endpoint(&config, endpoint)
    }

    /// Drops the clients that no upstream in `live` uses, and what is known of endpoints
    /// and credentials that nobody uses. Requests in flight keep theirs until they end.
    pub fn retain(&self, live: &[Arc<Upstream>]) {
        self.lock().retain(|key, _| {
            let mut endpoints = live.iter().flat_map(|upstream| upstream.endpoints.iter());
            endpoints.any(|endpoint| endpoint.key == *key)
        });
        locked(&self.endpoints).retain(|_, state| Arc::strong_count(state) > 1);
        locked(&self.credentials).retain(|_, state| Arc::strong_count(state) > 1);
        locked(&self.cloud_credentials).retain(|_, credential| Arc::strong_count(credential) > 1);
    }

    /// Number of clients in the pool.
    pub fn len(&self) -> usize {
        self.lock().len()
    }

    /// Returns true if the pool has no client.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<ClientKey, Client>> {
        locked(&self.clients)
    }
}

/// Every change of the maps is one statement, so a panic while the lock is held
/// cannot leave half of one.
fn locked<T>(map: &Mutex<T>) -> MutexGuard<'_, T> {
    map.lock().unwrap_or_else(PoisonError::into_inner)
}

fn key(config: &UpstreamConfig, base_url: &Uri) -> Result<ClientKey, UpstreamError> {
    let (scheme, authority) = origin(base_url)?;
    let rule = match config.allow_private_addresses {
        true => EgressRule::AllowPrivate,
        false => EgressRule::PublicOnly,
    };
    Ok(ClientKey {
        scheme,
        authority,
        ca_pem: config.ca_pem.clone(),
        rule,
        connect_timeout: config.timeouts.connect,
        http2: config.http2,
    })
}

fn origin(base: &Uri) -> Result<(Scheme, Authority), UpstreamError> {
    let refuse = |reason| UpstreamError::BaseUrl {
        url: base.to_string(),
        reason,
    };
    let scheme = match base.scheme() {
        Some(scheme) if *scheme == Scheme::HTTP || *scheme == Scheme::HTTPS => scheme.clone(),
        _ => return Err(refuse("must begin with http:// or https://")),
    };
    let authority = base.authority().ok_or_else(|| refuse("has no host"))?;
    if authority.as_str().contains('@') {
        let url = format!("{scheme}://…@{}", authority.host());
        let reason = "must not contain a user or password";
        return Err(UpstreamError::BaseUrl { url, reason });
    }
    if authority.host().is_empty() {
        return Err(refuse("has no host"));
    }
    if base.query().is_some() {
        return Err(refuse("must not contain a query"));
    }
    Ok((scheme, authority.clone()))
}

/// Connects to a server that speaks HTTP/2, which may have a private address.
pub(super) fn http2_connector(uri: &Uri, timeout: Duration) -> Result<Connector, UpstreamError> {
    let (scheme, authority) = origin(uri)?;
    connector(&ClientKey {
        scheme,
        authority,
        ca_pem: None,
        rule: EgressRule::AllowPrivate,
        connect_timeout: timeout,
        http2: Http2::PriorKnowledge,
    })
}

/// Connects to the services of clouds that issue credentials, also to metadata services.
pub(super) fn direct_connector(timeout: Duration) -> Result<Connector, UpstreamError> {
    connector(&ClientKey {
        scheme: Scheme::HTTPS,
        // Requests name their server.
        authority: Authority::from_static("unread.invalid"),
        ca_pem: None,
        rule: EgressRule::Unrestricted,
        connect_timeout: timeout,
        http2: Http2::Never,
    })
}

fn tcp_connector(key: &ClientKey) -> TcpConnector {
    TcpConnector {
        rule: key.rule,
        timeout: key.connect_timeout,
    }
}

fn connector(key: &ClientKey) -> Result<Connector, UpstreamError> {
    let tcp = tcp_connector(key);
    let https = HttpsConnectorBuilder::new()
        .with_tls_config(tls(key.ca_pem.as_deref())?)
        .https_or_http();
    let https = match key.http2 {
        Http2::Auto => https.enable_all_versions().wrap_connector(tcp),
        Http2::PriorKnowledge => https.enable_http2().wrap_connector(tcp),
        Http2::Never => https.enable_http1().wrap_connector(tcp),
    };
    Ok(TimeoutConnector {
        inner: https,
        timeout: key.connect_timeout,
    })
}

/// A client for one connection whose protocol is going to change.
pub(super) fn upgrade_client(key: &ClientKey) -> Result<Client, UpstreamError> {
    build(&ClientKey {
        http2: Http2::Never,
        ..key.clone()
    })
}

fn build(key: &ClientKey) -> Result<Client, UpstreamError> {
    let connector = connector(key)?;
    let mut builder = legacy::Client::builder(TokioExecutor::new());
    builder
        .timer(TokioTimer::new())
        .pool_timer(TokioTimer::new())
        .pool_idle_timeout(IDLE)
        .pool_max_idle_per_host(MAX_IDLE)
        .retry_canceled_requests(true)
        .http1_max_buf_size(HTTP1_BUFFER)
        .http2_only(key.http2 == Http2::PriorKnowledge)
        .http2_adaptive_window(false)
        .http2_initial_stream_window_size(HTTP2_STREAM_WINDOW)
        .http2_initial_connection_window_size(HTTP2_CONNECTION_WINDOW)
        .http2_max_send_buf_size(HTTP2_SEND_BUFFER)
        .http2_max_header_list_size(HTTP2_MAX_HEAD)
        .http2_keep_alive_interval(HTTP2_PING_EVERY)
        .http2_keep_alive_timeout(HTTP2_PING_ANSWER)
        .http2_keep_alive_while_idle(true);
    let many = match key.http2 {
        Http2::Auto => key.scheme == Scheme::HTTPS,
        Http2::PriorKnowledge => true,
        Http2::Never => false,
    };
    let hyper = match many {
        true => StreamBalancer::several(|| builder.build(connector.clone())),
        false => StreamBalancer::single(builder.build(connector)),
    };
    let is_plain = !many && key.scheme == Scheme::HTTP;
    let plain =
        is_plain.then(|| Arc::new(Http1Client::new(key.authority.clone(), tcp_connector(key))));
    Ok(Client { plain, hyper })
}

/// Certificates are always verified. A configured authority is added to the
/// public ones.
fn tls(ca_pem: Option<&[u8]>) -> Result<ClientConfig, UpstreamError> {
    let mut roots = RootCertStore::empty();
    roots.extend(webpki_roots::TLS_SERVER_ROOTS.iter().cloned());
    if let Some(pem) = ca_pem {
        let mut found = 0;
        for certificate in CertificateDer::pem_slice_iter(pem) {
            let certificate = certificate.map_err(|error| UpstreamError::Ca(error.to_string()))?;
            roots.add(certificate)?;
            found += 1;
        }
        if found == 0 {
            return Err(UpstreamError::Ca("contains no certificate".to_owned()));
        }
    }
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    Ok(ClientConfig::builder_with_provider(provider)
        .with_protocol_versions(&[&rustls::version::TLS13, &rustls::version::TLS12])?
        .with_root_certificates(roots)
        .with_no_client_auth())
}
