//! The network of broker mode: datagrams and connections that brokers carry.
//!
//! The node keeps one outbound connection to each broker. What it sends to another node goes
//! through any broker that both are attached to, so with two brokers the loss of one only costs the
//! connections that it carried, which are opened again at once. The address of a node is derived
//! from its key.

use std::collections::BTreeSet;
use std::fmt;
use std::io;
use std::net::{IpAddr, Ipv6Addr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use cluster_core::config::BrokerAccess;
use cluster_core::origin::{NodeKey, Origin};
use parking_lot::Mutex;
use policy::Backoff;
use proto::broker as wire;
use proto::broker::broker_client::BrokerClient;
use proto::broker::chunk::Body as ChunkBody;
use proto::broker::from_node::Body as FromNodeBody;
use proto::broker::to_node::Body as ToNodeBody;
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::sync::{mpsc, watch};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tonic::metadata::{Ascii, MetadataValue};
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status, Streaming};

use super::network::{Connection, Found};
use super::outbound::open_channel;

/// Largest message in bytes.
pub const MESSAGE_BYTES: usize = 64 << 10;

/// Interval and timeout of the HTTP/2 pings that detect a dead connection.
pub const PING: Duration = Duration::from_secs(5);

/// Most datagrams in each direction, and most connections, that wait.
const QUEUE: usize = 1_024;

/// Bytes of one chunk, and most chunks that wait to be sent.
const CHUNK: usize = 16 << 10;
const CHUNKS: usize = 4;

/// Platforms end streams after an hour, so a node renews them before.
const LIFETIME: Duration = Duration::from_secs(50 * 60);

/// Timeout of the broker's response to a registration.
const ATTACH_TIMEOUT: Duration = Duration::from_secs(10);

/// The pauses between attempts to attach to a broker.
const BACKOFF: Backoff = Backoff::from_millis(200, 5_000);

/// A node's way to the others. Clones share it.
#[derive(Clone)]
pub struct BrokerNetwork {
    shared: Arc<Shared>,
}

struct Shared {
    access: BrokerAccess,
    authorization: MetadataValue<Ascii>,
    cluster: String,
    me: Origin,
    /// The ports of member list exchanges and of links, at the address of every node.
    ports: BrokerPorts,
    /// In the order of the addresses. `None` while this node is not attached.
    brokers: Mutex<Vec<Option<AttachedBroker>>>,
    inputs: BrokerInputs,
}

/// The ports of a node.
#[derive(Clone, Copy, Debug)]
pub struct BrokerPorts {
    pub gossip: u16,
    pub links: u16,
}

/// Takes what arrives through the brokers.
#[derive(Clone, Debug)]
pub struct BrokerInputs {
    pub datagrams: mpsc::Sender<(Bytes, SocketAddr)>,
    pub exchanges: mpsc::Sender<(Box<dyn Connection>, SocketAddr)>,
    pub links: mpsc::Sender<(Box<dyn Connection>, SocketAddr)>,
    /// The nodes that are attached to any broker.
    pub nodes: watch::Sender<Found>,
}

/// A broker that this node is attached to.
#[derive(Clone)]
struct AttachedBroker {
    client: BrokerClient<Channel>,
    messages: mpsc::Sender<wire::FromNode>,
    nodes: Arc<BTreeSet<Ipv6Addr>>,
}

/// Why an attachment failed or ended.
#[derive(Debug, thiserror::Error)]
enum AttachError {
    #[error("cannot connect: {0}")]
    Connect(#[from] io::Error),
    #[error("the address is invalid: {0}")]
    Address(#[from] tonic::transport::Error),
    #[error("{}", .0.message())]
    Refused(#[from] Status),
    #[error("the broker closed the connection")]
    Closed,
    #[error("the broker or its proxy asks for a new connection")]
    Goaway,
}

/// The address of a node, within the range that RFC 6666 reserves for addresses without a route.
pub fn broker_address(node: NodeKey) -> Ipv6Addr {
    const PREFIX: u128 = 0x0100 << 112;
    Ipv6Addr::from(PREFIX | u128::from(node.0 as u64))
}

impl BrokerNetwork {
    pub fn new(
        access: BrokerAccess,
        cluster: &str,
        me: Origin,
        ports: BrokerPorts,
        inputs: BrokerInputs,
    ) -> io::Result<Self> {
        let mut authorization = MetadataValue::try_from(format!("Bearer {}", access.token))
            .map_err(io::Error::other)?;
        authorization.set_sensitive(true);
        let brokers = Mutex::new(vec![None; access.addresses.len()]);
        Ok(Self {
            shared: Arc::new(Shared {
                access,
                authorization,
                cluster: cluster.to_owned(),
                me,
                ports,
                brokers,
                inputs,
            }),
        })
    }

    pub fn brokers(&self) -> usize {
        self.shared.access.addresses.len()
    }

    /// Keeps this node attached to one of the brokers, for ever.
    pub async fn keep_attached(self, index: usize) {
        let broker = &self.shared.access.addresses[index];
        let mut pause = BACKOFF.min;
        let mut failing = false;
        loop {
            let mut was_attached = false;
            let ended = self.attach(index, &mut was_attached).await;
            self.update(index, |slot| *slot = None);
            if was_attached {
                (pause, failing) = (BACKOFF.min, false);
            }
            let Err(error) = ended else {
                continue;
            };
            if std::mem::replace(&mut failing, true) {
                tracing::debug!(broker, %error, "cannot attach to the broker")
            } else {
                tracing::warn!(broker, %error, "not attached to the broker: trying again")
            }
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0))).await;
            pause = BACKOFF.next(pause);
        }
    }

    /// Attaches this node. Returns when the attachment has to be renewed.
    async fn attach(&self, index: usize, attached: &mut bool) -> Result<(), AttachError> {
        let access = &self.shared.access;
        let address = &access.addresses[index];
        let scheme = if access.tls { "https" } else { "http" };
        let endpoint = Endpoint::from_shared(format!("{scheme}://{address}"))?;
        let (channel, mut has_goaway) =
            open_channel(endpoint, access.ca_pem.as_deref(), 2 * PING).await?;
        let mut client = BrokerClient::new(channel)
            .max_decoding_message_size(MESSAGE_BYTES)
            .max_encoding_message_size(MESSAGE_BYTES);
        let (messages, queued) = mpsc::channel(QUEUE);
        let me = self.shared.me;
        let registration = FromNodeBody::Registration(wire::Registration {
            cluster: self.shared.cluster.clone(),
            address: bytes_of(broker_address(me.node)),
            boot: me.boot,
        });
        let registration = wire::FromNode {
            body: Some(registration),
        };
        // The queue is empty.
        let _ = messages.try_send(registration);
        let replies = client.attach(self.request(ReceiverStream::new(queued)));
        let replies = timeout(ATTACH_TIMEOUT, replies).await;
        let replies = replies.map_err(|_| io::Error::from(io::ErrorKind::TimedOut))??;
        let mut replies = replies.into_inner();
        tracing::info!(broker = address, "attached to the broker");
        *attached = true;
        self.update(index, |slot| {
            *slot = Some(AttachedBroker {
                client: client.clone(),
                messages,
                nodes: Arc::default(),
            });
        });
        let renewal = tokio::time::sleep(lifetime());
        tokio::pin!(renewal);
        loop {
            let reply = tokio::select! {
                reply = replies.message() => reply?.ok_or(AttachError::Closed)?,
                () = &mut renewal => return Ok(()),
                // The attachment would last, but no connection to another node could be opened.
                Ok(()) = has_goaway.changed() => return Err(AttachError::Goaway),
            };
            match reply.body {
                Some(ToNodeBody::Roster(roster)) => self.update(index, |slot| {
                    if let Some(broker) = slot {
                        let nodes = roster.addresses.iter();
                        let nodes = nodes.filter_map(|bytes| address_of(bytes));
                        broker.nodes = Arc::new(nodes.collect());
                    }
                }),
                Some(ToNodeBody::Datagram(datagram)) => {
                    if let Some(from) = address_of(&datagram.peer) {
                        let from = SocketAddr::new(from.into(), self.shared.ports.gossip);
                        // A datagram that does not fit is lost, as on any network.
                        let _ = self
                            .shared
                            .inputs
                            .datagrams
                            .try_send((datagram.content, from));
                    }
                }
                Some(ToNodeBody::Incoming(incoming)) => {
                    tokio::spawn(self.clone().accept(client.clone(), incoming));
                }
                None => {}
            }
        }
    }

    fn request<T>(&self, content: T) -> Request<T> {
        let mut request = Request::new(content);
        let authorization = self.shared.authorization.clone();
        request
            .metadata_mut()
            .insert("authorization", authorization);
        request
    }

    /// Changes the state of one broker, and publishes the nodes of all.
    fn update(&self, index: usize, change: impl FnOnce(&mut Option<AttachedBroker>)) {
        let mut brokers = self.shared.brokers.lock();
        change(&mut brokers[index]);
        let nodes: BTreeSet<Ipv6Addr> = brokers
            .iter()
            .flatten()
            .flat_map(|broker| broker.nodes.iter().copied())
            .collect();
        drop(brokers);
        if nodes.is_empty() {
            // Without a broker nothing new is known.
            return;
        }
        let port = self.shared.ports.gossip;
        let nodes = nodes.into_iter().map(|ip| SocketAddr::new(ip.into(), port));
        let nodes = Some(nodes.collect());
        self.shared.inputs.nodes.send_if_modified(|known| {
            let changed = *known != nodes;
            *known = nodes;
            changed
        });
    }

    /// The brokers that `node` is attached to. Pairs of nodes begin with different ones.
    fn towards(&self, node: Ipv6Addr) -> Vec<AttachedBroker> {
        let brokers = self.shared.brokers.lock();
        let own = broker_address(self.shared.me.node);
        let pair = u128::from(own) ^ u128::from(node);
        let first = (pair % brokers.len().max(1) as u128) as usize;
        let in_turn = brokers[first..].iter().chain(&brokers[..first]).flatten();
        let fit = in_turn.filter(|broker| broker.nodes.contains(&node));
        fit.cloned().collect()
    }

    pub fn try_send(&self, to: SocketAddr, bytes: &[u8]) -> io::Result<usize> {
        let node = node_of(to)?;
        for broker in self.towards(node) {
            let datagram = FromNodeBody::Datagram(wire::Datagram {
                peer: bytes_of(node),
                content: Bytes::copy_from_slice(bytes),
            });
            let message = wire::FromNode {
                body: Some(datagram),
            };
            if broker.messages.try_send(message).is_ok() {
                return Ok(bytes.len());
            }
        }
        Err(unreachable())
    }

    pub async fn connect(&self, to: SocketAddr) -> io::Result<Box<dyn Connection>> {
        let node = node_of(to)?;
        let mut last = unreachable();
        for mut broker in self.towards(node) {
            let target = ChunkBody::Target(wire::Target {
                cluster: self.shared.cluster.clone(),
                from: bytes_of(broker_address(self.shared.me.node)),
                to: bytes_of(node),
                port: to.port().into(),
            });
            let (chunks, queued) = begin_with(target);
            match broker.client.open(self.request(queued)).await {
                Ok(theirs) => return Ok(carry(theirs.into_inner(), chunks)),
                Err(status) => last = io::Error::other(status.message().to_owned()),
            }
        }
        Err(last)
    }

    /// Takes a connection that another node opens.
    async fn accept(self, mut client: BrokerClient<Channel>, incoming: wire::Incoming) {
        let inputs = &self.shared.inputs;
        let ports = self.shared.ports;
        let listener = match u16::try_from(incoming.port) {
            Ok(port) if port == ports.gossip => &inputs.exchanges,
            Ok(port) if port == ports.links => &inputs.links,
            _ => return,
        };
        let Some(from) = address_of(&incoming.from) else {
            return;
        };
        let (chunks, queued) = begin_with(ChunkBody::Connection(incoming.connection));
        match client.accept(self.request(queued)).await {
            Ok(theirs) => {
                let connection = carry(theirs.into_inner(), chunks);
                // If too many wait, this one is closed.
                let _ = listener.try_send((connection, SocketAddr::new(from.into(), 0)));
            }
            Err(error) => tracing::debug!(%from, %error, "cannot accept a connection"),
        }
    }
}

impl fmt::Debug for BrokerNetwork {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Debug::fmt(&self.shared.access, f)
    }
}

fn lifetime() -> Duration {
    LIFETIME.mul_f64(rand::random_range(0.8..1.0))
}

fn unreachable() -> io::Error {
    io::Error::new(
        io::ErrorKind::HostUnreachable,
        "no broker that this node is attached to knows the other node",
    )
}

fn node_of(address: SocketAddr) -> io::Result<Ipv6Addr> {
    match address.ip() {
        IpAddr::V6(node) => Ok(node),
        IpAddr::V4(_) => Err(unreachable()),
    }
}

fn bytes_of(address: Ipv6Addr) -> Bytes {
    Bytes::copy_from_slice(&address.octets())
}

fn address_of(bytes: &[u8]) -> Option<Ipv6Addr> {
    <[u8; 16]>::try_from(bytes).ok().map(Ipv6Addr::from)
}

/// Begins the sending half of a connection.
fn begin_with(first: ChunkBody) -> (mpsc::Sender<wire::Chunk>, ReceiverStream<wire::Chunk>) {
    let (chunks, queued) = mpsc::channel(CHUNKS);
    // The queue is empty.
    let _ = chunks.try_send(wire::Chunk { body: Some(first) });
    (chunks, ReceiverStream::new(queued))
}

/// Makes a connection of two streams of chunks.
fn carry(theirs: Streaming<wire::Chunk>, chunks: mpsc::Sender<wire::Chunk>) -> Box<dyn Connection> {
    let (near, far) = tokio::io::duplex(CHUNK);
    tokio::spawn(async move {
        // Either end closes the connection in time, and the nodes open another one.
        let _ = timeout(lifetime(), carry_both(theirs, chunks, far)).await;
    });
    Box::new(near)
}

async fn carry_both(
    mut theirs: Streaming<wire::Chunk>,
    chunks: mpsc::Sender<wire::Chunk>,
    stream: DuplexStream,
) {
    let (mut read, mut write) = tokio::io::split(stream);
    let sending = async move {
        let mut buffer = vec![0; CHUNK];
        while let Ok(length @ 1..) = read.read(&mut buffer).await {
            let content = ChunkBody::Content(Bytes::copy_from_slice(&buffer[..length]));
            let chunk = wire::Chunk {
                body: Some(content),
            };
            if chunks.send(chunk).await.is_err() {
                break;
            }
        }
    };
    let receiving = async move {
        while let Ok(Some(chunk)) = theirs.message().await {
            if let Some(ChunkBody::Content(content)) = chunk.body
                && write.write_all(&content).await.is_err()
            {
                break;
            }
        }
        // Fails only if this node has closed the connection already.
        let _ = write.shutdown().await;
    };
    tokio::join!(sending, receiving);
}
