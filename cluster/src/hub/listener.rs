//! The port of the hub. It may face the internet, so connections without a valid token end soon.

use std::io;
use std::net::Shutdown;
use std::sync::Arc;
use std::time::Duration;

use cluster_net::transport::connection_limiter::ConnectionLimiter;
use cluster_net::transport::liveness::{MonitoredStream, PING_TIMEOUT, SilenceLimit};
use cluster_net::transport::network::{Connection, ServedConnection};
use proto::site::hub_server::HubServer;
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, mpsc};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tonic::service::interceptor::InterceptedService;
use tonic::transport::Server;

use super::service::HubService;
use super::{Hub, HubPort};
use crate::site::REQUEST_BYTES;

const BACKLOG: i32 = 4_096;
const MAX_CONNECTIONS: usize = 10_000;
/// The maximum number of connections that have not sent a valid token yet. Each has
/// `AUTHENTICATE_WITHIN` to do so.
const MAX_ANONYMOUS_CONNECTIONS: usize = 2_048;
const AUTHENTICATE_WITHIN: Duration = Duration::from_secs(10);
/// The maximum number of calls on one connection. It is high because a load balancer may carry many
/// sites on one.
const MAX_STREAMS: u32 = 1_024;
const PING_EVERY: Duration = Duration::from_secs(20);
const SILENCE_LIMIT: SilenceLimit = SilenceLimit {
    timeout: Duration::from_secs(40),
    // Behind nginx, a whole bundle can sit in socket buffers while a slow site reads it. That is not silence.
    buffered_bytes: 8 << 20,
};

#[derive(Debug)]
pub(super) struct Peer {
    pub(super) authenticated: Notify,
    _slot: OwnedSemaphorePermit,
}

type Accepted = mpsc::Sender<io::Result<ServedConnection<Arc<Peer>>>>;

pub(super) async fn serve(hub: Arc<Hub>, port: HubPort) {
    let service =
        HubServer::new(HubService(Arc::clone(&hub))).max_decoding_message_size(REQUEST_BYTES);
    let (_, health) = tonic_health::server::health_reporter();
    let (accepted, connections) = mpsc::channel(1);
    // An interceptor checks the token before any request body is read.
    let service = InterceptedService::new(service, move |request| hub.authenticate(request));
    let serving = Server::builder()
        .http2_keepalive_interval(Some(PING_EVERY))
        .http2_keepalive_timeout(Some(PING_TIMEOUT))
        .max_concurrent_streams(MAX_STREAMS)
        .add_service(health)
        .add_service(service)
        .serve_with_incoming(ReceiverStream::new(connections));
    let ended = tokio::select! {
        result = serving => result.map_err(io::Error::other),
        result = accept(port, accepted) => result,
    };
    if let Err(error) = ended {
        tracing::error!(%error, "the listener on `hub.listen` has failed: sites cannot connect to this node");
    }
}

async fn accept(port: HubPort, accepted: Accepted) -> io::Result<()> {
    socket2::SockRef::from(&port.listener).listen(BACKLOG)?;
    port.listener.set_nonblocking(true)?;
    let (listener, tls) = (
        TcpListener::from_std(port.listener)?,
        port.tls.map(TlsAcceptor::from),
    );
    let (mut anonymous, slots) = (
        ConnectionLimiter::new(MAX_ANONYMOUS_CONNECTIONS),
        Arc::new(Semaphore::new(MAX_CONNECTIONS)),
    );
    loop {
        let connection = tokio::select! {
            connection = listener.accept() => connection,
            Some(_) = anonymous.next() => continue,
        };
        match (connection, Arc::clone(&slots).try_acquire_owned()) {
            (Ok((_, from)), _) if tls.is_none() && !(port.is_private)(from.ip()) => {
                tracing::warn!(%from, "refused a public address without TLS: set `hub.tls`, or list the load balancer in `server.trusted_proxies`");
            }
            (Ok((stream, from)), Ok(_slot)) if anonymous.has_capacity_for(from.ip()) => {
                let peer = Arc::new(Peer {
                    authenticated: Notify::new(),
                    _slot,
                });
                anonymous.serve(
                    from.ip(),
                    await_token(stream, peer, tls.clone(), accepted.clone()),
                );
            }
            (Ok((_, from)), _) => tracing::debug!(%from, "too many connections of sites"),
            (Err(error), _) => {
                tracing::warn!(%error, "cannot accept a connection");
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

/// Hands a connection to the server, and closes it unless a call on it is authenticated in time.
async fn await_token(
    stream: TcpStream,
    peer: Arc<Peer>,
    tls: Option<TlsAcceptor>,
    accepted: Accepted,
) -> io::Result<()> {
    stream.set_nodelay(true)?;
    let socket = socket2::SockRef::from(&stream).try_clone()?;
    let authenticated = async {
        let stream: Box<dyn Connection> = match tls {
            Some(tls) => Box::new(tls.accept(stream).await?),
            None => Box::new(stream),
        };
        // The send fails only if the gRPC server has stopped.
        let _ = accepted
            .send(Ok(ServedConnection {
                stream: Box::new(MonitoredStream::new(stream, SILENCE_LIMIT, ())),
                peer: Arc::clone(&peer),
            }))
            .await;
        peer.authenticated.notified().await;
        Ok(())
    };
    timeout(AUTHENTICATE_WITHIN, authenticated)
        .await
        .unwrap_or_else(|_| socket.shutdown(Shutdown::Both))
}
