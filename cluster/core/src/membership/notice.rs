//! Notices by which a member announces that it drains or leaves, as gossip carries them.
//!
//! A node forwards each notice once. If gossip loses one, the next exchange of member lists
//! delivers it. Notices must stay far smaller than a packet: gossip never sends one that does not
//! fit.

use std::collections::BTreeSet;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};

use foca::{BroadcastHandler, Invalidates};
use serde::{Deserialize, Serialize};

use super::identity::Identity;
use crate::origin::{NodeKey, Origin};

/// Most notices that are remembered, so that they are not forwarded again.
const MAX_SEEN_NOTICES: usize = 512;

/// What a member announces.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Intent {
    /// It accepts no new requests and leaves soon.
    Drain,
    /// It leaves now.
    Leave,
}

/// One intent of one process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) struct Notice {
    // The first field, so that the notices of the oldest process are dropped first.
    boot: u64,
    node: u128,
    pub(super) intent: Intent,
}

impl Notice {
    pub(super) fn new(origin: Origin, intent: Intent) -> Self {
        Self {
            boot: origin.boot,
            node: origin.node.0,
            intent,
        }
    }

    pub(super) fn origin(self) -> Origin {
        Origin {
            node: NodeKey(self.node),
            boot: self.boot,
        }
    }

    pub(super) fn encode(self) -> Vec<u8> {
        postcard::to_stdvec(&self).expect("encoding a notice into memory cannot fail")
    }
}

impl Invalidates for Notice {
    fn invalidates(&self, other: &Self) -> bool {
        self == other
    }
}

/// Receives notices from gossip.
#[derive(Debug)]
pub(super) struct NoticeHandler {
    known: BTreeSet<Notice>,
    news: SyncSender<Notice>,
}

impl NoticeHandler {
    /// Returns the handler and the receiver of new notices.
    pub(super) fn new() -> (Self, Receiver<Notice>) {
        let (news, inbox) = sync_channel(MAX_SEEN_NOTICES);
        let board = Self {
            known: BTreeSet::new(),
            news,
        };
        (board, inbox)
    }
}

impl BroadcastHandler<Identity> for NoticeHandler {
    type Key = Notice;
    type Error = postcard::Error;

    fn receive_item(
        &mut self,
        data: &[u8],
        _sender: Option<&Identity>,
    ) -> Result<Option<Notice>, postcard::Error> {
        let notice: Notice = postcard::from_bytes(data)?;
        if self.known.contains(&notice) {
            return Ok(None);
        }
        match self.news.try_send(notice) {
            // Not remembered, so that it counts as new when it arrives again.
            Err(TrySendError::Full(_)) => return Ok(None),
            Ok(()) | Err(TrySendError::Disconnected(_)) => {}
        }
        self.known.insert(notice);
        while self.known.len() > MAX_SEEN_NOTICES {
            self.known.pop_first();
        }
        Ok(Some(notice))
    }
}
