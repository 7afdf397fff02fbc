//! The broker: a relay for nodes that cannot be reached from outside, as on serverless platforms.
//!
//! Each node makes one outbound connection and names itself. The broker passes datagrams on, and
//! joins a stream of one node with a stream of another to a connection. The nodes encrypt both, so
//! a broker reads and changes nothing. It keeps no state: when it restarts, the nodes attach again.

mod relay;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use proto::broker::broker_server::BrokerServer;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use tokio::net::TcpListener;
use tokio::sync::mpsc;
use tokio::time::{interval, timeout};
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tonic::transport::Server;

use self::relay::{BrokerService, Relay};
use crate::transport::broker_network::{MESSAGE_BYTES, PING};
use crate::transport::connection_limiter::ConnectionLimiter;
use crate::transport::network::{Connection, ServedConnection};

/// The maximum number of HTTP/2 streams of one node: one that keeps it attached to the broker, and a few for
/// each peer.
const STREAMS: u32 = 4_096;

/// The HTTP/2 flow control window of a stream, in bytes. Data that a slow node does not read stays
/// with the sender.
const STREAM_WINDOW: u32 = 256 << 10;
const CONNECTION_WINDOW: u32 = 4 << 20;

/// How often the broker resends the list of attached nodes, in case a full queue has dropped an update.
const ROSTER: Duration = Duration::from_secs(10);

/// The timeout of a TLS handshake. `HANDSHAKES` bounds how many run at once.
const HANDSHAKE: Duration = Duration::from_secs(5);
const HANDSHAKES: usize = 1_024;

/// The settings of a broker, which relays traffic between nodes that cannot accept connections.
#[derive(Clone)]
pub struct BrokerConfig {
    pub listen: SocketAddr,
    /// The shared secret with which nodes authenticate to the broker.
    pub token: String,
    /// The PEM files of the certificate chain and its key. `None` if the platform terminates TLS.
    pub tls: Option<(PathBuf, PathBuf)>,
}

/// Why a broker does not start.
#[derive(Debug, thiserror::Error)]
pub enum BrokerError {
    #[error("cannot listen on {address}: {source}")]
    Bind {
        address: SocketAddr,
        #[source]
        source: io::Error,
    },
    #[error("cannot read the certificate or its key: {0}")]
    Pem(#[from] rustls::pki_types::pem::Error),
    #[error("the certificate does not match its key: {0}")]
    Tls(#[from] rustls::Error),
    #[error("the gRPC server failed: {0}")]
    Server(#[from] tonic::transport::Error),
}

/// Leaves the token out of the debug output, because it is a secret.
impl std::fmt::Debug for BrokerConfig {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("BrokerConfig")
            .field("listen", &self.listen)
            .field("tls", &self.tls)
            .finish_non_exhaustive()
    }
}

/// Serves nodes until `stopped`. Calls `ready` with the bound address.
///
/// # Errors
/// The address, or the certificate, cannot be used.
pub async fn serve_broker(
    config: BrokerConfig,
    ready: impl FnOnce(SocketAddr),
    stopped: impl Future<Output = ()>,
) -> Result<(), BrokerError> {
    let bind = |source| BrokerError::Bind {
        address: config.listen,
        source,
    };
    let tls = config
        .tls
        .as_ref()
        .map(|(cert, key)| acceptor(cert, key))
        .transpose()?;
    let listener = TcpListener::bind(config.listen).await.map_err(bind)?;
    ready(listener.local_addr().map_err(bind)?);
    let relay = Arc::new(Relay::new(&config.token));
    let service = BrokerService {
        relay: Arc::clone(&relay),
    };
    let service = BrokerServer::new(service)
        .max_decoding_message_size(MESSAGE_BYTES)
        .max_encoding_message_size(MESSAGE_BYTES);
    let (health, health_service) = tonic_health::server::health_reporter();
    health.set_serving::<BrokerServer<BrokerService>>().await;
    let (accepted, connections) = mpsc::channel::<io::Result<ServedConnection<()>>>(1);
    let serving = Server::builder()
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(PING))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS)
        .add_service(health_service)
        .add_service(service)
        .serve_with_incoming(ReceiverStream::new(connections));
    tokio::select! {
        result = serving => Ok(result?),
        () = accept(listener, tls, accepted) => Ok(()),
        () = repeat_rosters(&relay) => Ok(()),
        // The broker does not wait for open streams, because they never end by themselves. Nodes reconnect.
        () = stopped => Ok(()),
    }
}

async fn repeat_rosters(relay: &Relay) {
    let mut ticks = interval(ROSTER);
    loop {
        ticks.tick().await;
        relay.send_rosters();
    }
}

fn acceptor(cert: &PathBuf, key: &PathBuf) -> Result<TlsAcceptor, BrokerError> {
    let read = |path| outbound::read_pem(path).map_err(rustls::pki_types::pem::Error::Io);
    let chain = CertificateDer::pem_slice_iter(&read(cert)?).collect::<Result<Vec<_>, _>>()?;
    let key = PrivateKeyDer::from_pem_slice(&read(key)?)?;
    let provider = Arc::new(rustls::crypto::ring::default_provider());
    let mut config = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()?
        .with_no_client_auth()
        .with_single_cert(chain, key)?;
    config.alpn_protocols = vec![b"h2".to_vec()];
    Ok(TlsAcceptor::from(Arc::new(config)))
}

/// Accepts connections and runs their TLS handshakes, for ever.
async fn accept(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    accepted: mpsc::Sender<io::Result<ServedConnection<()>>>,
) {
    let mut shaking = ConnectionLimiter::new(HANDSHAKES);
    loop {
        tokio::select! {
            connection = listener.accept() => match connection {
                Ok((stream, from)) if shaking.has_capacity_for(from.ip()) => {
                    let (tls, accepted) = (tls.clone(), accepted.clone());
                    shaking.serve(from.ip(), async move {
                        let shaken = async {
                            stream.set_nodelay(true)?;
                            Ok::<Box<dyn Connection>, io::Error>(match tls {
                                Some(tls) => Box::new(tls.accept(stream).await?),
                                None => Box::new(stream),
                            })
                        };
                        match timeout(HANDSHAKE, shaken).await {
                            Ok(Ok(stream)) => {
                                let served = ServedConnection { stream, peer: () };
                                // The send fails only if the gRPC server has stopped.
                                let _ = accepted.send(Ok(served)).await;
                            }
                            Ok(Err(error)) => tracing::debug!(%from, %error, "TLS handshake failed"),
                            Err(_) => tracing::debug!(%from, "TLS handshake timed out"),
                        }
                    });
                }
                Ok((_, from)) => tracing::debug!(%from, "too many concurrent handshakes"),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection");
                    tokio::time::sleep(Duration::from_millis(100)).await;
                }
            },
            Some(_) = shaking.next() => {}
        }
    }
}

#[cfg(test)]
mod tests;
