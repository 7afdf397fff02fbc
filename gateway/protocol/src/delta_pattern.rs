//! Recognizes the events of a stream that only add text, without parsing them.
//!
//! Nearly all events repeat the one before them, except for their text. After a delta has been parsed,
//! the next event is compared with its bytes. Any other difference, such as a usage or an error, leads
//! to a full parse again.

use std::ops::Range;

use crate::ApiOperation;
use crate::json_index::{after_digits, scan_string};
use crate::json_view::{self as view, Json};

/// Longest event that is kept as a pattern.
const PATTERN_MAX: usize = 1_024;
/// Patterns in a row that may go unused. Some servers count usage in each event, so none ever fits.
const UNUSED_MAX: u8 = 16;

/// The last event of a stream, if it was a plain delta.
#[derive(Debug, Default)]
pub struct DeltaPattern {
    event: Vec<u8>,
    /// Where a following event may differ, in order. Empty if there is no pattern.
    gaps: Vec<(Range<usize>, Gap)>,
    unused: u8,
}

#[derive(Clone, Copy, Debug)]
enum Gap {
    Text,
    SequenceNumber,
    Timestamp,
    /// OpenAI hides the length of a token with a random string, and Anthropic with spaces.
    Obfuscation,
    Spaces,
}

/// An event that fits the pattern.
#[derive(Debug, Default)]
pub struct Delta<'a> {
    /// The length of the event.
    pub length: usize,
    /// A valid JSON string that is not empty, with its quotes.
    pub text: &'a [u8],
    pub(crate) sequence_number: &'a [u8],
}

impl DeltaPattern {
    /// Takes an event that was parsed; `data` is a slice of it. It becomes the pattern if it has one
    /// text, and `is_whole_effect` confirms that the parser has found just this text.
    pub(crate) fn learn(
        &mut self,
        endpoint: ApiOperation,
        event: &[u8],
        data: &[u8],
        is_whole_effect: impl FnOnce(&[u8]) -> bool,
    ) {
        self.forget();
        if self.can_learn(event)
            && view::is_object(data)
            && let Some(text) = delta_text(endpoint, Json(data))
            && is_whole_effect(text)
        {
            self.learn_text(event, data, text);
        }
    }

    fn can_learn(&self, event: &[u8]) -> bool {
        event.len() <= PATTERN_MAX && self.unused < UNUSED_MAX
    }

    /// Makes an event the pattern. `data` is its JSON object, and `text` the string in it that varies.
    /// Both are slices of `event`.
    pub fn learn_text(&mut self, event: &[u8], data: &[u8], text: &[u8]) {
        self.forget();
        if !self.can_learn(event) {
            return;
        }
        let inside = data.trim_ascii_end().strip_suffix(b"}").unwrap_or(data);
        let spaces = &inside[inside.trim_ascii_end().len()..];
        let others = view::fields(data).filter_map(|(name, value)| match name {
            b"sequence_number" => Some((value, Gap::SequenceNumber)),
            b"created" => Some((value, Gap::Timestamp)),
            b"obfuscation" => Some((value, Gap::Obfuscation)),
            _ => None,
        });
        self.gaps.extend(
            others
                .chain([(text, Gap::Text), (spaces, Gap::Spaces)])
                .map(|(part, gap)| {
                    let start = part.as_ptr().addr() - event.as_ptr().addr();
                    (start..start + part.len(), gap)
                }),
        );
        self.gaps.sort_unstable_by_key(|(range, _)| range.start);
        event.clone_into(&mut self.event);
        self.unused += 1;
    }

    /// Notes that another kind of event has passed.
    pub fn forget(&mut self) {
        self.gaps.clear();
    }

    /// Reads the event at the start of `stream`, if it fits.
    pub fn read<'a>(&mut self, stream: &'a [u8]) -> Option<Delta<'a>> {
        let (mut delta, mut rest, mut compared) = (Delta::default(), stream, 0);
        for (range, gap) in &self.gaps {
            let found = after_prefix(rest, self.event.get(compared..range.start)?)?;
            rest = match gap {
                Gap::Text | Gap::Obfuscation => {
                    &found[scan_string(found.strip_prefix(b"\"")?)?.length + 2..]
                }
                Gap::SequenceNumber | Gap::Timestamp => after_digits(found)?,
                Gap::Spaces => &found[found.iter().position(|it| *it != b' ')?..],
            };
            let value = &found[..found.len() - rest.len()];
            match gap {
                Gap::Text => delta.text = value,
                Gap::SequenceNumber => delta.sequence_number = value,
                _ => {}
            }
            compared = range.end;
        }
        if view::text_len(delta.text) == 0 {
            return None;
        }
        delta.length = stream.len() - after_prefix(rest, &self.event[compared..])?.len();
        self.unused = 0;
        Some(delta)
    }
}

/// Like `strip_prefix`. Most parts of a pattern have only a few bytes, such as `}\n\n`, and calling
/// `memcmp` for them would cost more than comparing them here.
#[inline(always)]
fn after_prefix<'a>(bytes: &'a [u8], prefix: &[u8]) -> Option<&'a [u8]> {
    let (start, rest) = bytes.split_at_checked(prefix.len())?;
    let is_equal = if prefix.len() <= size_of::<u64>() {
        memchr::arch::all::is_equal(start, prefix)
    } else {
        start == prefix
    };
    is_equal.then_some(rest)
}

/// The only text of an event that has no usage.
fn delta_text(endpoint: ApiOperation, data: Json<'_>) -> Option<&[u8]> {
    let [delta, choices, usage, groq] = data.pick(["delta", "choices", "usage", "x_groq"]);
    let delta = match endpoint {
        _ if usage.is_set() || groq.is_set() => return None,
        ApiOperation::Messages | ApiOperation::Responses => delta,
        ApiOperation::ChatCompletions => {
            let [delta, usage] = only(choices.items())?.pick(["delta", "usage"]);
            Some(delta).filter(|_| !usage.is_set())?
        }
        _ => return None,
    };
    // The arguments of a call are at `tool_calls[0].function.arguments`.
    let mut path = std::iter::successors(Some(delta.0), |value| {
        let fields = view::fields(value).filter(|(name, value)| {
            !matches!(*name, b"type" | b"role" | b"index")
                && !matches!(*value, b"null" | b"\"\"" | b"[]")
        });
        only(fields.map(|(_, value)| value).chain(view::items(value)))
    })
    .take(5);
    path.find(|value| view::text_len(value) > 0)
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

#[cfg(test)]
mod tests;
