//! Changes of the assignment, and that the shares of all nodes never exceed a limit meanwhile.

use std::collections::{BTreeMap, BTreeSet};

use policy::{EvenShares, Timestamp};
use proptest::prelude::*;

use super::assignment::{AssignedNode, Assignment, LostFolder, Presence};
use crate::origin::NodeKey;

const NOW: Timestamp = Timestamp(1_800_000_000_000);

fn live(nodes: &[(&str, u128)]) -> BTreeMap<String, NodeKey> {
    let nodes = nodes.iter();
    nodes
        .map(|(name, key)| ((*name).to_owned(), NodeKey(*key)))
        .collect()
}

fn names(nodes: &[AssignedNode]) -> Vec<&str> {
    nodes.iter().map(|node| node.name.as_str()).collect()
}

#[test]
fn nodes_come_and_go() {
    let next = |from: &Assignment, nodes: &[(&str, u128)], gone: Presence, settled: bool| {
        let live = live(nodes);
        let presence = |node: &AssignedNode| match live.contains_key(&node.name) {
            true => Presence::Live,
            false => gone,
        };
        from.next(&live, presence, settled, from.generation + 1, NOW)
    };
    let none = Assignment::default();
    let first = next(&none, &[("b", 2), ("a", 1)], Presence::Live, false).expect("a change");
    assert_eq!((names(&first.nodes), first.generation), (vec!["a", "b"], 1));
    assert_eq!(first.previous, None);
    let all = [("a", 1), ("b", 2), ("c", 3)];
    assert_eq!(next(&first, &all[..2], Presence::Live, true), None);
    let third = next(&first, &all, Presence::Live, true).expect("a change");
    let previous = third.previous.as_ref().expect("the first");
    assert_eq!((&previous.nodes, previous.among), (&first.nodes, 2));
    let unconfirmed = next(&first, &all, Presence::Live, false).expect("a change");
    assert_eq!(unconfirmed.previous, third.previous);
    // A node that is away keeps its share.
    assert_eq!(next(&third, &all[..2], Presence::Unreachable, true), None);
    let left = next(&third, &all[..2], Presence::Departed, true).expect("a change");
    assert_eq!(
        (names(&left.nodes), left.reserved.len()),
        (vec!["a", "b"], 0)
    );
    let lost = next(&third, &all[..2], Presence::Expired, false).expect("a change");
    let previous = lost.previous.as_ref().expect("the first");
    assert_eq!(
        (&previous.nodes, previous.among),
        (&first.nodes, 3),
        "some may have confirmed the third"
    );
    // The lost node may not have known of the third one.
    let reserved = &lost.reserved[0];
    assert_eq!((reserved.name.as_str(), reserved.nodes), ("c", 3));
    assert!(reserved.is_bounded);
    let alone = next(&third, &all[..1], Presence::Expired, true).expect("a change");
    let bounded = alone.reserved.iter().map(|reserved| reserved.is_bounded);
    assert_eq!(
        bounded.collect::<Vec<_>>(),
        [false, false],
        "one of three remains"
    );
    let back = next(&lost, &all, Presence::Live, true).expect("a change");
    assert_eq!(
        back.reserved.len(),
        1,
        "it may not know that it was removed"
    );
    // It lost its disk.
    let keyed = next(&back, &[("a", 1), ("b", 2), ("c", 4)], Presence::Live, true);
    let keyed = keyed.expect("a change");
    assert_eq!(keyed.nodes[2].keys, [NodeKey(4), NodeKey(3)]);
    assert_eq!(keyed.by_key(NodeKey(3)).map(|(place, _)| place), Some(2));
    let text = serde_json::to_string(&lost).expect("JSON");
    assert_eq!(
        serde_json::from_str::<Assignment>(&text).expect("JSON"),
        lost
    );
}

#[test]
fn a_killed_node_that_returns_with_another_key_has_lost_its_folder() {
    let with_key = |key| [("a", 1), ("b", 2), ("c", key)];
    let next = |from: &Assignment, nodes: &[(&str, u128)], was_killed: bool, now: Timestamp| {
        let live = live(nodes);
        let presence = |node: &AssignedNode| match live.contains_key(&node.name) {
            true => Presence::Live,
            false => Presence::Expired,
        };
        let mut next = from.next(&live, presence, true, 1, now).expect("a change");
        let live = live.iter().map(|(name, key)| (name.as_str(), *key));
        next.lost_folders = from.lost_folders_with(live, |_| was_killed, true, now);
        next
    };
    let lost = |keys: &[u128], until: Timestamp| {
        vec![LostFolder {
            keys: keys.iter().copied().map(NodeKey).collect(),
            nodes: 3,
            until_ms: until.0,
        }]
    };
    let later = Timestamp(NOW.0 + 1_000);
    let first = next(&Assignment::default(), &with_key(3), true, NOW);
    assert_eq!(first.lost_folders, []);
    let shut_down = next(&first, &with_key(4), false, NOW);
    assert_eq!(shut_down.lost_folders, []);
    let killed = next(&first, &with_key(4), true, NOW);
    assert_eq!(killed.lost_folders, lost(&[3], NOW));
    let twice = next(&killed, &with_key(5), true, later);
    assert_eq!(twice.lost_folders, lost(&[4, 3], later), "it has one share");
    let removed = next(&first, &with_key(3)[..2], true, NOW);
    assert_eq!(next(&removed, &with_key(3), true, later).lost_folders, []);
    let back = next(&removed, &with_key(4), true, later);
    assert_eq!(back.lost_folders, lost(&[3], NOW), "since its removal");
    let alone = next(&Assignment::default(), &with_key(3)[2..], true, NOW);
    let grown = next(&alone, &with_key(3), true, NOW);
    let among =
        |settled| grown.lost_folders_with([("c", NodeKey(4))], |_| true, settled, NOW)[0].nodes;
    assert_eq!(
        [false, true].map(among),
        [1, 3],
        "its share has shrunk once all agree"
    );
    let days_later = Timestamp(NOW.0 + 2 * 24 * 3_600_000);
    let forgotten = next(&killed, &with_key(5), false, days_later);
    assert_eq!(forgotten.lost_folders, []);
}

/// Nodes that learn of assignments at any time, as the store and the network let them.
#[derive(Debug, Default)]
struct Model {
    newest: Assignment,
    /// What each node knows, by its number. Nodes that are gone keep what they knew.
    known: BTreeMap<u128, Assignment>,
    live: BTreeSet<u128>,
    /// When the lease of a node that is cut off ended.
    ended: BTreeMap<u128, u64>,
    now: u64,
}

#[derive(Clone, Copy, Debug)]
enum Step {
    Start(u128),
    Stop(u128),
    /// It reaches nobody until its lease is over.
    CutOff(u128),
    Learn(u128),
    /// By a node that may not know yet what all have confirmed.
    Assign {
        knows: bool,
    },
}

impl Model {
    fn is_settled(&self, assignment: &Assignment) -> bool {
        let mut nodes = assignment.nodes.iter();
        nodes.all(|node| {
            let known = self.known.get(&node.keys[0].0);
            known.is_some_and(|known| known.generation >= assignment.generation)
        })
    }

    fn take(&mut self, step: Step) {
        self.now += 1_000;
        match step {
            Step::Start(node) => {
                self.live.insert(node);
            }
            Step::Stop(node) => {
                if self.live.remove(&node) {
                    self.known.remove(&node);
                }
            }
            Step::CutOff(node) => {
                if self.live.remove(&node) {
                    // A lease that was over before is not extended without the newest assignment.
                    self.ended.entry(node).or_insert(self.now);
                }
            }
            Step::Learn(node) => {
                if self.live.contains(&node) {
                    self.known.insert(node, self.newest.clone());
                    self.ended.remove(&node);
                }
            }
            Step::Assign { knows } => self.assign(knows),
        }
    }

    fn assign(&mut self, knows: bool) {
        let live = self.live.iter();
        let live: BTreeMap<String, NodeKey> = live
            .map(|node| (node.to_string(), NodeKey(*node)))
            .collect();
        let presence = |node: &AssignedNode| match self.ended.contains_key(&node.keys[0].0) {
            _ if live.contains_key(&node.name) => Presence::Live,
            true => Presence::Expired,
            false => Presence::Departed,
        };
        let settled = knows && self.newest.generation > 0 && self.is_settled(&self.newest);
        let generation = self.newest.generation + 1;
        let next = self
            .newest
            .next(&live, presence, settled, generation, Timestamp(self.now));
        self.newest = next.unwrap_or_else(|| self.newest.clone());
    }

    /// What a node may use of a limit in a window that began then.
    fn share(&self, node: u128, limit: u64, began: u64) -> u64 {
        if self.ended.get(&node).is_some_and(|ended| began >= *ended) {
            return 0;
        }
        let Some(known) = self.known.get(&node) else {
            return 0;
        };
        let name = node.to_string();
        let mut shares = vec![known.shares(&name)];
        let previous = known.previous_shares(&name);
        shares.extend(previous.filter(|_| !self.is_settled(known)));
        let share = |shares: &EvenShares| {
            let rank = shares.rank;
            rank.map_or(0, |rank| shares.share(limit, rank, Timestamp(began), false))
        };
        shares.iter().map(share).min().unwrap_or(0)
    }
}

fn step() -> impl Strategy<Value = Step> {
    let node = 0_u128..6;
    prop_oneof![
        2 => node.clone().prop_map(Step::Start),
        1 => node.clone().prop_map(Step::Stop),
        1 => node.clone().prop_map(Step::CutOff),
        6 => node.prop_map(Step::Learn),
        3 => any::<bool>().prop_map(|knows| Step::Assign { knows }),
    ]
}

#[test]
fn two_unconfirmed_changes_give_the_remainder_of_a_limit_only_once() {
    use Step::{Assign, CutOff, Learn, Start};
    let (knows, unaware) = (Assign { knows: true }, Assign { knows: false });
    let first = [Start(4), Start(3), unaware, Learn(3), Learn(4)];
    let second = [CutOff(3), Start(1), knows, Learn(1)];
    let third = [Start(3), unaware, Learn(4)];
    let mut model = Model::default();
    for step in first.into_iter().chain(second).chain(third) {
        model.take(step);
    }
    assert_eq!([1, 3, 4].map(|node| model.share(node, 22, 0)), [6, 11, 5]);
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(2_000))]
    #[test]
    fn shares_never_exceed_a_limit(
        steps in prop::collection::vec(step(), 1..60),
        limit in 0_u64..200,
    ) {
        let mut model = Model::default();
        for step in steps {
            model.take(step);
            for began in (0..=model.now).step_by(1_000) {
                let shares: Vec<u64> = (0..6).map(|node| model.share(node, limit, began)).collect();
                prop_assert!(shares.iter().sum::<u64>() <= limit, "{began}: {shares:?} {model:?}");
            }
        }
    }
}
