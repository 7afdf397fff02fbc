//! Finds sensitive values in a text, which may still be arriving.
//!
//! The result does not depend on how the text is split: a scan stops where a value could begin that is
//! not complete yet. For prose, that is the last word.

mod escapes;
mod kinds;
mod prefilter;
#[cfg(test)]
mod tests;

use std::ops::Range;
use std::sync::{Arc, LazyLock};

use escapes::Unescaped;
pub use kinds::Kind;
use kinds::{Candidate, Validate};
use prefilter::Prefilter;
use regex::Regex;
use regex_automata::hybrid::dfa::{Cache, DFA};
use regex_automata::util::pool::Pool;
use regex_automata::{Anchored, Input, MatchKind};
use ring::hmac;

/// The bytes before a value that decide whether it is one.
const CONTEXT: usize = 2;
/// The longest label of a secret, with its `=`.
const LONGEST_LABEL: usize = "subscription_key=".len();
/// Bounds the search for an incomplete value. If it runs out, more text waits.
const STEPS_PER_BYTE: usize = 64;

#[derive(Debug)]
pub struct Detector {
    patterns: Vec<Pattern>,
    /// Has all patterns, and recognizes the beginning of a match.
    prefixes: DFA,
    caches: Pool<Option<Cache>>,
}

#[derive(Clone, Debug)]
struct Pattern {
    name: Arc<str>,
    regex: Regex,
    prefilter: Option<Prefilter>,
    /// The group that is the value.
    group: usize,
    validate: Validate,
    /// A value may begin within a candidate that is none.
    may_overlap: bool,
}

/// An operator's pattern cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum PatternError {
    #[error("pattern '{0}' is invalid: {1}")]
    Invalid(String, regex::Error),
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
    context: String,
    /// The length at which the next scan is due. A long wait would otherwise take quadratic time.
    due_at: usize,
}

impl Cursor {
    /// The start of the value of a field. A name such as `password` makes it a secret.
    pub(crate) fn of_field(name: &str) -> Self {
        static LABEL: LazyLock<Regex> = LazyLock::new(|| {
            Regex::new(&format!("(?-u)(?:{})$", crate::secret_detector::LABEL))
                .expect("a constant that the tests compile")
        });
        let context = LABEL
            .find(name)
            .map(|it| format!("{}: ", it.as_str()))
            .unwrap_or_default();
        Self {
            context,
            ..Self::default()
        }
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
        let built_in = kinds::PATTERNS
            .iter()
            .filter(|(kind, _)| kinds.contains(kind));
        let mut patterns = Vec::from_iter(built_in.map(|(_, pattern)| pattern.clone()));
        for &(name, expression) in own {
            // As in RE2. A DFA cannot find the boundaries of Unicode words.
            let pieces = expression
                .split(r"\\")
                .map(|it| it.replace(r"\b", r"(?-u:\b)"));
            let regex = Regex::new(&Vec::from_iter(pieces).join(r"\\"));
            let regex = regex.map_err(|error| PatternError::Invalid(name.to_owned(), error))?;
            if regex.is_match("") {
                return Err(PatternError::Empty(name.to_owned()));
            }
            patterns.push(Pattern {
                name: name.into(),
                regex,
                prefilter: None,
                group: 0,
                validate: kinds::any,
                may_overlap: false,
            });
        }
        let prefixes = DFA::builder()
            .configure(
                DFA::config()
                    .match_kind(MatchKind::All)
                    .skip_cache_capacity_check(true),
            )
            .build_many(&Vec::from_iter(patterns.iter().map(|it| it.regex.as_str())))
            .map_err(|error| PatternError::TooComplex(error.into()))?;
        Ok(Self {
            patterns,
            prefixes,
            caches: Pool::new(|| None),
        })
    }

    /// Advances the cursor as far as the result is certain, and returns the values on the way.
    pub fn scan(&self, whole: &str, cursor: &mut Cursor, is_complete: bool) -> Vec<Finding> {
        if cursor.offset == whole.len() || !is_complete && whole.len() < cursor.due_at {
            return Vec::new();
        }
        let unescaped = Unescaped::new(&cursor.context, &whole[cursor.offset..], is_complete);
        let text = &*unescaped.text;
        let start = if cursor.offset == 0 {
            0
        } else {
            cursor.context.len()
        };
        let mut end = if is_complete {
            text.len()
        } else {
            self.first_incomplete(text, start)
        };
        let mut matches = Vec::new();
        for pattern in &self.patterns {
            pattern.find(text, start, &mut matches);
        }
        matches.sort_by_key(|it| it.whole.start);
        for it in matches.iter().rev() {
            if it.whole.contains(&end) {
                end = it.whole.start;
            }
        }
        matches.retain(|it| {
            it.whole.end <= end && it.value.end > cursor.context.len() && !it.value.is_empty()
        });
        matches.sort_by_key(|it| it.value.start);
        matches.dedup_by(|next, first| {
            let overlaps = next.value.start < first.value.end;
            if overlaps {
                first.value.end = first.value.end.max(next.value.end);
            }
            overlaps
        });
        let original = |offset| cursor.offset + unescaped.original(offset);
        let findings = Vec::from_iter(matches.into_iter().map(|it| Finding {
            kind: it.kind.clone(),
            range: original(it.value.start)..original(it.value.end),
            value: text[it.value].to_owned(),
        }));
        cursor.offset = original(end);
        cursor.due_at = whole.len() + (whole.len() - cursor.offset) / 16;
        text[text.floor_char_boundary(end.saturating_sub(CONTEXT))..end]
            .clone_into(&mut cursor.context);
        findings
    }

    /// Returns the first offset at which more text could change what matches.
    fn first_incomplete(&self, text: &str, from: usize) -> usize {
        let mut cache = self.caches.get();
        let cache = cache.get_or_insert_with(|| self.prefixes.create_cache());
        let mut steps = text.len() * STEPS_PER_BYTE;
        let mut decide = |start: usize| {
            let input = Input::new(text).range(start..).anchored(Anchored::Yes);
            let mut state = self.prefixes.start_state_forward(cache, &input).ok()?;
            let mut bytes = text[start..].bytes();
            while !state.is_dead() {
                steps = steps.checked_sub(1)?;
                state = self.prefixes.next_state(cache, state, bytes.next()?).ok()?;
            }
            Some(())
        };
        let mut starts = text[from..].char_indices().map(|(at, _)| from + at);
        starts
            .find(|start| decide(*start).is_none())
            .unwrap_or(text.len())
    }
}

struct Match<'a> {
    kind: &'a Arc<str>,
    /// With its label.
    whole: Range<usize>,
    /// Empty if the candidate is not valid.
    value: Range<usize>,
}

impl Pattern {
    fn find<'a>(&'a self, text: &str, mut from: usize, matches: &mut Vec<Match<'a>>) {
        let Some(prefilter) = &self.prefilter else {
            self.find_within(text, from..text.len(), 0, matches);
            return;
        };
        let mut searched = from;
        while let Some(starts) = (prefilter.starts)(text.as_bytes(), searched) {
            searched = starts.end;
            from = self.find_within(
                text,
                from.max(starts.start)..starts.end,
                prefilter.trail,
                matches,
            );
        }
    }

    /// Adds the matches that begin in `starts`, and returns where the next one may begin.
    fn find_within<'a>(
        &'a self,
        text: &str,
        starts: Range<usize>,
        trail: usize,
        matches: &mut Vec<Match<'a>>,
    ) -> usize {
        let window = &text[..text.ceil_char_boundary(starts.end + trail)];
        let mut from = starts.start;
        while from < starts.end
            && let Some(whole) = self.regex.find_at(window, from)
            && whole.start() < starts.end
        {
            let group = (self.group > 0).then(|| {
                self.regex
                    .captures_at(window, whole.start())?
                    .get(self.group)
            });
            let value = group.flatten().unwrap_or(whole);
            let (before, after) = (
                &text.as_bytes()[..value.start()],
                &text.as_bytes()[value.end()..],
            );
            let length = (self.validate)(Candidate {
                before,
                value: value.as_str(),
                after,
            });
            let value = value.start()..value.start() + length.unwrap_or(0);
            from = if self.may_overlap {
                value.end
            } else if self.group > 0 {
                // A value may end with the label of the next one. Searching all of it again
                // would take quadratic time.
                whole.end().saturating_sub(LONGEST_LABEL)
            } else {
                whole.end()
            }
            .max(whole.start() + 1);
            matches.push(Match {
                kind: &self.name,
                whole: whole.range(),
                value,
            });
        }
        from
    }
}
