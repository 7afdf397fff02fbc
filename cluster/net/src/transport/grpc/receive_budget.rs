//! Bounds the memory of received frames that the driver has not handled yet.
//!
//! All such frames take at most [`ROOM`] bytes, and those of one node at most [`SHARE`], over all
//! of its links. Without free budget a link is not read: nothing is dropped, backpressure slows
//! down only the sender, and the other nodes keep their share. In addition each link holds the one
//! frame that it has just read, and a node has at most [`LINKS`] links.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use parking_lot::Mutex;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::transport::tls::PeerIdentity;

/// Most bytes of all queued frames.
pub(super) const ROOM: usize = 64 << 20;

/// Most bytes of the queued frames of one node. Larger than any frame.
pub(super) const SHARE: usize = 16 << 20;

/// Fewest bytes that a frame is charged, which also bounds the number of small frames.
const LEAST: usize = 64 << 10;

/// Most queued frames of all nodes.
pub const FRAMES: usize = ROOM / LEAST;

/// Most links of one node: the current one, its successor, and some that have failed unnoticed.
pub(super) const LINKS: usize = 8;

/// The budget of all nodes. Clones share it.
#[derive(Clone, Debug)]
pub struct ReceiveBudget {
    all: Arc<Semaphore>,
    /// By the URI in the certificate. Unused entries are removed.
    nodes: Arc<Mutex<BTreeMap<String, Weak<NodeBudget>>>>,
}

/// The budget of one node.
#[derive(Debug)]
struct NodeBudget {
    bytes: Arc<Semaphore>,
    links: Arc<Semaphore>,
}

/// A link's access to the budget of its node.
#[derive(Debug)]
pub(super) struct LinkBudget {
    all: Arc<Semaphore>,
    account: Arc<NodeBudget>,
    _link: OwnedSemaphorePermit,
}

/// The budget that one frame uses. Dropping it frees the budget.
#[derive(Debug)]
pub struct ReceivePermit {
    _of_node: OwnedSemaphorePermit,
    _of_all: OwnedSemaphorePermit,
    /// Keeps the node's budget alive, so that a new link of the node shares it.
    _account: Arc<NodeBudget>,
}

impl Default for ReceiveBudget {
    fn default() -> Self {
        Self {
            all: Arc::new(Semaphore::new(ROOM)),
            nodes: Arc::default(),
        }
    }
}

impl ReceiveBudget {
    /// Adds a link of `peer`. Returns `None` if the peer has too many.
    pub(super) fn enter(&self, peer: &PeerIdentity) -> Option<LinkBudget> {
        let mut nodes = self.nodes.lock();
        let known = nodes.get(peer.uri()).and_then(Weak::upgrade);
        let account = known.unwrap_or_else(|| {
            nodes.retain(|_, account| account.strong_count() > 0);
            let account = Arc::new(NodeBudget {
                bytes: Arc::new(Semaphore::new(SHARE)),
                links: Arc::new(Semaphore::new(LINKS)),
            });
            nodes.insert(peer.uri().to_owned(), Arc::downgrade(&account));
            account
        });
        let link = Arc::clone(&account.links).try_acquire_owned().ok()?;
        Some(LinkBudget {
            all: Arc::clone(&self.all),
            account,
            _link: link,
        })
    }
}

impl LinkBudget {
    /// Waits until the budget allows a frame of `bytes`. Cancel safe.
    pub(super) async fn take(&self, bytes: usize) -> ReceivePermit {
        let bytes = u32::try_from(bytes.clamp(LEAST, SHARE)).unwrap_or(u32::MAX);
        // The node's own budget first: while it waits for that, it uses none of the shared one.
        let of_node = Arc::clone(&self.account.bytes).acquire_many_owned(bytes);
        let of_node = of_node.await.expect("the semaphore is never closed");
        let of_all = Arc::clone(&self.all).acquire_many_owned(bytes);
        let of_all = of_all.await.expect("the semaphore is never closed");
        ReceivePermit {
            _of_node: of_node,
            _of_all: of_all,
            _account: Arc::clone(&self.account),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::poll_fn;
    use std::pin::pin;
    use std::task::Poll;

    use super::*;

    /// The result of a future that is ready at once.
    async fn now<T>(future: impl Future<Output = T>) -> Option<T> {
        // Without tokio's cooperative budget, which would make the future pending too early.
        let mut future = pin!(tokio::task::unconstrained(future));
        poll_fn(|context| match future.as_mut().poll(context) {
            Poll::Ready(value) => Poll::Ready(Some(value)),
            Poll::Pending => Poll::Ready(None),
        })
        .await
    }

    fn share(room: &ReceiveBudget, node: &str) -> LinkBudget {
        room.enter(&PeerIdentity::named("tyr", node)).unwrap()
    }

    #[tokio::test]
    async fn a_node_takes_its_part_and_leaves_that_of_the_others() {
        let room = ReceiveBudget::default();
        let (a, b) = (share(&room, "a"), share(&room, "b"));
        let mut held = Vec::new();
        while let Some(taken) = now(a.take(1 << 20)).await {
            held.push(taken);
        }
        assert_eq!(held.len(), SHARE >> 20);
        let other = share(&room, "a");
        assert!(now(other.take(1)).await.is_none(), "links share a budget");
        drop((a, other));
        let back = share(&room, "a");
        assert!(now(back.take(1)).await.is_none(), "frames are still queued");
        assert!(now(b.take(1 << 20)).await.is_some(), "b has its own budget");
        held.pop();
        assert!(
            now(back.take(1 << 20)).await.is_some(),
            "room is free again"
        );
    }

    #[tokio::test]
    async fn all_nodes_together_take_no_more_than_there_is() {
        let room = ReceiveBudget::default();
        let mut held = Vec::new();
        for node in 0..10 {
            let share = share(&room, &format!("n{node}"));
            while let Some(taken) = now(share.take(SHARE)).await {
                held.push(taken);
            }
        }
        assert_eq!(held.len(), ROOM / SHARE);
        held.clear();
        let small = share(&room, "a");
        while let Some(taken) = now(small.take(1)).await {
            held.push(taken);
        }
        assert_eq!(held.len(), FRAMES / (ROOM / SHARE), "of one node");
        let last = share(&room, "b");
        assert!(now(last.take(usize::MAX)).await.is_some());
    }

    #[test]
    fn links_of_one_node_are_counted_and_forgotten() {
        let room = ReceiveBudget::default();
        let links: Vec<LinkBudget> = (0..LINKS).map(|_| share(&room, "a")).collect();
        assert!(room.enter(&PeerIdentity::named("tyr", "a")).is_none());
        share(&room, "b");
        drop(links);
        share(&room, "a");
        share(&room, "c");
        assert_eq!(room.nodes.lock().len(), 1);
    }
}
