//! Predicts which part of a prompt a provider will read from its cache.
//!
//! Cached tokens cost much less, so a reservation that ignores them is too large. For each caller, the
//! predictor sums the cached tokens and all prompt tokens, and halves both sums before it adds a response.
//!
//! For example, after a response with 9,000 of 10,000 tokens cached, it predicts 90 %. After a second one
//! with 0 of 10,000, it predicts 4,500 of 15,000, or 30 %.
//!
//! A hash collision or a race can corrupt one estimate. The bound on discounts limits the harm.

use std::hash::Hash;
use std::time::Duration;

use crate::lossy_table::{LossyTable, tag};
use crate::money::Tokens;
use crate::price::Usage;
use crate::time::Timestamp;

/// The shortest prompt that vendors cache, in tokens.
const SHORTEST_PROMPT: u64 = 1_024;

/// The shortest time for which vendors keep a prompt.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);

/// What recent responses have reported as cached.
#[derive(Debug, Default)]
pub struct CachePredictor {
    /// Decaying sums of cached tokens, of all prompt tokens, and of those written to the cache.
    fractions: LossyTable<3>,
    /// For each conversation: the tokens that its last turn left in the cache, and the time of that turn.
    last_turns: LossyTable<2>,
}

impl CachePredictor {
    /// Updates the cached fraction of `caller` with a response. `caller` identifies a team and a model.
    pub fn learn(&self, caller: impl Hash, usage: &Usage) {
        if usage.prompt() < SHORTEST_PROMPT {
            return;
        }
        let tag = tag(caller);
        let [cached, all, written] = self.fractions.load(tag).unwrap_or_default();
        // The sums halve with each response, so that a lost cache shows within a few responses.
        let cached = (cached / 2).saturating_add(usage.prompt() - usage.written());
        let all = (all / 2).saturating_add(usage.prompt());
        let written = (written / 2).saturating_add(usage.cache_write.max(usage.cache_write_1h));
        self.fractions.store(tag, [cached, all, written]);
    }

    /// The tokens of a prompt that are likely to be read from the cache.
    #[must_use]
    pub fn predict(&self, caller: impl Hash, prompt: Tokens) -> Tokens {
        if prompt.0 < SHORTEST_PROMPT {
            return Tokens::ZERO;
        }
        let [cached, all, _] = self.fractions.load(tag(caller)).unwrap_or_default();
        Tokens(share(prompt.0, cached, all))
    }

    /// Splits a prompt into input, cache reads and cache writes, given that `cached` tokens are read. The
    /// uncached tokens count as cache writes in the same proportion as in recent prompts.
    #[must_use]
    pub fn divide(&self, caller: impl Hash, prompt: Tokens, cached: Tokens) -> Usage {
        let known = self.fractions.load(tag(caller));
        let known = known.filter(|_| prompt.0 >= SHORTEST_PROMPT);
        let [read, all, written] = known.unwrap_or_default();
        let uncached = prompt.0.saturating_sub(cached.0);
        let cache_write = share(uncached, written, all.saturating_sub(read));
        Usage {
            input: uncached - cache_write,
            cache_read: prompt.0 - uncached,
            cache_write,
            ..Usage::default()
        }
    }

    /// Remembers what a turn of a conversation has read from the cache or written to it.
    pub fn learn_turn(&self, conversation: impl Hash, usage: &Usage, now: Timestamp) {
        let written = usage.cache_write.saturating_add(usage.cache_write_1h);
        let tokens = usage.cache_read.saturating_add(written);
        self.last_turns.store(tag(conversation), [tokens, now.0]);
    }

    /// The tokens that the last turn has left in the cache, unless they may have expired.
    #[must_use]
    pub fn last_turn(&self, conversation: impl Hash, now: Timestamp) -> Option<Tokens> {
        let [tokens, at] = self.last_turns.load(tag(conversation))?;
        (tokens > 0 && now.since(Timestamp(at)) < CACHE_LIFETIME).then_some(Tokens(tokens))
    }
}

/// Returns `amount * part / whole`, and at most `amount`.
fn share(amount: u64, part: u64, whole: u64) -> u64 {
    let share = u128::from(amount) * u128::from(part.min(whole)) / u128::from(whole.max(1));
    u64::try_from(share).unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn usage(cache_read: u64, cache_write: u64) -> Usage {
        Usage {
            cache_read,
            cache_write,
            ..Usage::default()
        }
    }

    #[test]
    fn the_fraction_follows_recent_long_prompts_of_the_same_caller() {
        let predictor = CachePredictor::default();
        for (response, expected) in [
            (usage(9_000, 1_000), 90_000),
            (usage(0, 500), 90_000),
            (usage(0, 10_000), 30_000),
            (usage(0, 10_000), 12_857),
        ] {
            predictor.learn("agents", &response);
            assert_eq!(predictor.predict("agents", Tokens(100_000)).0, expected);
        }
        assert_eq!(predictor.predict("batch", Tokens(100_000)).0, 0);
        assert_eq!(predictor.predict("agents", Tokens(1_000)).0, 0);
    }

    #[test]
    fn a_turn_is_remembered_for_as_long_as_the_cache_has_it() {
        let (predictor, now) = (CachePredictor::default(), Timestamp(1_000_000));
        predictor.learn_turn(1, &usage(9_000, 1_000), now);
        assert_eq!(predictor.last_turn(1, now), Some(Tokens(10_000)));
        assert_eq!(predictor.last_turn(2, now), None);
        assert_eq!(predictor.last_turn(1, now.plus(CACHE_LIFETIME)), None);
    }
}
