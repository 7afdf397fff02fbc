//! Selects among rule targets, providers, credentials or endpoints by weighted rendezvous hashing.
//!
//! Each candidate hashes the seed and its own ID to a number `u` between 0 and 1, and the lowest
//! `-ln(u) / weight` wins. The seed is the hash of a conversation, or else a random number. So all nodes send
//! a conversation to the same place without shared state. If a candidate is removed or loses weight, only its
//! own conversations move.
//!
//! For example, the weights 1, 3 and 6 get 10 %, 30 % and 60 % of the conversations. If the third candidate
//! fails, its conversations go to the other two in the ratio 1 to 3.

/// The rank, ID and weight of one candidate: a rule target, provider, credential or endpoint.
pub(super) struct Entry<R> {
    /// Only the candidates with the lowest rank are considered.
    pub(super) rank: R,
    /// The candidate's ID. It must be equal on every node, and independent of the other candidates.
    pub(super) id: u64,
    /// The candidate's relative chance of being selected. If all candidates of a rank have the weight 0, the
    /// first one wins.
    pub(super) weight: u64,
}

/// Returns the position of the selected candidate; `None` if there is none.
pub(super) fn select<T, R: Ord>(
    candidates: &[T],
    seed: u64,
    entry: impl Fn(usize, &T) -> Entry<R>,
) -> Option<usize> {
    if candidates.len() == 1 {
        return Some(0);
    }
    let scored = candidates
        .iter()
        .enumerate()
        .map(|(position, candidate)| (entry(position, candidate).sort_key(seed), position));
    scored.min().map(|(_, position)| position)
}

/// Sorts the candidates into failover order: each is the one that [`select`] picks once the earlier ones are
/// gone. So the traffic of a failed candidate is divided among the remaining ones by weight.
pub(super) fn sort<T, R: Ord>(candidates: &mut [T], seed: u64, entry: impl Fn(&T) -> Entry<R>) {
    candidates.sort_by_cached_key(|candidate| entry(candidate).sort_key(seed));
}

impl<R> Entry<R> {
    /// The candidate with the lowest key wins.
    fn sort_key(self, seed: u64) -> (R, u64) {
        let score = -uniform(seed, self.id).ln() / self.weight as f64;
        // Positive floats sort in the same order as their bit patterns.
        (self.rank, score.to_bits())
    }
}

/// Returns the id of a candidate with these names (FNV-1a). It must stay the same in every release.
pub(super) fn id_of(names: &[&str]) -> u64 {
    let bytes = names.iter().flat_map(|name| name.bytes().chain([0]));
    bytes.fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Hashes the seed and the ID to a number between 0 and 1, both excluded (SplitMix64).
fn uniform(seed: u64, id: u64) -> f64 {
    let mut word = seed ^ id.rotate_left(32);
    word = word.wrapping_add(0x9e37_79b9_7f4a_7c15);
    word = (word ^ (word >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    word = (word ^ (word >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    word ^= word >> 31;
    ((word >> 11) as f64 + 0.5) / (1_u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn selected(weights: &[u64], seed: u64) -> usize {
        let entry = |position: usize, weight: &u64| Entry {
            rank: (),
            id: id_of(&["key", &position.to_string()]),
            weight: *weight,
        };
        select(weights, seed, entry).unwrap()
    }

    #[test]
    fn seeds_are_divided_by_weight() {
        let mut counts = [0_u32; 4];
        (0..10_000).for_each(|seed| counts[selected(&[1, 0, 3, 6], seed)] += 1);
        for (count, expected) in counts.into_iter().zip([1_000, 0, 3_000, 6_000]) {
            assert!(count.abs_diff(expected) <= expected / 10, "{counts:?}");
        }
        assert_eq!(selected(&[0, 0], 7), 0);
    }

    proptest! {
        #[test]
        fn each_place_is_selected_from_the_rest(
            weights in prop::collection::vec(0_u64..4, 1..6),
            seed in any::<u64>(),
        ) {
            let entry = |(id, weight): &(u64, u64)| Entry { rank: (), id: *id, weight: *weight };
            let mut rest = Vec::from_iter((0..).zip(weights));
            let mut sorted = rest.clone();
            sort(&mut sorted, seed, entry);
            for candidate in sorted {
                let position = select(&rest, seed, |_, it| entry(it)).unwrap();
                prop_assert_eq!(rest.remove(position), candidate);
            }
        }

        #[test]
        fn a_lower_weight_moves_only_that_candidates_conversations(
            weights in prop::collection::vec(1_u64..1_000, 2..6),
            lowered in any::<prop::sample::Index>(),
            seed in any::<u64>(),
        ) {
            let (before, lowered) = (selected(&weights, seed), lowered.index(weights.len()));
            let mut weights = weights;
            weights[lowered] /= 3;
            prop_assert!(before == lowered || selected(&weights, seed) == before);
        }
    }
}
