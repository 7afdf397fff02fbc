//! Puts masked values back into a response, which may still be arriving.
//!
//! A reader can make sense of a placeholder, but a tool would write it into a file. So a placeholder
//! that cannot be restored stays in prose, and is an error in a tool call. Secrets return only to
//! trusted tools and to those that had them before, because an injected instruction could have the
//! model put one into a link.
//!
//! A streamed event is held back while its text could end inside a placeholder. Prose is held from an
//! opening bracket. Tool arguments are held until each word ends, because a model may drop the brackets.
//!
//! Example: event 1 has `Write to [EMAIL_5f0c`, and is held. Event 2 has `21aa90b7d3e4] today`, which
//! completes the 16 digits of the tag. Both are then released, with the address in place of the
//! placeholder.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use bytes::Bytes;

use super::citations::OffsetMap;
use super::placeholder;
use super::table::ValueTable;
use super::value::MaskedValue;
use crate::body::{Body, Encoding, Format, Passage, Purpose, Text, TooLarge};

/// The maximum total size of the values restored into one response. A short placeholder may stand for a
/// long value.
const RESTORED_MAX: usize = 64 * 1024 * 1024;

/// A guardrail that has masked the request.
pub trait ValueSource {
    fn table(&self) -> &ValueTable;
    /// Returns true if the guardrail allows masked secrets to be restored in calls of this tool.
    fn trusts(&self, tool: &str) -> bool;
}

/// What has happened to a placeholder.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    Restored,
    SecretRestored,
    Kept,
    Blocked,
}

#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    #[error("a call of the tool '{0}' has a masked secret, and the tool is not in `trusted_tools`")]
    UntrustedTool(String),
    #[error(
        "a call of the tool '{0}' has a placeholder that cannot be restored: the model has altered it, or its value is not in this request, as after a summary; have the agent read the value again"
    )]
    UnknownPlaceholder(String),
    #[error(
        "a call of the tool '{0}' has the placeholder of a masked value; an operator can set `restore: true`, so that the tool gets the value"
    )]
    NotRestored(String),
    #[error(transparent)]
    TooLarge(#[from] TooLarge),
}

#[derive(Debug)]
pub struct Restorer<S> {
    body: Body,
    editor: Editor<S>,
}

/// Replaces the placeholders in the texts of a response by the values that were masked in the request.
#[derive(Debug)]
struct Editor<S> {
    sources: Vec<S>,
    has_numbers: bool,
    offsets: HashMap<Passage, OffsetMap>,
    restored_bytes: usize,
    /// Each outcome that has occurred, with the index of its guardrail in `sources`.
    outcomes: BTreeSet<(usize, Outcome)>,
}

impl<S: ValueSource> Restorer<S> {
    pub fn new(format: Format, sources: Vec<S>) -> Self {
        Self {
            body: Body::with_purposes(format),
            editor: Editor {
                has_numbers: sources.iter().any(|source| source.table().has_numbers()),
                sources,
                offsets: HashMap::new(),
                restored_bytes: 0,
                outcomes: BTreeSet::new(),
            },
        }
    }

    /// Takes the next bytes, and returns those that are ready.
    pub fn push(&mut self, bytes: Bytes, is_last: bool) -> Result<Bytes, RestoreError> {
        self.body.push(bytes, is_last)?;
        for text in self.body.texts() {
            let end = self.editor.certain_end(text);
            for (range, purpose) in text.advance_to(end) {
                self.editor.restore_part(text, range, &purpose)?;
            }
        }
        Ok(self.body.release(is_last))
    }

    pub fn outcomes(&self) -> impl Iterator<Item = (&S, Outcome)> {
        let Editor {
            sources, outcomes, ..
        } = &self.editor;
        outcomes
            .iter()
            .filter_map(|(index, outcome)| Some((sources.get(*index)?, *outcome)))
    }
}

impl<S: ValueSource> Editor<S> {
    /// Returns the offset up to which the text can be restored now, whatever the stream appends later.
    fn certain_end(&self, text: &Text) -> usize {
        let Some(purpose) = text.open_purpose() else {
            return text.value.len();
        };
        let is_in_name = |byte: u8| byte.is_ascii_alphanumeric() || b"_-".contains(&byte);
        // Look back only as far as a placeholder is long, to avoid quadratic time. A longer word is held
        // back whole.
        let mut tail = text
            .value
            .bytes()
            .enumerate()
            .rev()
            .take(placeholder::LENGTH_MAX);
        if self.has_numbers || matches!(purpose, Purpose::ToolCall(_)) {
            tail.find(|(_, byte)| !is_in_name(*byte) && !br#"[]"\.+"#.contains(byte))
                .map_or(0, |(offset, _)| offset + 1)
        } else {
            match tail.find(|(_, byte)| !is_in_name(*byte)) {
                Some((offset, b'[')) => offset,
                _ => text.value.len(),
            }
        }
    }

    fn restore_part(
        &mut self,
        text: &mut Text,
        part: Range<usize>,
        purpose: &Purpose,
    ) -> Result<(), RestoreError> {
        let tool = match purpose {
            Purpose::Reasoning => return Ok(()),
            Purpose::Offset(passage, unit) => {
                if let (Some(offsets), Ok(offset)) = (self.offsets.get(passage), text.value.parse())
                {
                    text.replace_by_number(&offsets.restored(offset, *unit).to_string());
                }
                return Ok(());
            }
            Purpose::ToolCall(tool) => Some(&**tool),
            Purpose::Prose | Purpose::Cited(_) => None,
        };
        if tool.is_some() {
            // Also search the text already sent, where a placeholder whose value was not kept may begin.
            // Failing now still keeps the client from completing the tool call.
            let start = text
                .value
                .floor_char_boundary(part.start.saturating_sub(placeholder::LENGTH_MAX));
            let mut tables = self.sources.iter().map(S::table);
            if let Some(source) =
                tables.position(|it| it.finds_irreversible(&text.value[start..part.end]))
            {
                return self.keep(source, tool, RestoreError::NotRestored);
            }
        }
        let mut copied = part.start;
        for tag in Vec::from_iter(placeholder::tags(&text.value, part.clone())) {
            // Ignore a tag at the very end of truncated arguments. No tool runs with them, and an error
            // here would hide why they are truncated.
            let is_cut_off = text.encoding == Encoding::Arguments && tag.end == text.value.len();
            if tag.start < copied || is_cut_off {
                continue;
            }
            let exact = placeholder::overlapping(&text.value, tag.clone())
                .find(|range| copied <= range.start && range.end <= part.end);
            let known = exact.clone().and_then(|range| {
                self.sources.iter().enumerate().find_map(|(index, source)| {
                    Some((
                        index,
                        source.table().value(&text.value[range.clone()])?,
                        range.clone(),
                    ))
                })
            });
            let Some((source, value, range)) = known else {
                self.check_unknown(&text.value, tag, exact.is_some(), tool)?;
                continue;
            };
            let (values, placeholder) = (&self.sources[source], &text.value[range.clone()]);
            let outcome = match tool {
                _ if !placeholder::is_secret(placeholder) => Outcome::Restored,
                Some(tool)
                    if values.trusts(tool) || values.table().is_known_to(tool, placeholder) =>
                {
                    Outcome::SecretRestored
                }
                _ => {
                    self.keep(source, tool, RestoreError::UntrustedTool)?;
                    continue;
                }
            };
            self.outcomes.insert((source, outcome));
            let (range, spelling) = write_value(text, copied..part.end, range, value);
            self.restored_bytes += spelling.len();
            if self.restored_bytes > RESTORED_MAX {
                return Err(TooLarge.into());
            }
            let unchanged = &text.value[copied..range.start];
            copied = range.end;
            self.measure(purpose, unchanged, unchanged);
            self.measure(purpose, &text.value[range], &spelling);
        }
        let unchanged = &text.value[copied..part.end];
        self.measure(purpose, unchanged, unchanged);
        Ok(())
    }

    /// Handles a tag (the hexadecimal end of a placeholder) that has no stored value. `is_exact` is true if
    /// the tag is in a well-formed placeholder.
    fn check_unknown(
        &mut self,
        text: &str,
        tag: Range<usize>,
        is_exact: bool,
        tool: Option<&str>,
    ) -> Result<(), RestoreError> {
        let mut tables = self.sources.iter().map(S::table);
        let source = tables.position(|table| {
            !table.has_irreversible() && (is_exact || table.is_altered(text, tag.clone()))
        });
        source.map_or(Ok(()), |source| {
            self.keep(source, tool, RestoreError::UnknownPlaceholder)
        })
    }

    /// Handles a placeholder that is not restored: it stays in prose, and is an error in a tool call.
    fn keep(
        &mut self,
        source: usize,
        tool: Option<&str>,
        error: fn(String) -> RestoreError,
    ) -> Result<(), RestoreError> {
        let (outcome, result) = match tool {
            Some(tool) => (Outcome::Blocked, Err(error(tool.to_owned()))),
            None => (Outcome::Kept, Ok(())),
        };
        self.outcomes.insert((source, outcome));
        result
    }

    fn measure(&mut self, purpose: &Purpose, masked: &str, restored: &str) {
        if let Purpose::Cited(passage) = purpose {
            self.offsets
                .entry(*passage)
                .or_default()
                .push(masked, restored);
        }
    }
}

/// Replaces a placeholder with its value, without editing outside `part`. Returns the replaced range and
/// the new text.
fn write_value(
    text: &mut Text,
    part: Range<usize>,
    placeholder: Range<usize>,
    value: &MaskedValue,
) -> (Range<usize>, String) {
    if value.is_number
        && let Some((range, number)) = whole_number(&text.value, placeholder.clone(), value)
    {
        if text.encoding == Encoding::Datum && range.len() == text.value.len() {
            text.replace_by_number(&number);
            return (range, number);
        }
        if let Some(range) = with_quotes(&text.value, range)
            && part.start <= range.start
            && range.end <= part.end
        {
            text.replace_range(range.clone(), &number);
            return (range, number);
        }
    }
    let depth = text.depth_at(placeholder.start);
    let spelling = value.spelling(&text.value[..placeholder.start], depth, text.encoding);
    text.replace_range(placeholder.clone(), &spelling);
    (placeholder, spelling)
}

/// Returns the range and text of the restored number, with any sign or fraction beside the placeholder.
/// `None` if the result is not a JSON number.
fn whole_number(
    text: &str,
    placeholder: Range<usize>,
    value: &MaskedValue,
) -> Option<(Range<usize>, String)> {
    let is_in_number = |character| matches!(character, '0'..='9' | '-' | '+' | '.' | 'e' | 'E');
    let start = text[..placeholder.start]
        .trim_end_matches(is_in_number)
        .len();
    let end = text.len()
        - text[placeholder.end..]
            .trim_start_matches(is_in_number)
            .len();
    let number = [
        &text[start..placeholder.start],
        &value.plain,
        &text[placeholder.end..end],
    ]
    .concat();
    serde_json::from_str::<serde::de::IgnoredAny>(&number).ok()?;
    Some((start..end, number))
}

/// Extends a range that is a whole JSON string to include its quotes. `None` for anything else, or a field
/// name.
fn with_quotes(text: &str, range: Range<usize>) -> Option<Range<usize>> {
    let after = text[range.end..]
        .trim_start_matches('\\')
        .strip_prefix('"')?;
    let end = text.len() - after.len();
    let before = text[..range.start].strip_suffix(&text[range.end..end])?;
    (!before.ends_with('\\') && !after.trim_start().starts_with(':')).then_some(before.len()..end)
}
