//! The client side of links: dials other nodes and probes their ports.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;

use cluster_core::codec::FRAME_BYTES;
use cluster_core::origin::NodeKey;
use cluster_core::reachability::ProbeOutcome;
use proto::v1::peer_client::PeerClient;
use rustls_pki_types::ServerName;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::time::timeout;
use tokio_rustls::TlsConnector;
use tokio_rustls::client::TlsStream;
use tonic::transport::Endpoint;

use super::io::MeteredStream;
use super::link::{SendQueue, run};
use super::{CONNECTION_WINDOW, LinkContext, LinkEvent, PING, SILENCE, STREAM_WINDOW};
use crate::transport::network::{Network, SingleUseConnector};
use crate::transport::tls::{PeerIdentity, TlsCredentials};

/// Timeout of a port probe.
const PROBE: Duration = Duration::from_secs(1);

/// A placeholder that TLS requires. It is neither sent nor checked: a certificate names its node by
/// URI.
const NO_NAME: &str = "tyr";

/// Dials the node `node` with the name `name` at `to`, and runs the link until it closes.
pub async fn dial(links: LinkContext, node: NodeKey, name: String, to: SocketAddr) {
    let (queue, frames) = SendQueue::new();
    let opening = async {
        let stream = secured(&links, &name, to).await?;
        let peer = PeerIdentity::from_certificates(stream.get_ref().1.peer_certificates())
            .ok_or_else(|| io::Error::from(io::ErrorKind::InvalidData))?;
        let connector = SingleUseConnector::new(stream);
        let channel = endpoint().connect_with_connector(connector).await;
        let mut client = PeerClient::new(channel.map_err(io::Error::other)?)
            .max_decoding_message_size(FRAME_BYTES)
            .max_encoding_message_size(FRAME_BYTES);
        let answer = client.sync(frames).await.map_err(io::Error::other)?;
        Ok((peer, answer.into_inner()))
    };
    let opened: Result<io::Result<_>, _> = timeout(links.dial_timeout, opening).await;
    match opened.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())) {
        Ok((peer, frames)) => run(links, peer, Some(node), frames, queue).await,
        Err(error) => {
            let refused = error.kind() == io::ErrorKind::ConnectionRefused;
            tracing::debug!(%node, name, %to, refused, %error, "cannot connect a link");
            // Fails only if the driver has stopped.
            let _ = links
                .link_events
                .send(LinkEvent::Failed { node, refused })
                .await;
        }
    }
}

async fn secured(
    links: &LinkContext,
    name: &str,
    to: SocketAddr,
) -> io::Result<TlsStream<MeteredStream>> {
    let config = links.credentials.client(name).map_err(io::Error::other)?;
    let stream = links.network.connect(to).await?;
    let server = ServerName::try_from(NO_NAME).map_err(io::Error::other)?;
    let counted = MeteredStream::new(stream, links.traffic.clone());
    TlsConnector::from(config).connect(server, counted).await
}

/// Returns true if the node `name` of this cluster listens at `to`. It only completes the TLS handshake, so
/// that node sees no link. `local` is the address to connect from.
pub async fn is_node_at(
    credentials: &TlsCredentials,
    local: IpAddr,
    name: &str,
    to: SocketAddr,
) -> bool {
    let handshake = async {
        let (config, server) = (
            credentials.client(name).ok()?,
            ServerName::try_from(NO_NAME).ok()?,
        );
        let stream = Network::Direct(local).connect(to).await.ok()?;
        TlsConnector::from(config)
            .connect(server, stream)
            .await
            .ok()
    };
    matches!(timeout(2 * PROBE, handshake).await, Ok(Some(_)))
}

fn endpoint() -> Endpoint {
    Endpoint::from_static("http://tyr")
        .http2_keep_alive_interval(PING)
        .keep_alive_timeout(SILENCE)
        .keep_alive_while_idle(true)
        .initial_stream_window_size(STREAM_WINDOW)
        .initial_connection_window_size(CONNECTION_WINDOW)
}

/// The message that a probe sends. It is no valid TLS record, so a live process answers with an
/// alert or closes the connection.
const PROBE_MESSAGE: &[u8] = b"tyr: are you there?\r\n";

/// Checks if a live process listens at `to`. An accepted connection is not enough, because the
/// kernel accepts connections for a paused process too: the process itself has to react.
pub async fn probe(network: &Network, to: SocketAddr) -> ProbeOutcome {
    let asking = async {
        let mut stream = network.connect(to).await?;
        // If the write fails, the process has closed the connection, so it is alive.
        if stream.write_all(PROBE_MESSAGE).await.is_ok() {
            let _ = stream.read(&mut [0; 16]).await;
        }
        Ok::<_, io::Error>(())
    };
    match timeout(PROBE, asking).await {
        Ok(Ok(())) => ProbeOutcome::Open,
        Ok(Err(error)) if error.kind() == io::ErrorKind::ConnectionRefused => ProbeOutcome::Refused,
        Ok(Err(_)) | Err(_) => ProbeOutcome::Silent,
    }
}
