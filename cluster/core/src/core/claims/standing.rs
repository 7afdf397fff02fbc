//! Exchanges the standing claims of waiting requests with the peers, so that all nodes leave room for them.
//!
//! A node sends the whole list of a limit when it changes, and repeats it every second. A list that is not
//! repeated expires. So a lost message, a new link and a crashed peer need no handling of their own.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use policy::{Counter, CounterTable, NodeClaims};

use crate::message::QueueClaims;
use crate::origin::NodeKey;

const REPEAT_INTERVAL: Duration = Duration::from_secs(1);

/// A list outlasts one lost or late repetition.
const LIFETIME: Duration = Duration::from_millis(2_500);

/// The most limits for which this node sends claims. Its further queues are unknown to the peers.
const MAX_OWN_QUEUES: usize = 1_024;

/// The most limits for which this node keeps the claims of peers.
const MAX_REMOTE_QUEUES: usize = 16_384;

#[derive(Debug, Default)]
pub(super) struct StandingClaimSync {
    /// The lists that were last sent, by counter.
    sent: BTreeMap<Arc<str>, NodeClaims>,
    remote: BTreeMap<Arc<str>, RemoteQueues>,
    repeat_at: Duration,
}

/// The queues of all peers for one limit.
#[derive(Debug)]
struct RemoteQueues {
    counter: Arc<Counter>,
    /// Each list with the time at which it expires.
    nodes: BTreeMap<NodeKey, (NodeClaims, Duration)>,
}

impl RemoteQueues {
    fn apply(&self) {
        let lists = self.nodes.values().map(|(claims, _)| Arc::clone(claims));
        self.counter.set_remote_standing_claims(lists.collect());
    }
}

impl StandingClaimSync {
    pub(super) fn is_full(&self) -> bool {
        self.sent.len() >= MAX_OWN_QUEUES
    }

    /// Returns the lists to send now. `changed` has the counters whose queues may have changed.
    pub(super) fn updates(
        &mut self,
        changed: Vec<Arc<Counter>>,
        now: Duration,
    ) -> Vec<QueueClaims> {
        let mut due = BTreeMap::new();
        if now >= self.repeat_at {
            self.repeat_at = now + REPEAT_INTERVAL;
            due.clone_from(&self.sent);
            self.expire(now);
        }
        for counter in changed {
            let claims = counter.own_standing_claims().unwrap_or_default();
            let name = counter.text();
            match self.sent.get(name) {
                Some(sent) if *sent == claims => continue,
                None if claims.is_empty() || self.is_full() => continue,
                _ if claims.is_empty() => self.sent.remove(name),
                _ => self.sent.insert(Arc::clone(name), Arc::clone(&claims)),
            };
            due.insert(Arc::clone(name), claims);
        }
        let update = |(counter, claims)| QueueClaims { counter, claims };
        due.into_iter().map(update).collect()
    }

    /// Replaces a peer's list for one limit. Returns false if there are too many limits.
    pub(super) fn merge(
        &mut self,
        from: NodeKey,
        QueueClaims {
            counter: name,
            claims,
        }: QueueClaims,
        table: &CounterTable,
        now: Duration,
    ) -> bool {
        if !self.remote.contains_key(&name) {
            if self.remote.len() >= MAX_REMOTE_QUEUES {
                return false;
            }
            // A counter that this node lacks has no usage, so nobody waits for it for long.
            let counter = name.parse().ok().and_then(|id| table.find(&id));
            let nodes = BTreeMap::new();
            let queues =
                counter.map(|counter| (Arc::clone(&name), RemoteQueues { counter, nodes }));
            self.remote.extend(queues);
        }
        if let Some(queues) = self.remote.get_mut(&name) {
            if claims.is_empty() {
                queues.nodes.remove(&from);
            } else {
                queues.nodes.insert(from, (claims, now + LIFETIME));
            }
            queues.apply();
        }
        true
    }

    fn expire(&mut self, now: Duration) {
        self.remote.retain(|_, queues| {
            queues.nodes.retain(|_, (_, expires_at)| now < *expires_at);
            queues.apply();
            !queues.nodes.is_empty()
        });
    }
}
