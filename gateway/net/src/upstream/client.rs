//! The connections to one origin, and their settings.

use std::path::Path;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use arc_swap::ArcSwap;
use bytes::Bytes;
use http::uri::{Authority, Scheme};
use http::{Request, Response, Uri, Version};
use http_body_util::Full;
use hyper_rustls::{HttpsConnector, HttpsConnectorBuilder};
use hyper_util::client::legacy;
use hyper_util::rt::{TokioExecutor, TokioTimer};
use rustls::{ClientConfig, RootCertStore};
use rustls_pki_types::CertificateDer;
use rustls_pki_types::pem::PemObject;

use super::Http2;
use super::connector::{IDLE, MAX_IDLE, TcpConnector, TimeoutConnector};
use super::egress::EgressRule;
use super::error::{SendError, UpstreamError, is_unprocessed};
use super::http1::Http1Client;
use super::response_body::WireBody;
use super::send_progress::{SendProgress, TrackedBody};
use super::stream_balancer::StreamBalancer;
use super::stream_limit::{StreamLimit, StreamLimitConnector};

/// Maximum buffer of one HTTP/1 connection; also limits the head of a response.
const HTTP1_BUFFER: usize = 64 * 1024;
/// Maximum number of unread bytes of one HTTP/2 response. No more arrive in one round trip.
const HTTP2_STREAM_WINDOW: u32 = 512 * 1024;
/// The same for one HTTP/2 connection. It covers all streams, so that clients
/// that do not read cannot block the responses of others. `h2` closes a connection whose
/// unread small frames take more than half of it in memory.
const HTTP2_CONNECTION_WINDOW: u32 = 512 * HTTP2_STREAM_WINDOW;
const HTTP2_SEND_BUFFER: usize = 256 * 1024;
const HTTP2_MAX_HEAD: u32 = 64 * 1024;
/// Interval and timeout of pings on a silent HTTP/2 connection.
const HTTP2_PING_EVERY: Duration = Duration::from_secs(20);
const HTTP2_PING_RESPONSE: Duration = Duration::from_secs(10);
/// Least time between two drains, so that a provider that fails often does not cause a handshake for
/// each request.
const DRAIN_INTERVAL: Duration = Duration::from_secs(5);
/// How often a request is sent again that a server has refused unprocessed.
const MAX_RESENDS: u32 = 6;

type Connector = TimeoutConnector<HttpsConnector<TcpConnector>>;
type HttpClient = legacy::Client<StreamLimitConnector<Connector>, TrackedBody>;

/// Everything that makes two connections interchangeable.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(super) struct ClientKey {
    pub(super) scheme: Scheme,
    pub(super) authority: Authority,
    pub(super) ca_pem: Option<Arc<[u8]>>,
    pub(super) rule: EgressRule,
    pub(super) connect_timeout: Duration,
    pub(super) http2: Http2,
}

/// The connections to one origin.
#[derive(Debug)]
pub(super) struct Client {
    /// For HTTP/1.1 without TLS.
    pub(super) plain: Option<Http1Client>,
    /// For TLS, HTTP/2 and upgrades. Hyper cannot empty its pool, so a drain replaces its clients.
    hyper: ArcSwap<StreamBalancer<HttpClient>>,
    key: ClientKey,
    connector: Connector,
    drained_at: Mutex<Option<Instant>>,
}

impl ClientKey {
    fn may_use_http2(&self) -> bool {
        match self.http2 {
            Http2::Auto => self.scheme == Scheme::HTTPS,
            Http2::PriorKnowledge => true,
            Http2::Never => false,
        }
    }
}

impl Client {
    /// Opens no connection.
    pub(super) fn new(key: &ClientKey) -> Result<Arc<Self>, UpstreamError> {
        let connector = connector(key)?;
        let client = |limit| hyper_client(key, &connector, limit);
        let lanes = match key.may_use_http2() {
            true => StreamBalancer::several(client),
            false => StreamBalancer::single(client),
        };
        let is_plain = !key.may_use_http2() && key.scheme == Scheme::HTTP;
        Ok(Arc::new(Self {
            plain: is_plain.then(|| Http1Client::new(key.authority.clone(), tcp_connector(key))),
            hyper: ArcSwap::from_pointee(lanes),
            key: key.clone(),
            connector,
            drained_at: Mutex::default(),
        }))
    }

    /// Returns a client for one connection whose protocol is going to change.
    pub(super) fn for_upgrade(&self) -> Result<Arc<Self>, UpstreamError> {
        Self::new(&ClientKey {
            http2: Http2::Never,
            ..self.key.clone()
        })
    }

    /// Sends a request with Hyper, and again while the server states that it has not processed it.
    pub(super) async fn send(
        &self,
        mut request: Request<Full<Bytes>>,
        progress: &SendProgress,
    ) -> Result<Response<WireBody>, SendError> {
        // The connection decides the version; a request that was received as
        // HTTP/2 may leave as HTTP/1.1.
        *request.version_mut() = Version::HTTP_11;
        let mut resends = 0;
        loop {
            let tracked = request.clone().map(|body| TrackedBody {
                body,
                progress: progress.clone(),
            });
            let (response, _permit) = {
                let lanes = self.hyper.load();
                let (client, permit) = lanes.take();
                (client.request(tracked), permit)
            };
            match response.await {
                Err(error) if resends < MAX_RESENDS && is_unprocessed(&error) => resends += 1,
                response => return Ok(response?.map(|body| WireBody::Hyper { body, _permit })),
            }
        }
    }

    /// Closes the idle connections; requests in flight continue. A NAT gateway or firewall that loses
    /// its state breaks all connections unnoticed, and each of them would fail one attempt.
    pub(super) fn drain(&self, now: Instant) {
        {
            let mut last = (self.drained_at.lock()).unwrap_or_else(PoisonError::into_inner);
            if last.is_some_and(|last| now < last + DRAIN_INTERVAL) {
                return;
            }
            *last = Some(now);
        }
        if let Some(plain) = &self.plain {
            plain.close_idle();
        }
        let client = |limit| hyper_client(&self.key, &self.connector, limit);
        self.hyper
            .store(Arc::new(self.hyper.load().renewed(client)));
    }
}

fn hyper_client(key: &ClientKey, connector: &Connector, limit: StreamLimit) -> HttpClient {
    let inner = connector.clone();
    legacy::Client::builder(TokioExecutor::new())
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
        .http2_keep_alive_timeout(HTTP2_PING_RESPONSE)
        .http2_keep_alive_while_idle(true)
        .build(StreamLimitConnector { inner, limit })
}

/// Returns the scheme and the authority of a base URL.
pub(super) fn origin(base: &Uri) -> Result<(Scheme, Authority), UpstreamError> {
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
        rule: key.rule.clone(),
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

/// Private authorities that all clients of this process trust.
static PRIVATE_ROOTS: OnceLock<RootCertStore> = OnceLock::new();

/// Makes all later clients trust the authorities in a PEM file. Only the first call has an effect.
/// Returns false if no certificate could be read.
pub fn trust_cas_in(file: &Path) -> bool {
    let roots = PRIVATE_ROOTS.get_or_init(|| {
        let pem = std::fs::read(file).unwrap_or_default();
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(CertificateDer::pem_slice_iter(&pem).flatten());
        roots
    });
    !roots.is_empty()
}

/// Certificates are always verified. Configured authorities are added to the public ones.
fn tls(ca_pem: Option<&[u8]>) -> Result<ClientConfig, UpstreamError> {
    let mut roots = PRIVATE_ROOTS
        .get()
        .cloned()
        .unwrap_or_else(RootCertStore::empty);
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
