//! Which entities this node and its peers have.

use std::time::Duration;

use super::catch_up::CatchUp;
use crate::message::ConfigurationMark;

/// The entities and the configuration of this node.
#[derive(Debug, Default)]
pub(crate) struct EntitySync {
    /// The revision of entities that this node has applied.
    pub(super) applied: Option<u64>,
    pub(super) mark: Option<ConfigurationMark>,
    /// The last revision that the entity log delivered. This node may be unable to apply it.
    pub(super) read: u64,
    /// The last revision that peers have sent and that is not read yet.
    pub(super) brought: Option<u64>,
    /// The pages of requested changes that have arrived so far.
    pub(super) catch_up: Option<CatchUp>,
    pub(super) next_ask: Duration,
    /// True while the store reads entities for peers.
    pub(super) asking: bool,
}

/// The same of a peer.
#[derive(Debug, Default)]
pub(crate) struct PeerEntities {
    pub(super) applied: Option<u64>,
    pub(super) mark: Option<ConfigurationMark>,
    /// The revision after which it requested entities, until the store has answered.
    pub(super) wants: Option<u64>,
    /// Since when it has been ahead of this node's entities.
    pub(super) ahead_since: Option<Duration>,
}

impl PeerEntities {
    pub(crate) fn applied(&self) -> Option<u64> {
        self.applied
    }

    pub(crate) fn configuration(&self) -> Option<&ConfigurationMark> {
        self.mark.as_ref()
    }

    pub(crate) fn set_configuration(&mut self, mark: ConfigurationMark) {
        self.mark = Some(mark);
    }

    /// Forgets since when it has been ahead, because a new link begins.
    pub(crate) fn on_link_up(&mut self) {
        self.ahead_since = None;
    }
}

impl EntitySync {
    /// Returns the revision of entities that this node has applied.
    pub(crate) fn applied(&self) -> Option<u64> {
        self.applied
    }

    /// Returns the mark of this node's configuration.
    pub(crate) fn configuration(&self) -> Option<&ConfigurationMark> {
        self.mark.as_ref()
    }

    /// Returns the last revision that this node has; later ones are missing.
    pub(crate) fn known(&self) -> u64 {
        self.read.max(self.applied.unwrap_or(0))
    }
}
