//! Collects the seeds, the addresses through which a node joins its cluster: the configured `peers`
//! and the discovered nodes. Also estimates how many nodes the cluster should have.
//!
//! Names are resolved periodically, so that the node finds peers whose addresses change. If a lookup fails,
//! the last result stays valid. A name that was never resolved counts as one other node.
//!
//! Addresses are not nodes: a node may have one in each address family, and a registry may still
//! list a pod whose process has ended. For example, discovery returns three IPv4 and three IPv6
//! addresses, among them this node's own IPv4 address. Each family then stands for two other nodes,
//! so the cluster should have three nodes, not six.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::Duration;

use cluster_core::config::ClusterConfig;
use cluster_net::transport::network::Found;

/// How long discovery may return no node of this cluster before that is reported. A service registry needs
/// some time to list a new node.
const LISTING_DELAY: Duration = Duration::from_secs(15);

/// The configured `peers`, their addresses, and those of the discovered nodes.
#[derive(Debug)]
pub(super) struct Seeds {
    peers: Vec<String>,
    own: OwnAddresses,
    /// The result of the last successful lookup of each peer.
    known: BTreeMap<String, Vec<SocketAddr>>,
    /// True while a DNS lookup of the peers is in progress.
    looking: bool,
    discovers: bool,
    /// The addresses that discovery has returned last. `None` until its first reply.
    discovered: Found,
    /// Discovered addresses at which no process listens.
    closed: BTreeSet<SocketAddr>,
    /// Since when discovery has returned no node of this cluster.
    missing_since: Option<Duration>,
    has_warned: bool,
    /// The highest recent number of other nodes, so that a short gap in discovery does not shrink
    /// the cluster.
    most_others: RecentMaximum,
}

/// Tracks the largest value that was seen in the current period and in the one before it.
#[derive(Debug)]
struct RecentMaximum {
    period: Duration,
    began: Duration,
    current: u64,
    previous: u64,
}

/// This node's own addresses.
#[derive(Clone, Copy, Debug)]
pub(super) struct OwnAddresses {
    pub(super) advertised: SocketAddr,
    pub(super) bound: SocketAddr,
}

/// The addresses of each of `peers`, in their order. `None` if a name cannot be resolved.
pub(super) type LookupResults = Vec<Option<Vec<SocketAddr>>>;

/// The addresses of all configured and discovered peers, and the size of the cluster that they imply.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct ResolvedPeers {
    /// Addresses of other nodes.
    pub(super) others: Vec<SocketAddr>,
    /// Number of names that were never resolved. Discovery counts as one until its first reply.
    pub(super) unknown: u64,
    /// Number of nodes that there should be, this one included.
    pub(super) nodes: u64,
}

impl OwnAddresses {
    fn is(&self, address: SocketAddr) -> bool {
        let on_all = self.bound.ip().is_unspecified() && address.ip().is_loopback();
        address == self.advertised
            || address == self.bound
            || on_all && address.port() == self.bound.port()
    }
}

impl Seeds {
    /// Creates the seeds from the configured peers. With discovery, a node that is no longer found still
    /// counts towards the cluster's size for `forget_after`. Without it, nodes count until the process ends.
    pub(super) fn new(config: &ClusterConfig, own: OwnAddresses) -> Self {
        let discovers = config.discovers();
        Self {
            peers: config.peers.clone(),
            own,
            known: BTreeMap::new(),
            looking: false,
            discovers,
            discovered: None,
            closed: BTreeSet::new(),
            missing_since: None,
            has_warned: false,
            most_others: RecentMaximum::new(if discovers {
                config.forget_after
            } else {
                Duration::MAX
            }),
        }
    }

    pub(super) fn discovers(&self) -> bool {
        self.discovers
    }

    /// Replaces the discovered addresses.
    pub(super) fn set_discovered(&mut self, found: Found) {
        self.closed
            .retain(|address| found.as_ref().is_some_and(|found| found.contains(address)));
        self.discovered = found;
    }

    /// Records whether an address has refused a connection. Returns true if that changes which
    /// discovered addresses count as nodes.
    pub(super) fn note_port(&mut self, address: SocketAddr, is_closed: bool) -> bool {
        if !is_closed {
            return self.closed.remove(&address);
        }
        let before = self.other_nodes(&self.addresses().others);
        let is_discovered = self
            .discovered
            .as_ref()
            .is_some_and(|found| found.contains(&address));
        let is_new = is_discovered && self.closed.insert(address);
        self.most_others
            .lower(before - self.other_nodes(&self.addresses().others));
        is_new
    }

    /// Returns the number of other nodes that these addresses stand for.
    fn other_nodes(&self, addresses: &[SocketAddr]) -> u64 {
        let open = addresses
            .iter()
            .filter(|address| !self.closed.contains(address));
        let own_family = open
            .clone()
            .filter(|it| it.is_ipv4() == self.own.advertised.is_ipv4())
            .count();
        // With both IPv4 and IPv6, this node does not recognize its own address in the family that it does
        // not advertise. So if it is listed, one address of that family is taken to be its own.
        let is_listed = self
            .discovered
            .iter()
            .chain(self.known.values())
            .flatten()
            .any(|it| self.own.is(*it));
        let other_family = (open.count() - own_family).saturating_sub(usize::from(is_listed));
        own_family.max(other_family) as u64
    }

    /// Returns true if discovery has returned neither this node nor one of `members` for a while.
    /// Another member is enough, because a name may list only some seed nodes.
    pub(super) fn misses_cluster(
        &mut self,
        mut members: impl Iterator<Item = SocketAddr>,
        now: Duration,
    ) -> bool {
        let found = self.discovered.as_deref().unwrap_or_default();
        if found.iter().any(|it| self.own.is(*it)) || members.any(|it| found.contains(&it)) {
            (self.missing_since, self.has_warned) = (None, false);
            return false;
        }
        let is_overdue = now >= *self.missing_since.get_or_insert(now) + LISTING_DELAY;
        if is_overdue && !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                address = %self.own.advertised,
                found = found.len(),
                "discovery does not return this node: check cluster.discovery"
            );
        }
        is_overdue
    }

    /// Returns the lookup to run. `None` if there are no peers or one is in progress.
    pub(super) fn start_lookup(
        &mut self,
    ) -> Option<impl Future<Output = LookupResults> + Send + 'static> {
        if self.peers.is_empty() || self.looking {
            return None;
        }
        self.looking = true;
        Some(look_up(self.peers.clone()))
    }

    /// Stores the addresses that a lookup has found. A peer whose lookup failed keeps its previous addresses.
    pub(super) fn take(&mut self, found: LookupResults) {
        self.looking = false;
        for (peer, found) in self.peers.iter().zip(found) {
            if let Some(addresses) = found {
                self.known.insert(peer.clone(), addresses);
            }
        }
    }

    fn addresses(&self) -> ResolvedPeers {
        let of = |peer: &String| self.known.get(peer).cloned().unwrap_or_default();
        let named = self.peers.iter().map(|peer| (peer.clone(), of(peer)));
        let mut resolved = merge_addresses(named, self.own);
        if self.discovers {
            let discovered = self.discovered.iter().flatten();
            let others = discovered.filter(|address| !self.own.is(**address));
            resolved.others.extend(others);
            resolved.others.sort();
            resolved.others.dedup();
            resolved.unknown += u64::from(self.discovered.is_none());
        }
        resolved
    }

    /// Returns the current seed addresses, and updates the expected number of nodes.
    pub(super) fn resolved(&mut self, now: Duration) -> ResolvedPeers {
        let mut resolved = self.addresses();
        // A name that cannot be resolved now may still stand for a node.
        let found = self.other_nodes(&resolved.others);
        let most = self.most_others.update(found, now);
        resolved.nodes = 1 + most.max(found + resolved.unknown);
        resolved
    }
}

impl RecentMaximum {
    fn new(period: Duration) -> Self {
        Self {
            period,
            began: Duration::ZERO,
            current: 0,
            previous: 0,
        }
    }

    /// Lowers the recorded maximum, after some of the counted addresses have turned out not to be nodes.
    fn lower(&mut self, by: u64) {
        self.current = self.current.saturating_sub(by);
        self.previous = self.previous.saturating_sub(by);
    }

    fn update(&mut self, value: u64, now: Duration) -> u64 {
        if now.saturating_sub(self.began) >= self.period {
            self.previous = std::mem::take(&mut self.current);
            self.began = now;
        }
        self.current = self.current.max(value);
        self.current.max(self.previous)
    }
}

/// Resolves all peers. Logs each one that fails.
async fn look_up(peers: Vec<String>) -> LookupResults {
    let mut found = Vec::with_capacity(peers.len());
    for peer in peers {
        found.push(match tokio::net::lookup_host(&peer).await {
            Ok(addresses) => Some(addresses.collect()),
            Err(error) => {
                tracing::warn!(peer, %error, "cannot resolve the address of a peer");
                None
            }
        });
    }
    found
}

/// Merges the addresses of all peer names into one sorted list without this node, and counts the
/// names that have no address.
fn merge_addresses(
    named: impl Iterator<Item = (String, Vec<SocketAddr>)>,
    own: OwnAddresses,
) -> ResolvedPeers {
    let named: Vec<_> = named.collect();
    let unknown = named.iter().filter(|(_, means)| means.is_empty()).count() as u64;
    let others = named.into_iter().flat_map(|(_, means)| means);
    let mut others: Vec<SocketAddr> = others.filter(|address| !own.is(*address)).collect();
    others.sort();
    others.dedup();
    ResolvedPeers {
        nodes: 1 + others.len() as u64 + unknown,
        others,
        unknown,
    }
}

#[cfg(test)]
mod tests;
