//! The responses that a client may continue on its connection.
//!
//! Providers do not keep them, so the connection does: the latest one of each `stream_id`, with
//! its whole input. Their size is limited for each connection and for all together.

use std::collections::VecDeque;
use std::sync::Arc;

use bytes::Bytes;

use crate::state::held_bytes::{self, HeldBytes};
use crate::state::services::Services;

/// Most responses that a connection keeps.
const RESPONSES_MAX: usize = 33;

/// Beyond this part of `server.max_held_bodies`, no items are kept: clients can send them again, and
/// requests need the rest.
const KEPT_PERCENT_MAX: u64 = 50;

/// A response that can be continued.
#[derive(Debug)]
struct KeptResponse {
    id: String,
    stream_id: Option<Box<str>>,
    /// The items of its input and output. `None` if they are too large.
    items: Option<(Bytes, HeldBytes)>,
}

/// How a previous response is continued.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Previous {
    /// With these items.
    Items(Bytes),
    /// Its items were too large to keep.
    TooLarge,
    /// It is not of this connection. The provider may know it.
    Unknown,
}

/// The responses of one connection.
#[derive(Debug)]
pub(super) struct History {
    services: Arc<Services>,
    kept: VecDeque<KeptResponse>,
}

impl History {
    pub(super) fn new(services: Arc<Services>) -> Self {
        History {
            services,
            kept: VecDeque::new(),
        }
    }

    pub(super) fn find(&self, id: &str) -> Previous {
        match self.kept.iter().find(|kept| kept.id == id) {
            None => Previous::Unknown,
            Some(KeptResponse { items: None, .. }) => Previous::TooLarge,
            Some(KeptResponse {
                items: Some((items, _)),
                ..
            }) => Previous::Items(items.clone()),
        }
    }

    /// Keeps a response in place of the earlier one with the same `stream_id`. Without `items`, it
    /// is too large to be continued.
    pub(super) fn keep(&mut self, stream_id: Option<Box<str>>, id: String, items: Option<Bytes>) {
        self.kept.retain(|kept| kept.stream_id != stream_id);
        self.kept.truncate(RESPONSES_MAX - 1);
        let size = |kept: &KeptResponse| kept.items.as_ref().map_or(0, |(items, _)| items.len());
        let others: usize = self.kept.iter().map(size).sum();
        // A longer input would be refused, too.
        let most = self.services.live.load().bounds.max_body;
        let items = items.filter(|items| (items.len() + others) as u64 <= most);
        let held = items
            .as_ref()
            .and_then(|items| HeldBytes::acquire(&self.services, items.len()))
            .filter(|_| held_bytes::is_within(&self.services, KEPT_PERCENT_MAX));
        self.kept.push_front(KeptResponse {
            id,
            stream_id,
            items: items.zip(held),
        });
    }
}
