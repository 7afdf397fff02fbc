//! The assignment of shares: which nodes divide strict limits among themselves. Pure.
//!
//! Every node may come and go at any time, and no two nodes learn of it at the same moment. So a
//! change has two steps, like a change of members in Raft: until all nodes have confirmed the new
//! assignment, each uses the smaller one of its old and its new share.

use std::collections::BTreeMap;

use policy::{EvenShares, ReservedShare, Timestamp};
use serde::{Deserialize, Serialize};

use crate::cell::GRACE_MS;
use crate::origin::NodeKey;

/// Most keys of one node that are remembered. It gets a new one whenever it loses its disk.
const MOST_KEYS: usize = 16;

/// Most shares that are reserved for removed nodes.
const MOST_RESERVED: usize = 256;

/// How long a share can stay reserved, in milliseconds: no window is longer.
const RESERVED_MS: u64 = 367 * 24 * 3_600 * 1_000;

/// How long a lost data folder matters, in milliseconds: longer than any short window.
const LOST_FOLDER_MS: u64 = 2 * 24 * 3_600 * 1_000;

/// Which nodes share strict limits.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Assignment {
    /// Larger than that of every assignment before.
    pub(crate) generation: u64,
    /// Ordered by name.
    pub(crate) nodes: Vec<AssignedNode>,
    /// What nodes use until all have confirmed this assignment. `None`: there was none before.
    #[serde(default)]
    pub(crate) previous: Option<PreviousShares>,
    #[serde(default)]
    pub(crate) reserved: Vec<Reservation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) lost_folders: Vec<LostFolder>,
}

/// Shares that are safe whichever earlier assignment other nodes still use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PreviousShares {
    /// The nodes that all of these assignments have.
    pub(crate) nodes: Vec<AssignedNode>,
    /// The largest number of nodes among which one of them divides limits.
    pub(crate) among: u64,
}

/// A node with a share. Its name identifies it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct AssignedNode {
    pub(crate) name: String,
    /// The newest one is the first.
    #[serde(with = "hex_keys")]
    pub(crate) keys: Vec<NodeKey>,
    /// The smallest number of nodes by which it may have divided limits since all nodes agreed.
    #[serde(default)]
    pub(crate) fewest: u64,
}

/// The share of a node that was removed because it had disappeared.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Reservation {
    pub(crate) name: String,
    /// The newest one is the first.
    #[serde(default, with = "hex_keys")]
    pub(crate) keys: Vec<NodeKey>,
    /// Among how many nodes limits were divided.
    pub(crate) nodes: u64,
    /// It ends in windows that begin from then on: Unix time in milliseconds.
    pub(crate) until_ms: u64,
    /// True if the others know what it had announced, and so the most that it can use of a long
    /// window.
    #[serde(default)]
    pub(crate) is_bounded: bool,
}

/// The data folder of a node that was killed and returned without it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LostFolder {
    /// The keys that the node has had before. The first one is that of the folder.
    #[serde(with = "hex_keys")]
    pub(crate) keys: Vec<NodeKey>,
    /// Among how many nodes limits were divided.
    pub(crate) nodes: u64,
    /// It has no usage of windows that begin from then on: Unix time in milliseconds.
    pub(crate) until_ms: u64,
}

/// What is known of a node with a share.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Presence {
    Live,
    /// It may still use its share.
    Unreachable,
    /// It has shut down.
    Departed,
    /// It has been unreachable for so long that it uses its share only in windows that began before.
    Expired,
}

// === impl Assignment ===

impl Assignment {
    /// Returns the assignment after this one, with the number `generation`, or `None` if nothing
    /// changes. `live` are the keys of all live nodes by name. `settled`: all nodes have confirmed
    /// this assignment.
    pub(crate) fn next(
        &self,
        live: &BTreeMap<String, NodeKey>,
        presence: impl Fn(&AssignedNode) -> Presence,
        settled: bool,
        generation: u64,
        now: Timestamp,
    ) -> Option<Self> {
        let mut next = self.clone();
        next.rename(live);
        let current = next.clone();
        let count = self.nodes.len() as u64;
        for node in &mut next.nodes {
            node.fewest = node.fewest_among(count, settled);
        }
        let is_bounded = current.knows_announcements(live, settled);
        next.nodes
            .retain(|node| presence(node) != Presence::Departed);
        for node in next
            .nodes
            .extract_if(.., |node| presence(node) == Presence::Expired)
        {
            next.reserved.push(Reservation {
                nodes: node.fewest,
                name: node.name,
                keys: node.keys,
                until_ms: now.0,
                is_bounded: is_bounded && node.fewest > 1,
            });
        }
        next.add(live);
        let same = |(left, right): (&AssignedNode, &AssignedNode)| left.is_same(right);
        if next.nodes.len() == self.nodes.len() && next.nodes.iter().zip(&self.nodes).all(same) {
            return None;
        }
        // A node that is back has its share again, as soon as it knows.
        let is_back = |reserved: &Reservation| {
            let has_share = |assignment: &Self| assignment.place_of(&reserved.name).is_some();
            settled && has_share(&current) && has_share(&next)
        };
        let over = |reserved: &Reservation| now.0.saturating_sub(reserved.until_ms) > RESERVED_MS;
        let kept = next.reserved.iter();
        let mut kept: Vec<_> = kept.filter(|one| !is_back(one) && !over(one)).collect();
        kept.drain(..kept.len().saturating_sub(MOST_RESERVED));
        next.reserved = kept.into_iter().cloned().collect();
        next.generation = generation;
        // Nodes use their shares of the first assignment before all have confirmed it.
        let is_first = self.previous.is_none() && self.generation > 0;
        if settled || is_first {
            next.previous = Some(PreviousShares {
                nodes: current.nodes,
                among: count,
            });
        } else if let Some(previous) = &mut next.previous {
            // Some nodes may know that all have confirmed this one.
            let remains = |node: &AssignedNode| current.place_of(&node.name).is_some();
            previous.nodes.retain(remains);
            previous.among = previous.among.max(count);
        }
        Some(next)
    }

    /// Returns true if the live nodes know what each node has announced. A node announces to a
    /// majority, so half of the nodes are enough.
    fn knows_announcements(&self, live: &BTreeMap<String, NodeKey>, settled: bool) -> bool {
        let are_half = |nodes: &[AssignedNode]| {
            let present = nodes.iter().filter(|node| live.contains_key(&node.name));
            present.count() * 2 >= nodes.len()
        };
        let previous = self.previous.as_ref().filter(|_| !settled);
        are_half(&self.nodes) && previous.is_none_or(|previous| are_half(&previous.nodes))
    }

    /// Returns the folders that were lost lately, including those of `live` nodes that have another
    /// key than in this assignment. `settled`: all nodes have confirmed it.
    pub(crate) fn lost_folders_with<'a>(
        &self,
        live: impl IntoIterator<Item = (&'a str, NodeKey)>,
        may_be_killed: impl Fn(NodeKey) -> bool,
        settled: bool,
        now: Timestamp,
    ) -> Vec<LostFolder> {
        let mut folders = self.lost_folders.clone();
        folders.retain(|folder| now.0.saturating_sub(folder.until_ms) < LOST_FOLDER_MS);
        for (name, key) in live {
            let is_lost = |folder: &LostFolder| {
                let old = folder.keys.first();
                old.is_some_and(|old| *old != key && may_be_killed(*old))
            };
            let Some(mut lost) = self.folder_of(name, settled, now).filter(is_lost) else {
                continue;
            };
            // A node has one share, however many folders it loses.
            let is_included = |other: &mut LostFolder| lost.keys.ends_with(&other.keys);
            for earlier in folders.extract_if(.., is_included) {
                lost.nodes = lost.nodes.min(earlier.nodes);
            }
            folders.push(lost);
        }
        folders.drain(..folders.len().saturating_sub(MOST_RESERVED));
        folders
    }

    /// Returns what is lost if the node with this name returns now with another key.
    fn folder_of(&self, name: &str, settled: bool, now: Timestamp) -> Option<LostFolder> {
        let Some(place) = self.place_of(name) else {
            let mut reserved = self.reserved.iter();
            let reserved = reserved.rfind(|reserved| reserved.name == name)?;
            return Some(LostFolder {
                keys: reserved.keys.clone(),
                nodes: reserved.nodes,
                until_ms: reserved.until_ms,
            });
        };
        let (node, count) = (&self.nodes[place], self.nodes.len() as u64);
        Some(LostFolder {
            keys: node.keys.clone(),
            nodes: node.fewest_among(count, settled),
            until_ms: now.0,
        })
    }

    /// Returns true if `next` differs only by new names.
    pub(crate) fn is_renamed_in(&self, next: &Self) -> bool {
        let was_listed = |node: &AssignedNode| match self.place_of(&node.name) {
            Some(place) => self.nodes[place].keys == node.keys,
            None => self.nodes.iter().any(|it| it.keys == node.keys),
        };
        self.nodes.len() == next.nodes.len() && next.nodes.iter().all(was_listed)
    }

    /// Gives a node that runs with its data folder under a new name that name. Ranks stay as they are.
    fn rename(&mut self, live: &BTreeMap<String, NodeKey>) {
        for (name, key) in live {
            let former = self.former_name(name, *key);
            let Some(former) = former.filter(|it| !live.contains_key(*it)).cloned() else {
                continue;
            };
            let previous = self.previous.iter_mut().flat_map(|it| &mut it.nodes);
            let listed = self.nodes.iter_mut().chain(previous).map(|it| &mut it.name);
            let reserved = self.reserved.iter_mut().map(|it| &mut it.name);
            for old in listed.chain(reserved).filter(|it| **it == former) {
                old.clone_from(name);
            }
        }
    }

    /// Returns the name that this assignment has for a node that it does not know by its present one.
    pub(crate) fn former_name(&self, name: &str, key: NodeKey) -> Option<&String> {
        let previous = self.previous.iter().flat_map(|it| &it.nodes);
        if self.nodes.iter().chain(previous).any(|it| it.name == name) {
            return None;
        }
        let listed = self.nodes.iter().map(|it| (&it.name, &it.keys));
        let mut all = listed.chain(self.lost().map(|it| (&it.name, &it.keys)));
        let (former, _) = all.find(|(_, keys)| keys.first() == Some(&key))?;
        Some(former).filter(|former| *former != name)
    }

    /// Lists each live node with its key.
    fn add(&mut self, live: &BTreeMap<String, NodeKey>) {
        for (name, key) in live {
            match self.nodes.iter_mut().find(|node| node.name == *name) {
                Some(node) if node.keys.first() != Some(key) => {
                    node.keys.retain(|known| known != key);
                    node.keys.insert(0, *key);
                    node.keys.truncate(MOST_KEYS);
                }
                Some(_) => {}
                None => {
                    // A node that was removed answers for what it used with its earlier keys.
                    let removed = self.reserved.iter().rfind(|it| it.name == *name);
                    let earlier = removed.into_iter().flat_map(|removed| &removed.keys);
                    let keys = std::iter::once(key).chain(earlier.filter(|known| *known != key));
                    let keys = keys.copied().take(MOST_KEYS).collect();
                    let name = name.clone();
                    let fewest = 0;
                    self.nodes.push(AssignedNode { name, keys, fewest });
                }
            }
        }
        // What was used and given under a key goes with its data folder.
        for node in &mut self.nodes {
            let is_of_other = |key: &NodeKey| {
                let mut live = live.iter();
                live.any(|(name, its)| its == key && *name != node.name)
            };
            node.keys.retain(|key| !is_of_other(key));
        }
        self.nodes.sort_by(|left, right| left.name.cmp(&right.name));
    }

    fn place_of(&self, name: &str) -> Option<usize> {
        self.nodes.iter().position(|node| node.name == name)
    }

    /// Returns the node that has or had this key.
    pub(crate) fn by_key(&self, key: NodeKey) -> Option<(usize, &AssignedNode)> {
        let mut nodes = self.nodes.iter().enumerate();
        nodes.find(|(_, node)| node.keys.contains(&key))
    }

    /// Returns true if a node had this key and has a newer one.
    pub(crate) fn is_replaced(&self, key: NodeKey) -> bool {
        let node = self.by_key(key).map(|(_, node)| node);
        node.is_some_and(|node| node.keys.first() != Some(&key))
    }

    /// Returns the nodes that were removed because they had disappeared, and are not back.
    pub(crate) fn lost(&self) -> impl Iterator<Item = &Reservation> {
        let reserved = self.reserved.iter();
        reserved.filter(|reserved| self.place_of(&reserved.name).is_none())
    }

    /// Returns true if a node has shut down or disappeared since the assignment `before`.
    pub(crate) fn removes_nodes_of(&self, before: &Self) -> bool {
        let is_listed = |key: &NodeKey| self.by_key(*key).is_some();
        let remains = |node: &AssignedNode| node.keys.iter().any(is_listed);
        let was_lost = |lost: &Reservation| {
            let mut known = before.lost();
            known.any(|it| (&it.name, it.until_ms) == (&lost.name, lost.until_ms))
        };
        !before.nodes.iter().all(remains) || !self.lost().all(was_lost)
    }

    /// Returns the shares of all nodes, as the node `name` sees them.
    pub(crate) fn shares(&self, name: &str) -> EvenShares {
        self.shares_of(&self.nodes, self.nodes.len() as u64, name)
    }

    /// Returns the shares until all nodes have confirmed this assignment.
    pub(crate) fn previous_shares(&self, name: &str) -> Option<EvenShares> {
        let previous = self.previous.as_ref()?;
        let mut shares = self.shares_of(&previous.nodes, previous.among, name);
        // Assignments with other nodes have other ranks, so what does not divide evenly remains.
        if previous.among != previous.nodes.len() as u64 {
            shares.rank = shares.rank.and(Some(u64::MAX));
        }
        Some(shares)
    }

    /// Returns true if a node has no share yet. `settled`: all nodes have confirmed this assignment.
    pub(crate) fn is_newcomer(&self, name: &str, settled: bool) -> bool {
        let previous = self.previous_shares(name).filter(|_| !settled);
        self.place_of(name).is_none() || previous.is_some_and(|shares| shares.rank.is_none())
    }

    /// Returns true if a node is listed, and has no reservation from a removal.
    pub(crate) fn lists_without_reservation(&self, name: &str, key: NodeKey) -> bool {
        let is_its = |reserved: &Reservation| reserved.name == name || reserved.keys.contains(&key);
        self.place_of(name).is_some() && !self.reserved.iter().any(is_its)
    }

    fn shares_of(&self, nodes: &[AssignedNode], among: u64, name: &str) -> EvenShares {
        let rank = nodes.iter().position(|node| node.name == name);
        let has_share =
            |reserved: &&Reservation| nodes.iter().all(|node| node.name != reserved.name);
        let reserved = self.reserved.iter().filter(has_share);
        EvenShares {
            nodes: among,
            rank: rank.map(|rank| rank as u64),
            reserved: reserved
                .map(|reserved| ReservedShare {
                    nodes: reserved.nodes,
                    until: Timestamp(reserved.until_ms),
                    is_bounded: reserved.is_bounded,
                })
                .collect(),
        }
    }
}

// === impl LostFolder ===

impl LostFolder {
    /// Returns the time from which windows have no usage of the folder, by the clock of any node.
    pub(crate) fn until(&self) -> Timestamp {
        Timestamp(self.until_ms.saturating_add(GRACE_MS))
    }
}

// === impl AssignedNode ===

impl AssignedNode {
    /// The smallest number of nodes by which it may still divide limits, in an assignment of `count`.
    fn fewest_among(&self, count: u64, settled: bool) -> u64 {
        match settled || self.fewest == 0 {
            true => count,
            false => self.fewest.min(count),
        }
    }

    fn is_same(&self, other: &Self) -> bool {
        (&self.name, &self.keys) == (&other.name, &other.keys)
    }
}

/// Writes keys like other places do: as hexadecimal text.
mod hex_keys {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};

    use crate::origin::NodeKey;

    pub(super) fn serialize<S: Serializer>(keys: &[NodeKey], to: S) -> Result<S::Ok, S::Error> {
        let texts: Vec<String> = keys.iter().map(NodeKey::to_string).collect();
        texts.serialize(to)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        from: D,
    ) -> Result<Vec<NodeKey>, D::Error> {
        let texts = Vec::<String>::deserialize(from)?;
        let keys = texts.iter().map(|text| u128::from_str_radix(text, 16));
        keys.map(|key| key.map(NodeKey).map_err(D::Error::custom))
            .collect()
    }
}
