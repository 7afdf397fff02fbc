//! Which endpoint of a provider a request uses.

use super::nearness::Nearness;
use super::select::{Entry, select};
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

    fn entry<R>(&self, rank: R, weight: u64) -> Entry<R> {
        let id = self.id;
        Entry { rank, id, weight }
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
        let position = select(candidates, random, |_, one| {
            one.entry((), one.weight.into())
        });
        return position.map(|position| candidates[position].place);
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
    let usable: Vec<_> = equals.iter().copied().filter(has_room).collect();
    let rank = |one: &EndpointCandidate| {
        (
            affinity.cached_at != Some(one.place),
            affinity.is_new && one.in_flight > 0,
        )
    };
    // Unlike a credential's, an endpoint's health varies with its latency, and would move conversations.
    let entry = |_, one: &&EndpointCandidate| one.entry(rank(one), one.weight.into());
    select(&usable, affinity.conversation, entry).map(|position| usable[position])
}

/// The less loaded of two random endpoints.
fn less_loaded<'a>(equals: &[&'a EndpointCandidate], random: u64) -> Option<&'a EndpointCandidate> {
    let draw = |except: Option<usize>| {
        let entry = |_, one: &&EndpointCandidate| one.entry(except == Some(one.place), one.share());
        select(equals, random, entry).map(|position| equals[position])
    };
    let one = draw(None)?;
    let other = draw(Some(one.place))?;
    // Requests in flight in relation to the share.
    let load = |it: &EndpointCandidate, other: &EndpointCandidate| {
        u128::from(it.in_flight) * u128::from(other.share())
    };
    let is_less = load(other, one) < load(one, other);
    Some(if is_less { other } else { one })
}
