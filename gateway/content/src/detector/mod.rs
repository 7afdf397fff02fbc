//! Finds sensitive values in a text, which may still be arriving.
//!
//! The result does not depend on how the text is split: a scan stops where a value could begin that is
//! not complete yet. For prose, that is the last word.
//!
//! A scan resolves `escapes`, asks `prefixes` how much of a stream is settled, and lets `search` run the
//! patterns of `kinds` over it. Overlapping values become one finding. A text without escapes and
//! candidates is neither copied nor causes an allocation.

mod assignments;
mod escapes;
mod kinds;
mod pattern;
mod personal;
mod phones;
mod prefilter;
mod prefixes;
mod search;
mod secrets;
#[cfg(test)]
mod tests;
mod words;

use std::cmp::Reverse;
use std::ops::Range;
use std::sync::{Arc, LazyLock};

use escapes::Unescaped;
pub use kinds::Kind;
use pattern::{CONTEXT, Match, Pattern};
use prefixes::{Prefixes, Settled};
use regex::Regex;
use regex_automata::meta;
use ring::hmac;
use search::Search;

#[derive(Debug)]
pub struct Detector {
    search: Search,
    prefixes: Prefixes,
    /// Values that match one of these are not reported.
    allowed: Vec<meta::Regex>,
}

/// An operator's pattern cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("pattern '{0}' is invalid: {1}")]
    Invalid(String, String),
    #[error("pattern '{0}' matches the empty text")]
    Empty(String),
    #[error("the patterns are too complex: {0}")]
    TooComplex(Box<regex_automata::hybrid::BuildError>),
}

/// A sensitive value.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Finding {
    /// The name of its kind or pattern.
    pub kind: Arc<str>,
    pub range: Range<usize>,
    /// Without escapes.
    value: String,
}

/// How far a text has been scanned.
#[derive(Debug, Default)]
pub struct Cursor {
    pub(crate) offset: usize,
    /// The field's name as a label before the text, while it is part of the context.
    label: String,
    /// The offset at which the context of the next scan begins.
    context_start: usize,
    /// The length of that context, with the label and without escapes.
    context_length: usize,
    /// The length at which the next scan is due. A long wait would otherwise take quadratic time.
    due_at: usize,
}

impl Cursor {
    /// The start of the value of a field. A name such as `password` makes it a secret.
    pub(crate) fn of_field(name: &str) -> Self {
        static LABEL: LazyLock<Regex> = LazyLock::new(|| {
            let words = [
                assignments::KEYWORDS,
                phones::LABELS,
                personal::CARD_LABELS,
                &["version"],
            ];
            Regex::new(&format!("(?i-u){}", words.concat().join("|")))
                .expect("a constant that the tests compile")
        });
        let mut cursor = Self::default();
        if LABEL.is_match(name) {
            let name = &name[name.ceil_char_boundary(name.len().saturating_sub(CONTEXT))..];
            cursor.label = format!("{name}: \"");
        }
        cursor
    }
}

impl Finding {
    /// Narrows it to a range of its text.
    pub(crate) fn part(&self, text: &str, range: Range<usize>) -> Self {
        if range == self.range {
            return self.clone();
        }
        Self {
            kind: self.kind.clone(),
            value: text[range.clone()].to_owned(),
            range,
        }
    }

    /// The same for the same value and key. Without the key, a guessed value cannot be confirmed.
    pub fn placeholder(&self, key: &hmac::Key) -> String {
        let tag = hmac::sign(key, self.value.as_bytes());
        format!(
            "[{}_{}]",
            self.kind.to_ascii_uppercase(),
            hex::encode(&tag.as_ref()[..4])
        )
    }
}

impl Detector {
    /// `own` has the name and the regular expression of each further pattern.
    pub fn new(kinds: &[Kind], own: &[(&str, &str)]) -> Result<Self, PatternError> {
        Self::with_patterns(patterns(kinds, own)?)
    }

    fn with_patterns(patterns: Vec<Pattern>) -> Result<Self, PatternError> {
        Ok(Self {
            prefixes: Prefixes::new(&patterns).map_err(PatternError::TooComplex)?,
            search: Search::new(patterns),
            allowed: Vec::new(),
        })
    }

    /// Exempts the values that equal `entry`, or that it matches in full as a regular expression.
    pub fn allow(&mut self, entry: &str) -> Result<(), PatternError> {
        let literal = regex::escape(entry);
        // No expression begins with `+`, but phone numbers do.
        let expression = if entry.starts_with('+') {
            &literal
        } else {
            entry
        };
        compile(entry, expression)?;
        self.allowed
            .push(compile(entry, &format!("^(?:{literal}|{expression})$"))?);
        Ok(())
    }

    /// Advances the cursor as far as the result is certain, and returns the values on the way.
    pub fn scan(&self, whole: &str, cursor: &mut Cursor, is_complete: bool) -> Vec<Finding> {
        if cursor.offset == whole.len() || !is_complete && whole.len() < cursor.due_at {
            return Vec::new();
        }
        let base = cursor.context_start;
        let unescaped = Unescaped::new(&cursor.label, &whole[base..], is_complete);
        let original = |offset| base + unescaped.original(offset);
        let text = &*unescaped.text;
        let start = cursor.context_length.min(text.len());
        let Settled { mut end, may_match } = if is_complete {
            Settled {
                end: text.len(),
                may_match: true,
            }
        } else {
            self.prefixes.settled(text, start)
        };
        let mut matches = Vec::new();
        if may_match {
            // A stream must not stop within an invalid candidate either: its rest could look valid.
            self.search.run(text, start, &mut |found| {
                if found.value.is_some() || !is_complete {
                    matches.push(found);
                }
            });
        }
        let mut findings = Vec::new();
        if !matches.is_empty() {
            end = keep_settled(&mut matches, end);
            let values = self.values(text, cursor.label.len(), matches);
            findings.extend(values.into_iter().map(|(range, kind)| Finding {
                kind: kind.clone(),
                range: original(range.start)..original(range.end),
                value: text[range].to_owned(),
            }));
        }
        cursor.offset = original(end);
        cursor.due_at = whole.len() + (whole.len() - cursor.offset) / 16;
        cursor.context_length = end;
        let context_start = text.floor_char_boundary(end.saturating_sub(CONTEXT));
        if context_start >= cursor.label.len() {
            cursor.label.clear();
            cursor.context_start = original(context_start);
            cursor.context_length -= context_start;
        }
        findings
    }

    /// Returns the values from `start` on with their kinds, in order and without overlap.
    fn values<'a>(
        &self,
        text: &str,
        start: usize,
        matches: Vec<Match<'a>>,
    ) -> Vec<(Range<usize>, &'a Arc<str>)> {
        let mut values = Vec::from_iter(matches.into_iter().filter_map(|found| {
            let range = found.value.filter(|range| range.end > start)?;
            let range = range.start.max(start)..range.end;
            let is_allowed = self
                .allowed
                .iter()
                .any(|allowed| allowed.is_match(&text[range.clone()]));
            (!is_allowed).then_some((range, found.kind))
        }));
        // Among equal values, a secret wins: it is restored in fewer places.
        values.sort_by_key(|&(ref range, kind)| {
            (
                range.start,
                Reverse(range.end),
                **kind != *Kind::Secret.as_str(),
                kind,
            )
        });
        values.dedup_by(|(next, _), (first, _)| {
            let overlaps = next.start < first.end;
            if overlaps {
                first.end = first.end.max(next.end);
            }
            overlaps
        });
        values
    }
}

/// Moves `end` back until it divides no match, and keeps the matches before it.
fn keep_settled(matches: &mut Vec<Match<'_>>, mut end: usize) -> usize {
    matches.sort_by_key(|found| found.whole.start);
    for found in matches.iter().rev() {
        if found.whole.contains(&end) {
            end = found.whole.start;
        }
    }
    matches.retain(|found| found.whole.end <= end);
    end
}

fn patterns(kinds: &[Kind], own: &[(&str, &str)]) -> Result<Vec<Pattern>, PatternError> {
    let wanted = Kind::ALL.into_iter().filter(|kind| kinds.contains(kind));
    let mut patterns = Vec::from_iter(wanted.flat_map(Kind::patterns).cloned());
    for &(name, expression) in own {
        // As in RE2. A DFA cannot find the boundaries of Unicode words.
        let pieces = expression
            .split(r"\\")
            .map(|piece| piece.replace(r"\b", r"(?-u:\b)"));
        let expression = Vec::from_iter(pieces).join(r"\\");
        let value = compile(name, &expression)?;
        if value.is_match("") {
            return Err(PatternError::Empty(name.to_owned()));
        }
        patterns.push(Pattern {
            name: name.into(),
            expression,
            label: None,
            value,
            prefilter: None,
            validate: |candidate| candidate.whole_if(!candidate.value.is_empty()),
            may_overlap: false,
        });
    }
    Ok(patterns)
}

fn compile(name: &str, expression: &str) -> Result<meta::Regex, PatternError> {
    meta::Regex::new(expression).map_err(|error| {
        let cause = std::error::Error::source(&error).unwrap_or(&error);
        PatternError::Invalid(name.to_owned(), cause.to_string())
    })
}
