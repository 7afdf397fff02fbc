//! Decides how much of a stream is settled.
//!
//! One lazy DFA has all patterns. It runs from each word until no pattern can match any more. If it is
//! still alive at the end of the text, that word could begin a value and has to wait. The same run shows
//! whether anything matched, so most events of a stream need no other search.

use regex_automata::hybrid::BuildError;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::pool::Pool;
use regex_automata::util::start;
use regex_automata::{Anchored, MatchKind};

use super::pattern::Pattern;

/// Bounds the search for an incomplete value. If it runs out, more text waits.
const STEPS_PER_BYTE: usize = 64;

#[derive(Debug)]
pub(super) struct Prefixes {
    dfa: DFA,
    caches: Pool<Option<Cache>>,
}

/// The part of a text in which more text cannot change what matches.
pub(super) struct Settled {
    pub(super) end: usize,
    pub(super) may_match: bool,
}

impl Prefixes {
    pub(super) fn new(patterns: &[Pattern]) -> Result<Self, Box<BuildError>> {
        // With letters in front, one run covers the matches that begin within a word. The line break
        // ends a comment, which an operator's pattern may have after `(?x)`.
        let expressions = patterns
            .iter()
            .map(|pattern| format!("[A-Za-z]*(?:{}(?x)\n)", pattern.expression));
        let dfa = DFA::builder()
            .configure(
                DFA::config()
                    .match_kind(MatchKind::All)
                    .skip_cache_capacity_check(true),
            )
            .build_many(&Vec::from_iter(expressions))?;
        Ok(Self {
            dfa,
            caches: Pool::new(|| None),
        })
    }

    pub(super) fn settled(&self, text: &str, from: usize) -> Settled {
        let bytes = text.as_bytes();
        let mut cache = self.caches.get();
        let cache = cache.get_or_insert_with(|| self.dfa.create_cache());
        let mut steps = text.len() * STEPS_PER_BYTE;
        let mut matches_at = |start: usize| {
            let config = start::Config::new()
                .anchored(Anchored::Yes)
                .look_behind(bytes[..start].last().copied());
            let mut state = self.dfa.start_state(cache, &config).ok()?;
            let mut rest = bytes[start..].iter();
            let mut has_matched = false;
            while !state.is_dead() {
                steps = steps.checked_sub(1)?;
                state = self.dfa.next_state(cache, state, *rest.next()?).ok()?;
                has_matched |= state.is_match();
            }
            Some(has_matched)
        };
        let mut settled = Settled {
            end: from,
            may_match: false,
        };
        while settled.end < text.len()
            && let Some(has_matched) = matches_at(settled.end)
        {
            let letters = bytes[settled.end..]
                .iter()
                .take_while(|byte| byte.is_ascii_alphabetic());
            settled.end = text.ceil_char_boundary(settled.end + letters.count() + 1);
            settled.may_match |= has_matched;
        }
        settled
    }
}
