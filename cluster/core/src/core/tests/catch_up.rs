//! A node that has missed changes takes them from a peer, and uses all of them or none.

use super::*;
use crate::entity::Entity;
use crate::peer_entity_changes::PEER_PAGE;

const LINK: u64 = 2;

fn entity(revision: u64, bytes: usize) -> Entity {
    Entity {
        kind: "team".to_owned(),
        name: revision.to_string(),
        revision,
        body: Some("x".repeat(bytes).into()),
        changed_at: Timestamp(1),
    }
}

fn linked_node() -> Bench {
    let mut bench = Bench::serving();
    bench.link(LINK, origin(2, 20));
    bench
}

/// Lets one core request `stored` from another one. Returns what it offers to its entity log, and
/// the number of pages.
fn catch_up(stored: &[Entity]) -> (Vec<(u64, Vec<Entity>)>, usize) {
    let mut sender = linked_node();
    let mut receiver = linked_node();
    let mut offers = Vec::new();
    let mut pages = 0;
    let mut wanted = Some(0);
    while let Some(after) = wanted.take() {
        pages += 1;
        sender.frame(LINK, Frame::EntitiesWanted { after });
        let later = stored.iter().filter(|entity| entity.revision > after);
        let result = Ok(later.take(PEER_PAGE as usize).cloned().collect());
        let sent = sender.tell(Input::Store(StoreReply::EntitiesSince { after, result }));
        for frame in frames(&sent) {
            let effects = receiver.frame(LINK, frame.clone());
            for frame in frames(&effects) {
                if let Frame::EntitiesWanted { after } = frame {
                    wanted = Some(*after);
                }
            }
            for effect in effects {
                if let Effect::Offer { after, entities } = effect {
                    offers.push((after, entities));
                }
            }
        }
    }
    (offers, pages)
}

#[test]
fn changes_of_several_pages_are_used_together() {
    let full = u64::from(PEER_PAGE);
    for (count, bytes, expected_pages) in [
        (3, 1, 1),
        // The second page is empty.
        (full, 1, 2),
        (2 * full + 1, 1, 3),
        // No two of these fit into one frame.
        (3, 600_000, 3),
    ] {
        let stored: Vec<_> = (1..=count).map(|at| entity(at, bytes)).collect();
        let (offers, pages) = catch_up(&stored);
        assert_eq!(pages, expected_pages, "{count}");
        assert!(offers == [(0, stored)], "{count}: {} offers", offers.len());
    }
}

#[test]
fn changes_before_one_that_cannot_be_sent_are_not_used() {
    let (offers, _) = catch_up(&[entity(1, 1), entity(2, 4 << 20)]);
    assert_eq!(offers.len(), 0);
}
