//! The rights of all nodes to a strict limit are the limit.

use super::*;

/// The others know that this node may use everything.
fn announce_all(counter: &Counter) {
    counter.set_announced_usage(u64::MAX - 1, u64::MAX, Timestamp(u64::MAX));
}

#[test]
fn a_node_can_be_made_to_announce_its_first_request() {
    let id: CounterId = "team/a/requests/1m/fixed".parse().unwrap();
    let node = Node::new(&id);
    node.table.divide(StrictDivision::even(3, 0));
    node.table.set_announce_first_until(Timestamp(100_000));
    let is_admitted = |ms| node.counter.reserve(1, strict(90), Timestamp(ms)).is_some();
    assert!(!is_admitted(110_000), "its window began before");
    assert_eq!(node.counter.take_refused(), 1);
    node.counter.set_announced_usage(1, 1, Timestamp(120_000));
    assert!(is_admitted(110_000));
    assert!(is_admitted(120_000), "the next window");
}

#[test]
fn the_first_request_can_be_the_largest_one() {
    let node = Node::new(&"team/a/tokens/1m/fixed".parse().unwrap());
    let _reserved = node.counter.reserve(7, strict(90), Timestamp(0)).unwrap();
    assert_eq!(node.counter.largest_request(), 7);
}

proptest! {
    /// The new process knows only how many requests the old one had in flight some time ago.
    #[test]
    fn both_processes_of_a_handover_keep_to_one_share(
        share in 1_u64..20,
        open in 0_u64..20,
        steps in prop::collection::vec(0_u8..4, 0..200),
    ) {
        let id: CounterId = "team/a/concurrent/-/fixed".parse().unwrap();
        let (limit, now) = (strict(share * 3), Timestamp(100_000));
        let [old, new] = [(); 2].map(|()| Node::new(&id));
        old.table.divide(StrictDivision::even(3, 0));
        new.table.divide(StrictDivision::even(3, 0));
        let mut open: Vec<_> = (0..open).filter_map(|_| old.counter.reserve(1, limit, now)).collect();
        old.table.set_handover(crate::Handover::Old);
        new.table.set_handover(crate::Handover::New);
        let mut reported = 0;
        for step in [0].into_iter().chain(steps) {
            match step {
                0 => {
                    let before = std::mem::replace(&mut reported, old.counter.own_total(now));
                    new.counter.change_previous_run(0, before, reported, now);
                }
                1 => open.extend(old.counter.reserve(1, limit, now)),
                2 => open.pop().into_iter().for_each(|it| old.counter.release(it, now)),
                _ => drop(new.counter.reserve(1, limit, now)),
            }
            prop_assert!(old.counter.own_total(now) + new.counter.own_total(now) <= share);
        }
        new.counter.change_previous_run(0, reported, 0, now);
        prop_assert_eq!(new.counter.own_ceiling(limit, now), share.div_ceil(2));
        prop_assert_eq!(new.counter.node_refusal(limit, 0, now), Some(crate::NodeRefusal::Handover));
        new.table.set_handover(crate::Handover::None);
        prop_assert_eq!(new.counter.own_ceiling(limit, now), share);
    }

    /// Strict limits on any number of nodes: the nodes together never exceed the
    /// limit, and can use all of it.
    #[test]
    fn shares_of_a_divided_limit_are_the_limit(
        limit in prop_oneof![0_u64..300, any::<u64>()],
        count in 1_u64..40,
        takes in prop::collection::vec((any::<prop::sample::Index>(), 1_u64..9), 0..200),
    ) {
        for id in kinds() {
            let limit = if id.unit == Unit::Usd { limit } else { limit.min(1 << 39) };
            let nodes: Vec<Node> = (0..count).map(|_| Node::new(&id)).collect();
            for (rank, node) in (0..).zip(&nodes) {
                node.table.divide(StrictDivision::even(count, rank));
                announce_all(&node.counter);
            }
            let now = Timestamp(100_000);
            for (which, amount) in &takes {
                let node = &nodes[which.index(nodes.len())];
                let _ = node.counter.reserve(*amount, strict(limit), now);
            }
            let own = |node: &Node| node.counter.own_total(now);
            prop_assert!(nodes.iter().map(own).sum::<u64>() <= limit);
            for node in &nodes {
                let left = node.counter.own_ceiling(strict(limit), now) - own(node);
                prop_assert!(node.counter.reserve(left, strict(limit), now).is_some());
                prop_assert!(node.counter.reserve(1, strict(limit), now).is_none());
            }
            prop_assert_eq!(nodes.iter().map(own).sum::<u64>(), limit);
        }
    }

    /// Nodes that give each other rights never exceed the limit together, and one of them can use
    /// all that is left.
    #[test]
    fn rights_move_and_stay_the_limit(
        limit in 0_u64..300,
        steps in prop::collection::vec((0_usize..4, 0_usize..4, 0_u64..90, any::<bool>()), 0..60),
    ) {
        for id in kinds().into_iter().filter(|id| id.unit != Unit::Concurrent) {
            let nodes: Vec<Node> = (0..4).map(|_| Node::new(&id)).collect();
            let now = Timestamp(100_000);
            let (from, until) = (Timestamp(0), Timestamp(u64::MAX));
            let mut received = [0; 4];
            for (rank, node) in (0..).zip(&nodes) {
                node.table.divide(StrictDivision::even(4, rank));
                announce_all(&node.counter);
            }
            let free = |counter: &Counter| counter.unused_rights(limit, now) - counter.given_rights(now);
            let mut give = |from_node: usize, to: usize, amount: u64| {
                if from_node != to && nodes[from_node].counter.give_rights(amount, limit, now) {
                    received[to] += amount;
                    let rights = ReceivedRights { amount: received[to], from, until };
                    nodes[to].counter.set_received_rights(vec![rights]);
                }
            };
            let used = || nodes.iter().map(|node| node.counter.own_total(now)).sum::<u64>();
            for (from, to, amount, uses) in steps.iter().copied() {
                match uses {
                    true => drop(nodes[from].counter.reserve(amount, strict(limit), now)),
                    false => give(from, to, amount),
                }
                prop_assert!(used() <= limit, "{}", id);
            }
            for (index, node) in nodes.iter().enumerate().skip(1) {
                give(index, 0, free(&node.counter));
            }
            let left = limit - used();
            prop_assert_eq!(free(&nodes[0].counter), left, "{}", id);
            prop_assert!(nodes[0].counter.reserve(left, strict(limit), now).is_some());
            prop_assert_eq!(used(), limit);
        }
    }
}
