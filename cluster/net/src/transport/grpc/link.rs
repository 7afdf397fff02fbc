//! Runs one link, the gRPC stream between two nodes. Both sides run this code once the stream is open.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster_core::codec::{FRAME_BYTES, FrameDecoder, FrameEncoder, FrameError, weight};
use cluster_core::message::{CAP_VERSION_0_5, Frame, Hello, PROTOCOL};
use cluster_core::origin::NodeKey;
use proto::Message;
use proto::v1 as wire;
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt};
use tonic::Streaming;

use super::receive_budget::LinkBudget;
use super::{GREETING, LinkContext, LinkEvent, MOST_QUEUED, QUEUED_FRAMES};
use crate::transport::tls::PeerIdentity;

/// A link whose two nodes have exchanged and accepted their hellos.
#[derive(Debug)]
pub struct EstablishedLink {
    pub link: u64,
    pub hello: Hello,
    pub out: LinkSender,
}

/// The sending half of a link. Dropping it closes the link.
#[derive(Debug)]
pub struct LinkSender {
    outbound: FrameEncoder,
    queue: SendQueue,
    _stop: oneshot::Sender<()>,
}

/// A link cannot accept a frame because it is closed or too slow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct LinkUnavailable;

/// The frames that wait to be sent on a link, bounded in number and in bytes.
#[derive(Clone, Debug)]
pub(super) struct SendQueue {
    frames: mpsc::Sender<wire::Frame>,
    bytes: Arc<AtomicUsize>,
}

/// Why a link cannot be established, or fails.
#[derive(Debug, thiserror::Error)]
pub(super) enum LinkError {
    #[error("the stream failed: {0}")]
    Stream(#[from] tonic::Status),
    #[error("received an invalid frame: {0}")]
    Frame(#[from] FrameError),
    #[error("the peer sent no hello")]
    NoHello,
    #[error("the peer calls itself '{0}', but its certificate names another node")]
    Certificate(String),
    #[error("node '{0}' belongs to another cluster")]
    Cluster(String),
    #[error("the address now belongs to node '{0}', whose node key is not the expected one")]
    OtherNode(String),
    #[error("node '{0}' is this node itself, or runs on a copy of its data_dir")]
    Own(String),
    #[error("the peer already has too many links")]
    TooMany,
    #[error("the peer's certificate is no longer trusted")]
    Distrusted,
    #[error(
        "node '{0}' runs a version before 0.5, or with cluster.protocol_max: upgrade all nodes to 0.5 first, without that field"
    )]
    Outdated(String),
    #[error("node '{name}' supports only protocols {min} to {max}; upgrade the older node")]
    Protocol { name: String, min: u8, max: u8 },
}

impl LinkSender {
    /// Queues a frame. A frame that is too large for any link is dropped and logged.
    pub fn send(&mut self, frame: Frame) -> Result<(), LinkUnavailable> {
        for frame in self.outbound.encode(frame) {
            self.queue.put(frame)?;
        }
        Ok(())
    }
}

impl SendQueue {
    /// Returns the queue and the stream of its frames.
    pub(super) fn new() -> (Self, impl Stream<Item = wire::Frame> + Send + 'static) {
        let (frames, queued) = mpsc::channel(QUEUED_FRAMES);
        let bytes = Arc::new(AtomicUsize::new(0));
        let waiting = Arc::clone(&bytes);
        let taken = ReceiverStream::new(queued).map(move |frame: wire::Frame| {
            waiting.fetch_sub(frame.encoded_len(), Ordering::Relaxed);
            frame
        });
        (Self { frames, bytes }, taken)
    }

    fn put(&self, frame: wire::Frame) -> Result<(), LinkUnavailable> {
        let length = frame.encoded_len();
        if length > FRAME_BYTES {
            tracing::error!(bytes = length, "frame dropped: too large to send");
            return Ok(());
        }
        let waiting = self.bytes.fetch_add(length, Ordering::Relaxed);
        if waiting + length > MOST_QUEUED || self.frames.try_send(frame).is_err() {
            self.bytes.fetch_sub(length, Ordering::Relaxed);
            return Err(LinkUnavailable);
        }
        Ok(())
    }
}

/// Exchanges hellos with the peer, then passes its frames to the driver until the link closes.
/// `dialled` is the expected node if this side opened the connection.
pub(super) async fn run(
    links: LinkContext,
    peer: PeerIdentity,
    dialled: Option<NodeKey>,
    mut frames: Streaming<wire::Frame>,
    queue: SendQueue,
) {
    let link = links.number();
    let (stop, stopped) = oneshot::channel();
    match begin(&links, &peer, dialled, &mut frames, &queue, stop).await {
        Ok((share, hello, out)) => {
            let node = hello.origin.node;
            tracing::debug!(link, node = hello.name, "link up");
            let up = LinkEvent::Up(EstablishedLink { link, hello, out });
            if links.link_events.send(up).await.is_err() {
                return;
            }
            let reading = read(&links, &share, link, node, &mut frames);
            tokio::select! {
                result = reading => if let Err(error) = result {
                    tracing::debug!(link, %node, %error, "link failed");
                },
                _ = stopped => {}
                () = links.credentials.wait_until_untrusted(&peer) => {
                    tracing::info!(link, %node, "link closed: certificate no longer trusted");
                }
            }
            // The send fails only if the cluster driver has stopped.
            let _ = links.link_events.send(LinkEvent::Down { link, node }).await;
        }
        Err(error) => {
            tracing::warn!(%error, "cannot establish a link");
            if let Some(node) = dialled {
                let refused = false;
                let _ = links
                    .link_events
                    .send(LinkEvent::Failed { node, refused })
                    .await;
            }
        }
    }
}

/// Reserves the link's share of the memory for received frames, and exchanges hellos. Fails if the peer is
/// not trusted or has too many links.
async fn begin(
    links: &LinkContext,
    peer: &PeerIdentity,
    dialled: Option<NodeKey>,
    frames: &mut Streaming<wire::Frame>,
    queue: &SendQueue,
    stop: oneshot::Sender<()>,
) -> Result<(LinkBudget, Hello, LinkSender), LinkError> {
    let share = links.receive_budget.enter(peer).ok_or(LinkError::TooMany)?;
    let (hello, out) = tokio::select! {
        // `biased` polls the trust check first, so that an untrusted peer never receives a hello.
        biased;
        () = links.credentials.wait_until_untrusted(peer) => return Err(LinkError::Distrusted),
        greeted = exchange_hellos(links, peer, dialled, frames, queue, stop) => greeted?,
    };
    Ok((share, hello, out))
}

async fn exchange_hellos(
    links: &LinkContext,
    peer: &PeerIdentity,
    dialled: Option<NodeKey>,
    frames: &mut Streaming<wire::Frame>,
    queue: &SendQueue,
    stop: oneshot::Sender<()>,
) -> Result<(Hello, LinkSender), LinkError> {
    let own = &links.hello;
    for frame in FrameEncoder::default().encode(Frame::Hello(own.clone())) {
        queue
            .put(frame)
            .map_err(|LinkUnavailable| LinkError::NoHello)?;
    }
    let first = timeout(GREETING, frames.message()).await;
    let first = first.map_err(|_| LinkError::NoHello)??;
    let first = first.ok_or(LinkError::NoHello)?;
    let Some(Frame::Hello(hello)) = FrameDecoder::default().decode(first)? else {
        return Err(LinkError::NoHello);
    };
    check_hello(own, peer, dialled, &hello)?;
    let out = LinkSender {
        outbound: FrameEncoder::default(),
        queue: queue.clone(),
        _stop: stop,
    };
    Ok((hello, out))
}

/// Refuses a peer of another cluster, with an unexpected identity, or with an incompatible version.
fn check_hello(
    own: &Hello,
    peer: &PeerIdentity,
    dialled: Option<NodeKey>,
    hello: &Hello,
) -> Result<(), LinkError> {
    let name = || hello.name.clone();
    if hello.cluster != own.cluster {
        return Err(LinkError::Cluster(name()));
    }
    if !peer.is(&own.cluster, &hello.name) {
        return Err(LinkError::Certificate(name()));
    }
    if hello.origin.node == own.origin.node {
        return Err(LinkError::Own(name()));
    }
    if dialled.is_some_and(|node| node != hello.origin.node) {
        return Err(LinkError::OtherNode(name()));
    }
    if hello.caps & CAP_VERSION_0_5 == 0 {
        return Err(LinkError::Outdated(name()));
    }
    if !(hello.proto_min..=hello.proto_max).contains(&PROTOCOL) {
        return Err(LinkError::Protocol {
            name: name(),
            min: hello.proto_min,
            max: hello.proto_max,
        });
    }
    Ok(())
}

async fn read(
    links: &LinkContext,
    share: &LinkBudget,
    link: u64,
    node: NodeKey,
    frames: &mut Streaming<wire::Frame>,
) -> Result<(), LinkError> {
    let mut inbound = FrameDecoder::default();
    while let Some(frame) = frames.message().await? {
        let weight = weight(&frame);
        let Some(frame) = inbound.decode(frame)? else {
            continue;
        };
        let event = LinkEvent::Frame {
            link,
            node,
            frame,
            permit: share.take(weight).await,
        };
        if links.link_events.send(event).await.is_err() {
            break;
        }
    }
    Ok(())
}
