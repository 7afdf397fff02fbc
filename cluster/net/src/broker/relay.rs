//! The attached nodes, and the gRPC service that joins them.

use std::collections::BTreeMap;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use proto::broker as wire;
use proto::broker::broker_server::Broker;
use proto::broker::chunk::Body as ChunkBody;
use proto::broker::from_node::Body as FromNodeBody;
use proto::broker::to_node::Body as ToNodeBody;
use sha2::{Digest, Sha256};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::{Request, Response, Status, Streaming};

/// Most messages that wait for one node. Further datagrams are lost.
const QUEUE: usize = 1_024;

/// Most nodes of one cluster, and most clusters.
const NODES: usize = 1_000;
const CLUSTERS: usize = 1_000;

/// Longest wait for the first message of a stream, and for the other node to take a connection.
const GREETING: Duration = Duration::from_secs(5);

type Address = [u8; 16];

/// The state of a broker.
pub(super) struct Relay {
    /// Hashed, so that a comparison takes the same time for every wrong token.
    token: [u8; 32],
    clusters: Mutex<BTreeMap<String, BTreeMap<Address, AttachedNode>>>,
    /// Connections that the other node has not taken yet, by number.
    offered: Mutex<BTreeMap<u64, OfferedConnection>>,
    numbers: AtomicU64,
}

struct AttachedNode {
    /// The number of the attachment.
    number: u64,
    boot: u64,
    queue: mpsc::Sender<wire::ToNode>,
}

struct OfferedConnection {
    theirs: Streaming<wire::Chunk>,
    /// Takes the stream of the node that accepts.
    accepted: oneshot::Sender<Streaming<wire::Chunk>>,
}

/// A node that is attached until this is dropped.
struct Attachment {
    relay: Arc<Relay>,
    cluster: String,
    address: Address,
    number: u64,
}

/// Withdraws the offer of a connection when dropped, also if the node that opens it gives up.
struct Offer<'a> {
    relay: &'a Relay,
    connection: u64,
}

impl Drop for Offer<'_> {
    fn drop(&mut self) {
        // It is gone already if the other node has taken it.
        self.relay.offered.lock().remove(&self.connection);
    }
}

impl Relay {
    pub(super) fn new(token: &str) -> Self {
        Self {
            token: Sha256::digest(token).into(),
            clusters: Mutex::default(),
            offered: Mutex::default(),
            numbers: AtomicU64::new(0),
        }
    }

    fn next_number(&self) -> u64 {
        self.numbers.fetch_add(1, Ordering::Relaxed) + 1
    }

    fn authenticate<T>(&self, request: &Request<T>) -> Result<(), Status> {
        let header = request.metadata().get("authorization");
        let token = header.and_then(|value| value.to_str().ok()?.strip_prefix("Bearer "));
        match token {
            Some(token) if <[u8; 32]>::from(Sha256::digest(token)) == self.token => Ok(()),
            _ => Err(Status::unauthenticated(
                "the broker's auth_token is wrong or missing",
            )),
        }
    }

    fn attach(
        self: &Arc<Self>,
        registration: wire::Registration,
        queue: mpsc::Sender<wire::ToNode>,
    ) -> Result<Attachment, Status> {
        let address = address_of(&registration.address)?;
        let (cluster, boot, number) = (registration.cluster, registration.boot, self.next_number());
        let mut clusters = self.clusters.lock();
        let known = clusters.get(&cluster);
        if known.is_none() && clusters.len() >= CLUSTERS {
            return Err(Status::resource_exhausted(
                "the broker serves too many clusters",
            ));
        }
        let nodes = clusters.entry(cluster.clone()).or_default();
        match nodes.get(&address) {
            Some(other) if other.boot != boot => {
                let message = "another process of this node is still attached";
                return Err(Status::already_exists(message));
            }
            None if nodes.len() >= NODES => {
                return Err(Status::resource_exhausted("the cluster has too many nodes"));
            }
            _ => {}
        }
        // A process that attaches again replaces its old attachment.
        nodes.insert(
            address,
            AttachedNode {
                number,
                boot,
                queue,
            },
        );
        send_roster(nodes);
        tracing::info!(cluster, nodes = nodes.len(), "node attached");
        Ok(Attachment {
            relay: Arc::clone(self),
            cluster,
            address,
            number,
        })
    }

    /// Passes a message to an attached node. Drops it if its queue is full.
    fn send(&self, cluster: &str, to: &Address, body: ToNodeBody) -> Result<(), Status> {
        let clusters = self.clusters.lock();
        let node = clusters.get(cluster).and_then(|nodes| nodes.get(to));
        let node = node.ok_or_else(|| Status::not_found("the node is not attached"))?;
        let sent = node.queue.try_send(wire::ToNode { body: Some(body) });
        sent.map_err(|_| Status::resource_exhausted("the node is too slow"))
    }

    pub(super) fn send_rosters(&self) {
        self.clusters.lock().values().for_each(send_roster);
    }
}

fn send_roster(nodes: &BTreeMap<Address, AttachedNode>) {
    let addresses = nodes.keys().map(|address| Bytes::copy_from_slice(address));
    let roster = wire::Roster {
        addresses: addresses.collect(),
    };
    for node in nodes.values() {
        let body = Some(ToNodeBody::Roster(roster.clone()));
        // A node whose queue is full gets the next one.
        let _ = node.queue.try_send(wire::ToNode { body });
    }
}

fn address_of(bytes: &[u8]) -> Result<Address, Status> {
    let message = "an address has 16 bytes";
    bytes
        .try_into()
        .map_err(|_| Status::invalid_argument(message))
}

impl Drop for Attachment {
    fn drop(&mut self) {
        let mut clusters = self.relay.clusters.lock();
        let Some(nodes) = clusters.get_mut(&self.cluster) else {
            return;
        };
        let node = nodes.get(&self.address);
        if node.is_some_and(|node| node.number == self.number) {
            nodes.remove(&self.address);
            send_roster(nodes);
            tracing::info!(cluster = self.cluster, nodes = nodes.len(), "node detached");
        }
        if nodes.is_empty() {
            clusters.remove(&self.cluster);
        }
    }
}

/// The gRPC service.
pub(super) struct BrokerService {
    pub(super) relay: Arc<Relay>,
}

/// Reads the first message of a stream.
async fn first<T>(messages: &mut Streaming<T>) -> Result<T, Status> {
    let first = timeout(GREETING, messages.message()).await;
    let first = first.map_err(|_| Status::deadline_exceeded("no first message"))??;
    first.ok_or_else(|| Status::invalid_argument("no first message"))
}

#[tonic::async_trait]
impl Broker for BrokerService {
    type AttachStream = Pin<Box<dyn Stream<Item = Result<wire::ToNode, Status>> + Send>>;
    type OpenStream = Streaming<wire::Chunk>;
    type AcceptStream = Streaming<wire::Chunk>;

    async fn attach(
        &self,
        request: Request<Streaming<wire::FromNode>>,
    ) -> Result<Response<Self::AttachStream>, Status> {
        self.relay.authenticate(&request)?;
        let mut messages = request.into_inner();
        let Some(FromNodeBody::Registration(registration)) = first(&mut messages).await?.body
        else {
            return Err(Status::invalid_argument("expected a registration"));
        };
        let (queue, queued) = mpsc::channel(QUEUE);
        let attachment = self.relay.attach(registration, queue)?;
        tokio::spawn(async move {
            while let Ok(Some(message)) = messages.message().await {
                if let Some(FromNodeBody::Datagram(datagram)) = message.body {
                    attachment.forward(datagram);
                }
            }
        });
        Ok(Response::new(Box::pin(ReceiverStream::new(queued).map(Ok))))
    }

    async fn open(
        &self,
        request: Request<Streaming<wire::Chunk>>,
    ) -> Result<Response<Self::OpenStream>, Status> {
        self.relay.authenticate(&request)?;
        let mut theirs = request.into_inner();
        let Some(ChunkBody::Target(target)) = first(&mut theirs).await?.body else {
            return Err(Status::invalid_argument("expected a target"));
        };
        let to = address_of(&target.to)?;
        // Random, so that no other node can take it.
        let connection = rand::random();
        let (accepted, taken) = oneshot::channel();
        let offered = OfferedConnection { theirs, accepted };
        self.relay.offered.lock().insert(connection, offered);
        let _offer = Offer {
            relay: &self.relay,
            connection,
        };
        let incoming = ToNodeBody::Incoming(wire::Incoming {
            connection,
            from: target.from,
            port: target.port,
        });
        self.relay.send(&target.cluster, &to, incoming)?;
        let taken = timeout(GREETING, taken).await.ok().and_then(Result::ok);
        let stream = taken.ok_or_else(|| Status::deadline_exceeded("the node did not respond"))?;
        Ok(Response::new(stream))
    }

    async fn accept(
        &self,
        request: Request<Streaming<wire::Chunk>>,
    ) -> Result<Response<Self::AcceptStream>, Status> {
        self.relay.authenticate(&request)?;
        let mut own = request.into_inner();
        let Some(ChunkBody::Connection(connection)) = first(&mut own).await?.body else {
            return Err(Status::invalid_argument(
                "expected the number of a connection",
            ));
        };
        let gone = || Status::not_found("the other node has given up");
        let offer = self.relay.offered.lock().remove(&connection);
        let OfferedConnection { theirs, accepted } = offer.ok_or_else(gone)?;
        accepted.send(own).map_err(|_| gone())?;
        Ok(Response::new(theirs))
    }
}

impl Attachment {
    fn forward(&self, datagram: wire::Datagram) {
        let Ok(to) = address_of(&datagram.peer) else {
            return;
        };
        let forwarded = ToNodeBody::Datagram(wire::Datagram {
            peer: Bytes::copy_from_slice(&self.address),
            content: datagram.content,
        });
        // Datagrams may be lost, as on any network.
        let _ = self.relay.send(&self.cluster, &to, forwarded);
    }
}
