//! Exchanges over TCP: one request and one response, both sealed.
//!
//! An exchange takes at most `DEADLINE` and [`LARGEST`] bytes in each direction, and at most
//! `MOST_CONNECTIONS` are served at a time. The server starts with a random challenge. The
//! request is bound to the challenge, and the response to both, so neither can be replayed.
//!
//! On the wire: the challenge (32 bytes), then the request and the response, each as a length (4
//! bytes, big-endian) and a sealed message.

use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

use bytes::Bytes;
use cluster_core::reachability::ExchangeFailure;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use super::connection_limiter::ConnectionLimiter;
use super::keys::Purpose;
use super::network::{Connection, Listener, Network};
use super::seal::{Nonce, OVERHEAD, Sealer, SourceLimiter, open};
use super::traffic::TrafficCounters;

/// Timeout of a whole exchange.
const DEADLINE: Duration = Duration::from_secs(5);

/// Largest content of a request or a response, in bytes.
pub const LARGEST: usize = 1 << 20;

/// Most concurrent connections, at most a quarter of them from one IP address. Further ones are
/// closed at once.
const MOST_CONNECTIONS: usize = 64;

/// Pause after a failed `accept`, which means that a system resource such as file descriptors is
/// exhausted.
const PAUSE: Duration = Duration::from_millis(100);

const CHALLENGE: usize = 32;

/// A request from a peer.
#[derive(Debug)]
pub struct ExchangeRequest {
    pub content: Bytes,
    /// Takes the response. If it is dropped, the peer gets none.
    pub answer: oneshot::Sender<Vec<u8>>,
}

/// Serves exchanges for ever. The receiver of `asked` gives the responses.
pub async fn serve(
    mut listener: Listener,
    sealer: Sealer,
    asked: mpsc::Sender<ExchangeRequest>,
    traffic: TrafficCounters,
) {
    let started = Instant::now();
    let mut connections = ConnectionLimiter::new(MOST_CONNECTIONS);
    let mut sources = SourceLimiter::default();
    loop {
        tokio::select! {
            accepted = listener.accept() => match accepted {
                Ok((stream, from)) => {
                    let source = from.ip();
                    let room = connections.has_capacity_for(source);
                    if !room || !sources.allows(source, started.elapsed()) {
                        traffic.gossip_refused();
                        continue;
                    }
                    let answering = answer(stream, sealer.clone(), asked.clone(), traffic.clone());
                    connections.serve(source, async move {
                        let result = timeout(DEADLINE, answering).await;
                        (from, result.unwrap_or_else(|_| Err(io::ErrorKind::TimedOut.into())))
                    });
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept a connection for an exchange");
                    tokio::time::sleep(PAUSE).await;
                }
            },
            Some(ended) = connections.next() => {
                if let Ok((from, Err(error))) = ended {
                    tracing::debug!(%from, %error, "exchange requested by a peer failed");
                    traffic.gossip_refused();
                    sources.note_bad(from.ip(), started.elapsed());
                }
            }
        }
    }
}

async fn answer(
    mut stream: Box<dyn Connection>,
    sealer: Sealer,
    asked: mpsc::Sender<ExchangeRequest>,
    traffic: TrafficCounters,
) -> io::Result<()> {
    let challenge: [u8; CHALLENGE] = rand::random();
    stream.write_all(&challenge).await?;
    let bytes = read(&mut stream, &traffic).await?;
    let question = open(sealer.keys(), Purpose::Exchange, &challenge, &bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    let (answer, answered) = oneshot::channel();
    let ask = ExchangeRequest {
        content: question.content.into(),
        answer,
    };
    // Without a response the node is about to stop, or the core rejected the request. That does not
    // count against the source: it has the secret.
    if asked.send(ask).await.is_err() {
        return Ok(());
    }
    let Ok(content) = answered.await else {
        return Ok(());
    };
    let bound = bound(&challenge, &question.nonce);
    let (bytes, _) = sealer.seal(Purpose::Exchange, &bound, &content);
    write(&mut stream, &bytes, &traffic).await
}

/// Sends a request to the node at `to` and returns the response.
pub async fn ask(
    sealer: &Sealer,
    network: &Network,
    to: SocketAddr,
    content: &[u8],
    traffic: &TrafficCounters,
) -> Result<Bytes, ExchangeFailure> {
    match timeout(DEADLINE, try_ask(sealer, network, to, content, traffic)).await {
        Ok(Ok(answer)) => Ok(answer),
        Ok(Err(error)) => {
            tracing::debug!(%to, %error, "exchange with a peer failed");
            Err(match error.kind() {
                io::ErrorKind::ConnectionRefused => ExchangeFailure::Refused,
                io::ErrorKind::TimedOut => ExchangeFailure::TimedOut,
                _ => ExchangeFailure::Broken,
            })
        }
        Err(_) => Err(ExchangeFailure::TimedOut),
    }
}

async fn try_ask(
    sealer: &Sealer,
    network: &Network,
    to: SocketAddr,
    content: &[u8],
    traffic: &TrafficCounters,
) -> io::Result<Bytes> {
    let mut stream = network.connect(to).await?;
    let mut challenge = [0; CHALLENGE];
    stream.read_exact(&mut challenge).await?;
    let (bytes, nonce) = sealer.seal(Purpose::Exchange, &challenge, content);
    write(&mut stream, &bytes, traffic).await?;
    let bytes = read(&mut stream, traffic).await?;
    let bound = bound(&challenge, &nonce);
    let answer = open(sealer.keys(), Purpose::Exchange, &bound, &bytes)
        .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))?;
    Ok(answer.content.into())
}

/// The data that a response is bound to: the challenge, and the nonce of the request.
fn bound(challenge: &[u8; CHALLENGE], question: &Nonce) -> Vec<u8> {
    [challenge.as_slice(), question].concat()
}

async fn read(
    stream: &mut (impl AsyncRead + Unpin),
    traffic: &TrafficCounters,
) -> io::Result<Vec<u8>> {
    let length = stream.read_u32().await? as usize;
    if length > LARGEST + OVERHEAD {
        return Err(io::Error::new(
            io::ErrorKind::InvalidData,
            "message too long",
        ));
    }
    // Memory is allocated as bytes arrive, so that a large length alone costs nothing.
    let mut bytes = Vec::new();
    let read = stream.take(length as u64).read_to_end(&mut bytes).await?;
    traffic.gossip_received(4 + read);
    if read < length {
        return Err(io::ErrorKind::UnexpectedEof.into());
    }
    Ok(bytes)
}

async fn write(
    stream: &mut (impl AsyncWrite + Unpin),
    bytes: &[u8],
    traffic: &TrafficCounters,
) -> io::Result<()> {
    if bytes.len() > LARGEST + OVERHEAD {
        return Err(io::Error::new(
            io::ErrorKind::InvalidInput,
            "message too long",
        ));
    }
    stream.write_u32(bytes.len() as u32).await?;
    stream.write_all(bytes).await?;
    stream.flush().await?;
    traffic.gossip_sent(4 + bytes.len());
    Ok(())
}

#[cfg(test)]
mod tests;
