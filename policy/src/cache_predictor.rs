//! Predicts which part of a prompt a provider reads from its cache.
//!
//! Both tables are lock-free, direct-mapped and of a fixed size. A collision or a race loses or mixes up
//! one estimate, which the bound on discounts covers.

use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

use crate::money::Tokens;
use crate::price::Usage;
use crate::time::Timestamp;

const SLOTS: u64 = 8_192;

/// Vendors cache no shorter prompts.
const SHORTEST_PROMPT: u64 = 1_024;

/// The shortest time for which vendors keep a prompt.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);

/// What recent responses have reported as cached.
#[derive(Debug, Default)]
pub struct CachePredictor {
    /// Decaying sums of cached tokens and of all prompt tokens.
    fractions: Table,
    /// The tokens that a conversation's last turn has left in the cache, and when.
    last_turns: Table,
}

/// Two numbers for each hash.
#[derive(Debug)]
struct Table(Box<[[AtomicU64; 3]]>);

impl CachePredictor {
    /// Adds a response to the fraction of `caller`, which stands for a team and a provider's model.
    pub fn learn(&self, caller: impl Hash, usage: &Usage) {
        if usage.prompt() < SHORTEST_PROMPT {
            return;
        }
        let tag = tag(caller);
        let [cached, all] = self.fractions.load(tag).unwrap_or_default();
        // A short memory, because lost caches must show within a few responses.
        let cached = (cached / 2).saturating_add(usage.prompt() - usage.written());
        let all = (all / 2).saturating_add(usage.prompt());
        self.fractions.store(tag, [cached, all]);
    }

    /// The tokens of a prompt that are likely to be read from the cache.
    #[must_use]
    pub fn predict(&self, caller: impl Hash, prompt: Tokens) -> Tokens {
        if prompt.0 < SHORTEST_PROMPT {
            return Tokens::ZERO;
        }
        let [cached, all] = self.fractions.load(tag(caller)).unwrap_or_default();
        let part = u128::from(prompt.0) * u128::from(cached.min(all)) / u128::from(all.max(1));
        Tokens(u64::try_from(part).unwrap_or_default())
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

fn tag(owner: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    owner.hash(&mut hasher);
    hasher.finish()
}

impl Default for Table {
    fn default() -> Self {
        Self((0..SLOTS).map(|_| Default::default()).collect())
    }
}

impl Table {
    fn load(&self, tag: u64) -> Option<[u64; 2]> {
        let [owner, first, second] = &self.0[(tag % SLOTS) as usize];
        (owner.load(Relaxed) == tag).then(|| [first.load(Relaxed), second.load(Relaxed)])
    }

    fn store(&self, tag: u64, values: [u64; 2]) {
        let [owner, first, second] = &self.0[(tag % SLOTS) as usize];
        first.store(values[0], Relaxed);
        second.store(values[1], Relaxed);
        owner.store(tag, Relaxed);
    }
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
