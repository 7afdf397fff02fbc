//! Predicts which part of a prompt a provider will read from its cache.
//!
//! Cached tokens cost much less, so a reservation that ignores them is too large. For each caller, the
//! predictor sums the cached tokens and all prompt tokens, and halves both sums before it adds a response.
//!
//! For example, after a response with 9,000 of 10,000 tokens cached, it predicts 90 %. After a second one
//! with 0 of 10,000, it predicts 4,500 of 15,000, or 30 %.
//!
//! That fraction mixes all conversations of a team, so it is only a guess. The predictor also remembers the
//! hashes of the prefixes that responses have left in the cache. A prompt that begins with one is *known* to
//! be cached that far, whichever conversation it belongs to.
//!
//! A hash collision or a race can corrupt one estimate. The bounds on discounts limit the harm.

use std::hash::Hash;
use std::time::Duration;

use crate::lossy_table::{LossyTable, tag};
use crate::money::{Tokens, share};
use crate::price::Usage;
use crate::time::Timestamp;

/// The shortest prompt that vendors cache, in tokens.
pub const SHORTEST_CACHED_PROMPT: u64 = 1_024;

/// The shortest time for which vendors keep a prompt.
const CACHE_LIFETIME: Duration = Duration::from_secs(300);

/// The lifetime of a prefix that was written at the price for one hour.
const LONG_CACHE_LIFETIME: Duration = Duration::from_secs(3_600);

/// The beginning of a prompt.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PromptPrefix {
    /// The hash of its content.
    pub link: u64,
    /// Its size in any unit that grows with its tokens, if all prompts of a caller use the same one.
    pub size: u64,
}

/// What recent responses have reported as cached.
#[derive(Debug, Default)]
pub struct CachePredictor {
    /// Decaying sums of cached tokens, of all prompt tokens, and of those written to the cache.
    fractions: LossyTable<3>,
    /// For each caller and prefix: the size of its cached part, and when that expires. A response stores four to
    /// eight, so at 30 long prompts a second, nine of ten entries outlast a pause of 30 s.
    prefixes: LossyTable<2, 65_536>,
}

impl CachePredictor {
    /// Updates the cached fraction of `caller` with a response. `caller` identifies a team and a model.
    pub fn learn(&self, caller: impl Hash, usage: &Usage) {
        if usage.prompt() < SHORTEST_CACHED_PROMPT {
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
        if prompt.0 < SHORTEST_CACHED_PROMPT {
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
        let known = known.filter(|_| prompt.0 >= SHORTEST_CACHED_PROMPT);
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

    /// Remembers how much of each prefix a response has left in the cache. Call it after [`Self::learn`].
    ///
    /// `size` is the size of the whole prompt. `reports_writes` is false for a provider that caches every
    /// prompt by itself, and reports only reads.
    pub fn learn_prefixes(
        &self,
        caller: impl Hash,
        prefixes: impl IntoIterator<Item = PromptPrefix>,
        size: u64,
        usage: &Usage,
        reports_writes: bool,
        now: Timestamp,
    ) {
        let caller = tag(caller);
        // A server that has never reported a cache may have none.
        let [recently_read, _, recently_written] = self.fractions.load(caller).unwrap_or_default();
        if recently_read == 0 && recently_written == 0 {
            return;
        }
        let written = usage.cache_write.saturating_add(usage.cache_write_1h);
        let cached = if reports_writes || written > 0 {
            let read = usage.prompt() - usage.written();
            share(size, read.saturating_add(written), usage.prompt())
        } else {
            size
        };
        let expires_at = now.plus(match usage.cache_write_1h {
            1.. if usage.cache_write == 0 => LONG_CACHE_LIFETIME,
            _ => CACHE_LIFETIME,
        });
        for prefix in prefixes {
            let entry = [prefix.size.min(cached), expires_at.0];
            self.prefixes.store(caller ^ prefix.link, entry);
        }
    }

    /// Returns the cached size of the longest known prefix of a prompt, or 0. `links` has the hashes of its
    /// prefixes, from the shortest to the longest.
    #[must_use]
    pub fn known_prefix(&self, caller: impl Hash, links: &[u64], now: Timestamp) -> u64 {
        let caller = tag(caller);
        let entries = links.iter().rev();
        let mut entries = entries.filter_map(|link| self.prefixes.load(caller ^ link));
        let latest = entries.find(|[_, expires_at]| now.0 < *expires_at);
        latest.map_or(0, |[size, _]| size)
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

    const NOW: Timestamp = Timestamp(1_000_000);

    /// Learns a prompt of the size 100, whose prefixes 1, 2 and 3 have the sizes 20, 80 and 100.
    fn after(usage: &Usage, reports_writes: bool) -> CachePredictor {
        let predictor = CachePredictor::default();
        let prefixes = [(1, 20), (2, 80), (3, 100)].map(|(link, size)| PromptPrefix { link, size });
        predictor.learn("agents", usage);
        predictor.learn_prefixes("agents", prefixes, 100, usage, reports_writes, NOW);
        predictor
    }

    #[test]
    fn a_prompt_is_known_up_to_its_latest_stored_link() {
        let predictor = after(&usage(9_000, 1_000), true);
        for (links, known) in [
            (&[1, 2, 3, 4, 5][..], 100),
            (&[1, 2, 7], 80),
            (&[1, 8], 20),
            (&[9], 0),
        ] {
            assert_eq!(predictor.known_prefix("agents", links, NOW), known);
        }
        // Other callers take the place of this one's fraction, and its prefixes stay known.
        (0..100_000).for_each(|caller| predictor.learn(caller, &usage(0, 2_000)));
        assert_eq!(predictor.predict("agents", Tokens(9_000)), Tokens::ZERO);
        assert_eq!(predictor.known_prefix("agents", &[3], NOW), 100);
        assert_eq!(predictor.known_prefix("batch", &[1, 2, 3], NOW), 0);
    }

    #[test]
    fn only_what_the_provider_has_cached_is_known() {
        for (cache_read, cache_write, reports_writes, known) in [
            (1_000, 2_000, true, 30),
            (3_000, 0, true, 30),
            (3_000, 0, false, 100),
            (1_000, 2_000, false, 30),
            (0, 0, false, 0),
        ] {
            let response = Usage {
                input: 10_000 - cache_read - cache_write,
                ..usage(cache_read, cache_write)
            };
            let found = after(&response, reports_writes).known_prefix("agents", &[3], NOW);
            assert_eq!(found, known, "{response:?} {reports_writes}");
        }
    }

    #[test]
    fn a_prefix_expires_with_the_providers_cache() {
        let for_an_hour = Usage {
            cache_write_1h: 10_000,
            ..Usage::default()
        };
        for (response, lifetime) in [
            (usage(0, 10_000), CACHE_LIFETIME),
            (for_an_hour, LONG_CACHE_LIFETIME),
        ] {
            let (predictor, end) = (after(&response, true), NOW.plus(lifetime));
            let known = |at| predictor.known_prefix("agents", &[3], at);
            assert_eq!([known(Timestamp(end.0 - 1)), known(end)], [100, 0]);
        }
    }
}
