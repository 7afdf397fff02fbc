//! One way to write a sensitive value, and the search for it.
//!
//! Regular expressions propose candidates, and a function confirms them with what an expression cannot
//! see: a checksum, the randomness of a value, or the words before it. A label such as `password =`
//! has an expression of its own, because two runs of a DFA are much faster than capture groups.

use std::ops::Range;
use std::sync::Arc;

use regex_automata::meta::Regex;
use regex_automata::{Anchored, Input};

use super::prefilter::{Place, Prefilter};

/// How many bytes before a candidate can decide whether it is a value.
pub(super) const CONTEXT: usize = 48;
/// How far before its end a candidate is searched for further ones. This keeps a scan linear.
const LONGEST_OVERLAP: usize = 256;

/// Returns the part of the candidate's value that is sensitive.
pub(super) type Validate = fn(Candidate<'_>) -> Option<Range<usize>>;

#[derive(Clone, Debug)]
pub(super) struct Pattern {
    pub(super) name: Arc<str>,
    /// Matches the label and the value.
    pub(super) expression: String,
    pub(super) label: Option<Regex>,
    pub(super) value: Regex,
    pub(super) prefilter: Option<Prefilter>,
    pub(super) validate: Validate,
    /// A value may begin within another candidate.
    pub(super) may_overlap: bool,
}

/// A match, with as much of the text around it as a stream guarantees.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    /// Up to [`CONTEXT`] bytes.
    pub(super) before: &'a str,
    pub(super) label: &'a str,
    pub(super) value: &'a str,
    /// Up to two bytes.
    pub(super) after: &'a [u8],
}

pub(super) struct Match<'a> {
    pub(super) kind: &'a Arc<str>,
    /// With its label.
    pub(super) whole: Range<usize>,
    /// `None` if the candidate is not valid.
    pub(super) value: Option<Range<usize>>,
}

impl Pattern {
    /// Reports the candidates at a place that begin at `from` or later. Returns the next `from`.
    pub(super) fn find<'a>(
        &'a self,
        text: &str,
        place: Place,
        mut from: usize,
        report: &mut impl FnMut(Match<'a>),
    ) -> usize {
        let first = self.label.as_ref().unwrap_or(&self.value);
        match place {
            Place::StartsAt(start) if start < from => from,
            Place::StartsAt(start) => {
                match_at(first, text, start).map_or(from, |found| self.examine(text, found, report))
            }
            Place::Within(window) => {
                from = from.max(window.start);
                while from < window.end
                    && let Some(found) = first.search(&Input::new(text).range(from..window.end))
                {
                    from = self.examine(text, found.range(), report);
                }
                from.max(window.end)
            }
        }
    }

    /// Continues from a match of the first expression, and returns where the next one may begin.
    fn examine<'a>(
        &'a self,
        text: &str,
        first: Range<usize>,
        report: &mut impl FnMut(Match<'a>),
    ) -> usize {
        let start = first.start;
        let value = match self.label {
            Some(_) => match_at(&self.value, text, first.end),
            None => Some(first),
        };
        let Some(value) = value else {
            return start + 1;
        };
        let valid = (self.validate)(Candidate {
            before: &text[text.ceil_char_boundary(start.saturating_sub(CONTEXT))..start],
            label: &text[start..value.start],
            value: &text[value.clone()],
            after: &text.as_bytes()[value.end..text.len().min(value.end + 2)],
        });
        let valid = valid.map(|part| value.start + part.start..value.start + part.end);
        let next = match &valid {
            _ if !self.may_overlap => value.end,
            Some(valid) if self.label.is_none() => valid.end,
            // Even a valid value may end with the label of the next one.
            _ => value.end.saturating_sub(LONGEST_OVERLAP),
        };
        report(Match {
            kind: &self.name,
            whole: start..value.end,
            value: valid,
        });
        next.max(start + 1)
    }
}

fn match_at(regex: &Regex, text: &str, start: usize) -> Option<Range<usize>> {
    let input = Input::new(text).range(start..).anchored(Anchored::Yes);
    Some(start..regex.search_half(&input)?.offset())
}

impl Candidate<'_> {
    pub(super) fn whole_if(self, is_valid: bool) -> Option<Range<usize>> {
        is_valid.then_some(0..self.value.len())
    }

    /// Returns true for a part of a longer number, such as a fraction or a version.
    pub(super) fn is_joined_by(self, separator: u8) -> bool {
        matches!(self.before.as_bytes(), [.., b'0'..=b'9', last] if *last == separator)
            || matches!(self.after, [first, b'0'..=b'9'] if *first == separator)
    }
}
