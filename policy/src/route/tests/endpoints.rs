use std::collections::BTreeMap;

use proptest::prelude::*;

use super::{EndpointCandidate, Nearness, endpoint};
use crate::health::FULL_LOAD;

fn candidate(place: usize) -> EndpointCandidate {
    EndpointCandidate {
        place,
        id: (place as u64 + 1).wrapping_mul(0x1234_5678_9abc_def1),
        priority: 1,
        nearness: Nearness::Anywhere,
        weight: 1,
        health: FULL_LOAD,
        in_flight: 0,
    }
}

fn equals(count: usize) -> Vec<EndpointCandidate> {
    (0..count).map(candidate).collect()
}

/// A random number for each `index`.
fn random(index: u64) -> u64 {
    index
        .wrapping_add(1)
        .wrapping_mul(0x9e37_79b9_7f4a_7c15)
        .rotate_left(29)
        ^ index.wrapping_mul(0xd6e8_feb8_6659_fd93)
}

fn shares(candidates: &[EndpointCandidate], affine: bool) -> BTreeMap<usize, usize> {
    let mut shares = BTreeMap::new();
    for index in 0..10_000 {
        let affinity = affine.then(|| random(index));
        let place = endpoint(candidates, affinity.map(Into::into), random(index))
            .expect("there are candidates");
        *shares.entry(place).or_default() += 1;
    }
    shares
}

#[test]
fn the_first_priority_that_works_is_used_and_its_nearest_endpoints() {
    let mut all = equals(4);
    all[2].priority = 0;
    all[3].priority = 0;
    all[3].nearness = Nearness::Here;
    let used = |all: &[EndpointCandidate]| shares(all, false).into_keys().collect::<Vec<_>>();
    assert_eq!(used(&all), [3]);
    all[3].health = 0;
    assert_eq!(used(&all), [2]);
    all[2].health = 0;
    assert_eq!(used(&all), [0, 1]);
    // If none works, all are tried.
    all[0].health = 0;
    all[1].health = 0;
    assert_eq!(used(&all), [0, 1, 2, 3]);
    assert_eq!(endpoint(&[], None, 1), None);
}

#[test]
fn weights_and_load_decide_among_equals() {
    let mut all = equals(3);
    all[0].weight = 3;
    for affine in [false, true] {
        let shares = shares(&all, affine);
        assert!((5_000..7_500).contains(&shares[&0]), "{shares:?}");
    }
    // The crowded one gets a request only if both random ones are it.
    let mut all = equals(2);
    all[0].in_flight = 50;
    assert_eq!(shares(&all, false).into_keys().collect::<Vec<_>>(), [1]);
}

#[test]
fn a_conversation_moves_only_if_its_endpoint_is_removed_crowded_or_unhealthy() {
    let all = equals(4);
    let (mut moved, mut own) = (0, 0);
    for conversation in 0..4_000 {
        let affinity = Some(random(conversation));
        let place = endpoint(&all, affinity.map(Into::into), conversation).expect("an endpoint");
        for other in 0..4 {
            assert_eq!(
                endpoint(&all, affinity.map(Into::into), random(other)),
                Some(place)
            );
        }
        let without: Vec<_> = all.iter().copied().filter(|one| one.place != 2).collect();
        let next = endpoint(&without, affinity.map(Into::into), 0);
        own += u32::from(place == 2);
        moved += u32::from(next != Some(place));
        for change in [
            |one: &mut EndpointCandidate| one.in_flight = 9,
            |one: &mut EndpointCandidate| one.health = 400,
        ] {
            let mut changed = all.clone();
            change(&mut changed[place]);
            if changed[place].health < FULL_LOAD {
                assert_ne!(endpoint(&changed, affinity.map(Into::into), 0), Some(place));
            } else {
                assert_eq!(endpoint(&changed, affinity.map(Into::into), 0), Some(place));
            }
        }
    }
    assert_eq!(moved, own, "only its own conversations move");
    assert!((800..1_200).contains(&own), "{own}");
}

proptest! {
    #[test]
    fn a_candidate_is_always_found(
        fields in prop::collection::vec((0_u32..3, 0_u32..3, 0_u16..=1_000, any::<u32>()), 1..8),
        affinity in any::<Option<u64>>(),
        random in any::<u64>(),
    ) {
        let all: Vec<_> = fields.iter().enumerate().map(|(place, (priority, weight, health, in_flight))| {
            EndpointCandidate {
                priority: *priority,
                weight: *weight,
                health: *health,
                in_flight: *in_flight,
                ..candidate(place)
            }
        }).collect();
        let found = endpoint(&all, affinity.map(Into::into), random);
        let place = found.expect("there are candidates");
        let works = |one: &EndpointCandidate| one.weight > 0 && one.health > 0;
        prop_assert!(works(&all[place]) || !all.iter().any(works));
    }
}
