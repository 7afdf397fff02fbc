//! Runs all patterns over a text.
//!
//! The built-in patterns are grouped by their kind of clue, and each group makes one pass. An
//! operator's patterns have no prefilter and search the whole text. Nothing here allocates.

use std::ops::Range;

use regex_automata::util::prefilter::Prefilter as Literals;
use regex_automata::{MatchKind, Span};

use super::pattern::{Match, Pattern};
use super::prefilter::{self, Clue, Place, Prefilter};

/// The most patterns that share a pass. Their positions are kept on the stack.
const GROUP_SIZE: usize = 8;

#[derive(Debug)]
pub(super) struct Search {
    groups: Vec<(Option<Clue>, Vec<Pattern>)>,
    /// `None` if no pattern has keywords.
    keywords: Option<Literals>,
}

impl Search {
    pub(super) fn new(patterns: Vec<Pattern>) -> Self {
        let prefilters = patterns.iter().filter_map(|pattern| pattern.prefilter);
        let keywords = Vec::from_iter(prefilters.flat_map(Prefilter::keywords));
        let mut groups: Vec<(_, Vec<_>)> = Vec::new();
        for pattern in patterns {
            let clue = pattern.prefilter.map(Prefilter::clue);
            match groups
                .iter_mut()
                .find(|(known, group)| *known == clue && group.len() < GROUP_SIZE)
            {
                Some((_, group)) => group.push(pattern),
                None => groups.push((clue, vec![pattern])),
            }
        }
        Self {
            groups,
            keywords: Literals::new(MatchKind::LeftmostFirst, &keywords),
        }
    }

    /// Reports the candidates that begin at `from` or later, in no particular order.
    pub(super) fn run<'a>(&'a self, text: &str, from: usize, report: &mut impl FnMut(Match<'a>)) {
        let bytes = text.as_bytes();
        for (clue, patterns) in &self.groups {
            let mut positions = [from; GROUP_SIZE];
            let follow = |clue: Range<usize>| {
                for (pattern, position) in patterns.iter().zip(&mut positions) {
                    if *position < clue.end
                        && let Some(prefilter) = pattern.prefilter
                        && let Some(place) = prefilter.place(bytes, clue.clone())
                    {
                        *position = pattern.find(text, place, *position, report);
                    }
                }
            };
            match clue {
                Some(Clue::Digits) => prefilter::digits(bytes, from).for_each(follow),
                Some(Clue::LongWord) => prefilter::long_words(bytes, from).for_each(follow),
                Some(Clue::Keyword) => self.keywords_in(bytes, from).for_each(follow),
                Some(Clue::AtSign) => memchr::memchr_iter(b'@', &bytes[from..])
                    .map(|at| from + at..from + at + 1)
                    .for_each(follow),
                None => {
                    for pattern in patterns {
                        pattern.find(text, Place::Within(from..text.len()), from, report);
                    }
                }
            }
        }
    }

    fn keywords_in(&self, text: &[u8], mut from: usize) -> impl Iterator<Item = Range<usize>> {
        std::iter::from_fn(move || {
            let found = self
                .keywords
                .as_ref()?
                .find(text, Span::from(from..text.len()))?;
            from = found.start + 1;
            Some(found.range())
        })
    }
}
