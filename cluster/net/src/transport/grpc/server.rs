//! The server side of links: accepts connections from other nodes.

use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use std::time::Duration;

use cluster_core::codec::FRAME_BYTES;
use proto::v1 as wire;
use proto::v1::peer_server::{Peer, PeerServer};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::transport::Server;
use tonic::{Request, Response, Status, Streaming};

use super::io::MeteredStream;
use super::link::{SendQueue, run};
use super::{CONNECTION_WINDOW, GREETING, LinkContext, PING, SILENCE, STREAM_WINDOW};
use crate::transport::connection_limiter::ConnectionLimiter;
use crate::transport::network::{Connection, Listener, ServedConnection};
use crate::transport::tls::PeerIdentity;

/// Most concurrent TLS handshakes, at most a quarter of them from one IP address. Further
/// connections are closed at once.
const HANDSHAKES: usize = 128;

/// Most streams of one connection: the link, and its successor if the two overlap.
const STREAMS: u32 = 4;

/// Pause after a failed `accept`, which means that a system resource such as file descriptors is
/// exhausted.
const PAUSE: Duration = Duration::from_millis(100);

/// Accepts links until `stopped` is dropped, then shuts down gracefully.
pub async fn serve(listener: Listener, links: LinkContext, stopped: oneshot::Receiver<()>) {
    let (accepted, connections) = mpsc::channel::<io::Result<VerifiedConnection>>(1);
    let service = PeerServer::new(PeerService {
        links: links.clone(),
    })
    .max_decoding_message_size(FRAME_BYTES)
    .max_encoding_message_size(FRAME_BYTES);
    let serving = Server::builder()
        .http2_keepalive_interval(Some(PING))
        .http2_keepalive_timeout(Some(SILENCE))
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_concurrent_streams(STREAMS)
        .serve_with_incoming_shutdown(service, ReceiverStream::new(connections), async {
            // The sender is only ever dropped, so an error is the signal to stop.
            let _ = stopped.await;
        });
    tokio::select! {
        result = serving => if let Err(error) = result {
            tracing::error!(%error, "the gRPC server for links failed");
        },
        () = accept(listener, links, accepted) => {}
    }
}

/// Accepts connections and runs their TLS handshakes, for ever.
async fn accept(
    mut listener: Listener,
    links: LinkContext,
    accepted: mpsc::Sender<io::Result<VerifiedConnection>>,
) {
    let mut shaking = ConnectionLimiter::new(HANDSHAKES);
    loop {
        tokio::select! {
            connection = listener.accept() => match connection {
                Ok((stream, from)) if shaking.has_capacity_for(from.ip()) => {
                    let shaking_hands = handshake(links.clone(), stream, from, accepted.clone());
                    shaking.serve(from.ip(), shaking_hands);
                }
                Ok((_, from)) => tracing::debug!(%from, "too many concurrent handshakes"),
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection for a link");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            Some(_) = shaking.next() => {}
        }
    }
}

async fn handshake(
    links: LinkContext,
    stream: Box<dyn Connection>,
    from: SocketAddr,
    accepted: mpsc::Sender<io::Result<VerifiedConnection>>,
) {
    let shaking = async {
        let config = links.credentials.server().map_err(io::Error::other)?;
        let counted = MeteredStream::new(stream, links.traffic.clone());
        let stream = TlsAcceptor::from(config).accept(counted).await?;
        let peer = PeerIdentity::from_certificates(stream.get_ref().1.peer_certificates())
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
        let stream = Box::new(stream);
        Ok(VerifiedConnection { stream, peer })
    };
    let shaken: Result<io::Result<_>, _> = timeout(GREETING, shaking).await;
    match shaken.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        // Fails only if the server has stopped.
        Ok(connection) => drop(accepted.send(Ok(connection)).await),
        Err(error) => {
            tracing::debug!(%from, %error, "TLS handshake of a link failed");
        }
    }
}

/// A connection from a node whose certificate was verified.
type VerifiedConnection = ServedConnection<PeerIdentity>;

/// The gRPC service `Peer`.
struct PeerService {
    links: LinkContext,
}

type Frames = Pin<Box<dyn Stream<Item = Result<wire::Frame, Status>> + Send>>;

#[tonic::async_trait]
impl Peer for PeerService {
    type SyncStream = Frames;

    async fn sync(
        &self,
        request: Request<Streaming<wire::Frame>>,
    ) -> Result<Response<Frames>, Status> {
        let peer = request.extensions().get::<PeerIdentity>().cloned();
        let peer = peer.ok_or_else(|| Status::unauthenticated("no certificate"))?;
        let (queue, frames) = SendQueue::new();
        tokio::spawn(run(
            self.links.clone(),
            peer,
            None,
            request.into_inner(),
            queue,
        ));
        Ok(Response::new(Box::pin(frames.map(Ok))))
    }
}
