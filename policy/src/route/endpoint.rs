//! Which endpoint of a provider a request uses.

use super::nearness::Nearness;
use super::order::pick;
use crate::health::FULL_LOAD;

/// A request stays with the endpoint that has its prompt cached unless that one has
/// this many times its share of the requests in flight, and this many more.
const CROWDED_TIMES: u64 = 2;
const CROWDED_MORE: u64 = 8;

/// An endpoint that a request may use.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct EndpointCandidate {
    /// Its place among the endpoints of the provider.
    pub place: usize,
    /// The same number on all nodes.
    pub id: u64,
    /// Endpoints with a lower number come first.
    pub priority: u32,
    /// How near it is.
    pub nearness: Nearness,
    /// Its share of the requests among equal endpoints.
    pub weight: u32,
    /// The part of its share that it should get now, in thousandths.
    pub health: u16,
    /// Requests that this node has sent to it and that still run.
    pub in_flight: u32,
}

/// Where a conversation should go.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Affinity {
    /// A hash of the conversation.
    pub conversation: u64,
    /// The place of the endpoint that this node has last sent it to.
    pub cached_at: Option<usize>,
    /// True if no endpoint has it cached, so that an idle one is better.
    pub is_new: bool,
}

impl From<u64> for Affinity {
    fn from(conversation: u64) -> Self {
        Self {
            conversation,
            cached_at: None,
            is_new: false,
        }
    }
}

impl EndpointCandidate {
    fn share(&self) -> u64 {
        u64::from(self.weight) * u64::from(self.health)
    }
}

/// Returns the place of the endpoint to use; `None` if there is no candidate.
///
/// Of the endpoints that work, those with the lowest priority number are used, and of
/// these the nearest. Among equals, `affinity` gives the same endpoint each time, on
/// every node, by rendezvous hashing. Without it, the less loaded of two random ones
/// is used.
#[must_use]
pub fn endpoint(
    candidates: &[EndpointCandidate],
    affinity: Option<Affinity>,
    random: u64,
) -> Option<usize> {
    if let [only] = candidates {
        return Some(only.place);
    }
    let level = |one: &EndpointCandidate| (one.priority, one.nearness);
    let working = candidates.iter().filter(|one| one.share() > 0);
    let Some(first) = working.clone().map(level).min() else {
        // None works, so each is as good as another.
        let weights: Vec<_> = candidates.iter().map(|one| (one, one.weight)).collect();
        return pick(&weights, random).map(|position| weights[position].0.place);
    };
    let equals: Vec<&EndpointCandidate> = working.filter(|one| level(one) == first).collect();
    affinity
        .and_then(|affinity| cached(&equals, affinity))
        .or_else(|| less_loaded(&equals, random))
        .map(|one| one.place)
}

/// The endpoint that has the prompt cached, unless it is crowded or unhealthy: then the
/// next one by the same order.
fn cached<'a>(
    equals: &[&'a EndpointCandidate],
    affinity: Affinity,
) -> Option<&'a EndpointCandidate> {
    let weights: u64 = equals.iter().map(|one| u64::from(one.weight)).sum();
    let in_flight: u64 = equals.iter().map(|one| u64::from(one.in_flight)).sum();
    let has_room = |one: &&EndpointCandidate| {
        let share = in_flight * u64::from(one.weight) / weights.max(1);
        u64::from(one.in_flight) <= share * CROWDED_TIMES + CROWDED_MORE
            && one.health >= FULL_LOAD / 2
    };
    let order = |one: &EndpointCandidate| {
        -rendezvous(affinity.conversation, one.id).ln() / f64::from(one.weight)
    };
    let usable = equals.iter().copied().filter(has_room);
    let rank = |one: &EndpointCandidate| {
        (
            affinity.cached_at != Some(one.place),
            affinity.is_new && one.in_flight > 0,
        )
    };
    usable.min_by(|left, right| {
        rank(left)
            .cmp(&rank(right))
            .then(order(left).total_cmp(&order(right)))
    })
}

/// The less loaded of two random endpoints.
fn less_loaded<'a>(equals: &[&'a EndpointCandidate], random: u64) -> Option<&'a EndpointCandidate> {
    let drawn = |from: &[&'a EndpointCandidate], random: u64| {
        let shares = from
            .iter()
            .map(|one| u32::try_from(one.share()).unwrap_or(u32::MAX));
        let weighted: Vec<_> = from.iter().copied().zip(shares).collect();
        pick(&weighted, random).map(|position| weighted[position].0)
    };
    let one = drawn(equals, random >> 32)?;
    let others: Vec<_> = equals
        .iter()
        .copied()
        .filter(|it| it.place != one.place)
        .collect();
    let Some(other) = drawn(&others, random & u64::from(u32::MAX)) else {
        return Some(one);
    };
    // Requests in flight in relation to the share.
    let load = |it: &EndpointCandidate, other: &EndpointCandidate| {
        u128::from(it.in_flight) * u128::from(other.share())
    };
    let is_less = load(other, one) < load(one, other);
    Some(if is_less { other } else { one })
}

/// A number between 0 and 1 for a pair, the same on every node (splitmix64).
fn rendezvous(affinity: u64, endpoint: u64) -> f64 {
    let mut word = affinity ^ endpoint.rotate_left(32);
    word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^= word >> 31;
    ((word >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
}
