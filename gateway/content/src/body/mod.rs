//! Finds the texts of a body or of a stream, and writes it back with their changes.
//!
//! All other bytes stay as they are. A stream keeps its events: they wait until their part of a text is
//! checked, and a masked value is removed from each event that has a part of it.
//!
//! `reader` finds the strings, `fields` says what each one is, and `text` holds its edits.

mod clean_messages;
mod fields;
#[cfg(any(test, fuzzing))]
#[doc(hidden)]
#[path = "../../../../fuzz/private/masked_json.rs"]
pub mod fuzzing;
mod json_lexer;
mod location;
mod purpose;
mod reader;
mod replacement;
mod signed;
#[cfg(test)]
mod tests;
mod text;
mod unmask;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use clean_messages::MessageKey;
pub use clean_messages::{CleanHistory, CleanMessages};
use fields::Place;
use gateway_protocol::delta_pattern::DeltaPattern;
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::meter::WholeEvents;
use gateway_protocol::request::Separator;
use purpose::PurposeReader;
pub(crate) use purpose::{Passage, Purpose, Unit};
use reader::Reader;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub(crate) use text::{Author, escaped};
pub use text::{Leaf, Text};
pub(crate) use unmask::Encoding;

/// The largest stream, in bytes.
const STREAM_MAX: usize = 128 * 1024 * 1024;
/// A body may have this many texts, and one more for each 32 bytes. This bounds its memory by its size.
const TEXTS_FREE: usize = 65_536;
/// The most texts of a stream that grow at the same time.
const OPEN_MAX: usize = 1_024;

/// Content that a guardrail cannot read.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Deserialize, Serialize, JsonSchema,
)]
#[serde(rename_all = "snake_case")]
#[schemars(inline)]
pub enum Unchecked {
    /// Images, audio, video, and files that are not text.
    Media,
    /// Token ids and log probabilities.
    Tokens,
    /// Realtime sessions.
    Realtime,
}

#[derive(Clone, Debug)]
pub enum Format {
    /// JSON or JSON Lines. Anything else is one text.
    Document,
    /// Server-sent events.
    Events,
    Form(Separator),
}

impl Format {
    /// Returns the format of a body that is either a stream of events or a document.
    pub fn new(has_events: bool) -> Self {
        if has_events {
            Self::Events
        } else {
            Self::Document
        }
    }
}

#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("it is too large or has too many values")]
pub struct TooLarge;

/// A body, or the part of a stream that has not been released.
#[derive(Debug)]
pub struct Body {
    format: Format,
    splitter: WholeEvents,
    segments: VecDeque<Segment>,
    texts: BTreeMap<usize, Text>,
    next_text: usize,
    open: Vec<OpenText>,
    size: usize,
    has_events: bool,
    /// The last event, and the text that an event like it continues.
    pattern: DeltaPattern,
    pattern_text: usize,
    index: Option<JsonIndex>,
    history: Option<CleanHistory>,
    /// The messages that `history` does not have, and the ids of their texts.
    new_messages: Vec<(MessageKey, Range<usize>)>,
    purposes: Option<Box<PurposeReader>>,
    /// What it contains besides text.
    pub unchecked: BTreeSet<Unchecked>,
}

/// A document, or some whole events.
#[derive(Debug)]
struct Segment {
    bytes: Bytes,
    pieces: Vec<Piece>,
}

/// A part of a text, and its place in a segment.
#[derive(Debug)]
struct Piece {
    span: Range<usize>,
    is_json_value: bool,
    text: usize,
    part: Range<usize>,
}

/// A text that further events may continue.
#[derive(Debug)]
struct OpenText {
    choice: u64,
    part: u64,
    field: String,
    text: usize,
}

impl Body {
    pub fn new(format: Format) -> Self {
        Self {
            format,
            splitter: WholeEvents::new(STREAM_MAX),
            segments: VecDeque::new(),
            texts: BTreeMap::new(),
            next_text: 0,
            open: Vec::new(),
            size: 0,
            has_events: false,
            pattern: DeltaPattern::default(),
            pattern_text: 0,
            index: None,
            history: None,
            new_messages: Vec::new(),
            purposes: None,
            unchecked: BTreeSet::new(),
        }
    }

    /// Provides the index of the JSON object that is pushed next, so that it is not indexed again.
    pub fn use_index(&mut self, index: JsonIndex) {
        self.index = Some(index);
    }

    /// Leaves the messages that `history` knows out of the texts, and adds those that turn out to be
    /// clean. All texts must be scanned by the detector that `history` is meant for.
    pub fn skip_clean_messages(&mut self, history: CleanHistory) {
        self.history = Some(history);
    }

    /// Adds any bytes of a stream, or all of another body.
    pub fn push(&mut self, bytes: Bytes, is_last: bool) -> Result<(), TooLarge> {
        self.size += bytes.len();
        match self.format.clone() {
            Format::Document => {
                let index = self.index.take();
                self.add_segment(bytes, |reader| reader.whole_document(index.as_ref()));
            }
            Format::Form(form) => self.add_segment(bytes, |reader| reader.form(&form)),
            Format::Events if self.size > STREAM_MAX => return Err(TooLarge),
            Format::Events => {
                let mut batches = self.splitter.push(bytes).map_err(|_| TooLarge)?;
                batches.extend(is_last.then(|| self.splitter.take_remainder()).flatten());
                for batch in batches {
                    let at_start = !std::mem::replace(&mut self.has_events, true);
                    let read = self.add_events(&batch, at_start);
                    if read < batch.len() {
                        let rest = reader::on_single_lines(&batch[read..], at_start && read == 0);
                        self.add_events(&rest, false);
                    }
                }
            }
        }
        if self.is_full() {
            return Err(TooLarge);
        }
        self.close(|_| is_last);
        Ok(())
    }

    /// Returns its format and the bytes that are not released yet, without their changes.
    pub fn unreleased(&self) -> (Format, Bytes) {
        let segments = Vec::from_iter(self.segments.iter().map(|segment| segment.bytes.clone()));
        let bytes = match &segments[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        };
        (self.format.clone(), bytes)
    }

    /// The texts that are not released yet, in the order in which they begin.
    pub fn texts(&mut self) -> impl Iterator<Item = &mut Text> {
        self.texts.values_mut()
    }

    /// Names the rule and the place of the first finding, and never its value.
    pub fn describe_first_finding(&self) -> Option<String> {
        let (id, rule) = self
            .texts
            .iter()
            .find_map(|(id, text)| Some((*id, text.first_rule.as_ref()?)))?;
        Some(match self.location_of(id) {
            Some(location) => format!("it contains: {rule}, in {location}"),
            None => format!("it contains: {rule}"),
        })
    }

    /// Names the place of the text with this id in a document, such as `messages[3]`. It indexes the
    /// document again, and must be called before the text is released.
    pub fn location_of(&self, text: usize) -> Option<String> {
        let segment = self
            .segments
            .front()
            .filter(|_| matches!(self.format, Format::Document))?;
        let piece = segment
            .pieces
            .iter()
            .find(|piece| piece.text == text && piece.is_json_value)?;
        location::describe(&segment.bytes, piece.span.start)
    }

    /// Returns the next bytes whose texts are scanned, or else `all` that are left.
    pub fn release(&mut self, all: bool) -> Bytes {
        self.remember_clean_messages();
        for open in &self.open {
            self.texts
                .entry(open.text)
                .and_modify(|text| text.settle(all));
        }
        let is_scanned = |piece: &Piece| {
            self.texts
                .get(&piece.text)
                .is_some_and(|text| piece.part.end <= text.settled_len())
        };
        let ready = self
            .segments
            .iter()
            .take_while(|segment| all || segment.pieces.iter().rev().all(is_scanned))
            .count();
        let mut out = Vec::new();
        for segment in self.segments.drain(..ready) {
            let mut copied = 0;
            // In a stream, hundreds of pieces in a row belong to one text, which rarely has an edit.
            for pieces in segment
                .pieces
                .chunk_by(|piece, next| piece.text == next.text)
            {
                let last = &pieces[pieces.len() - 1];
                let Some(text) = self.texts.get_mut(&last.text) else {
                    continue;
                };
                if !text.is_open {
                    text.repair_replacement();
                    text.settle(all);
                }
                for piece in pieces.iter().take_while(|_| !text.edits.is_empty()) {
                    let Some(written) = text.written(&piece.part, piece.is_json_value) else {
                        continue;
                    };
                    out.push(segment.bytes.slice(copied..piece.span.start));
                    out.push(written.into());
                    copied = piece.span.end;
                }
                if !text.is_open && last.part.end == text.value.len() {
                    self.texts.remove(&last.text);
                }
            }
            out.push(segment.bytes.slice(copied..));
        }
        match &out[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        }
    }

    fn remember_clean_messages(&mut self) {
        let Some(history) = &self.history else { return };
        for (key, ids) in self.new_messages.drain(..) {
            if self.texts.range(ids).all(|(_, text)| text.is_clean()) {
                history.messages.insert(key);
            }
        }
    }

    /// Returns how many bytes of the batch it has taken.
    fn add_events(&mut self, batch: &Bytes, at_start: bool) -> usize {
        let mut reader = Reader::new(self, batch);
        let read = reader.events(at_start);
        let pieces = reader.pieces;
        self.segments.push_back(Segment {
            bytes: batch.slice(..read),
            pieces,
        });
        read
    }

    fn add_segment(&mut self, bytes: Bytes, read: impl FnOnce(&mut Reader<'_>)) {
        let mut reader = Reader::new(self, &bytes);
        read(&mut reader);
        let pieces = reader.pieces;
        self.segments.push_back(Segment { bytes, pieces });
    }

    fn is_full(&self) -> bool {
        self.texts.len() > TEXTS_FREE + self.size / 32 || self.open.len() > OPEN_MAX
    }

    fn add_text(&mut self, text: Text) -> usize {
        let id = self.next_text;
        self.next_text += 1;
        self.texts.insert(id, Text { id, ..text });
        id
    }

    /// Returns the text that a delta continues. A new field ends the others of its choice, as the
    /// answer ends the reasoning.
    fn continued(&mut self, place: Place<'_>, new: Text) -> usize {
        if let Some(open) = self
            .open
            .iter()
            .find(|open| open.part == place.part && open.field == place.field)
        {
            return open.text;
        }
        if matches!(place.field, "content" | "arguments") {
            let ends = |field: &str| field != "arguments" && field != place.field;
            self.close(|open| open.choice == place.choice && ends(&open.field));
        }
        let text = self.add_text(Text {
            is_open: true,
            ..new
        });
        self.open.push(OpenText {
            choice: place.choice,
            part: place.part,
            field: place.field.to_owned(),
            text,
        });
        text
    }

    fn close(&mut self, has_ended: impl Fn(&OpenText) -> bool) {
        for open in self.open.extract_if(.., |open| has_ended(open)) {
            self.pattern.forget();
            self.texts
                .entry(open.text)
                .and_modify(|text| text.is_open = false);
        }
    }
}
