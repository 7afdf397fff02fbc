//! Finds the texts of a body or of a stream, and writes it back with their changes.
//!
//! All other bytes stay as they are. A stream keeps its events: they wait until their part of a text is
//! checked, and a masked value is removed from each event that has a part of it.

mod fields;
#[cfg(test)]
mod tests;
mod text;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::ops::Range;

use bytes::Bytes;
use fields::{Place, Visitor, Vocabulary};
use gateway_protocol::event_stream::BYTE_ORDER_MARK;
use gateway_protocol::json_index::{JsonIndex, RawJson};
use gateway_protocol::meter::{Events, WholeEvents};
use gateway_protocol::request::Separator;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
pub use text::Text;

use crate::detector::Cursor;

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
            unchecked: BTreeSet::new(),
        }
    }

    /// Adds any bytes of a stream, or all of another body.
    pub fn push(&mut self, bytes: Bytes, is_last: bool) -> Result<(), TooLarge> {
        self.size += bytes.len();
        match self.format.clone() {
            Format::Document => self.add_segment(bytes, |reader| reader.document(reader.bytes)),
            Format::Form(form) => self.add_segment(bytes, |reader| reader.form(&form)),
            Format::Events if self.size > STREAM_MAX => return Err(TooLarge),
            Format::Events => {
                let mut batches = self.splitter.push(bytes).map_err(|_| TooLarge)?;
                batches.extend(is_last.then(|| self.splitter.take_remainder()).flatten());
                for batch in batches {
                    let at_start = !std::mem::replace(&mut self.has_events, true);
                    self.add_segment(on_single_lines(batch, at_start), |reader| {
                        Events::new(reader.bytes, at_start)
                            .for_each(|event| reader.event(&event.data));
                    });
                }
            }
        }
        if self.is_full() {
            return Err(TooLarge);
        }
        self.close(|_| is_last);
        Ok(())
    }

    /// The texts that are not released yet, in the order in which they begin.
    pub fn texts(&mut self) -> impl Iterator<Item = &mut Text> {
        self.texts.values_mut()
    }

    /// Returns the next bytes whose texts are scanned, or else `all` that are left.
    pub fn release(&mut self, all: bool) -> Bytes {
        let is_scanned = |piece: &Piece| {
            self.texts
                .get(&piece.text)
                .is_some_and(|it| piece.part.end <= it.cursor.offset)
        };
        let ready = self
            .segments
            .iter()
            .take_while(|it| all || it.pieces.iter().all(is_scanned))
            .count();
        let mut out = Vec::new();
        for segment in self.segments.drain(..ready) {
            let mut copied = 0;
            for piece in segment.pieces {
                let Some(text) = self.texts.get(&piece.text) else {
                    continue;
                };
                if let Some(edited) = text.edited(&piece.part) {
                    out.push(segment.bytes.slice(copied..piece.span.start));
                    out.push(
                        if piece.is_json_value {
                            gateway_protocol::json_text(&edited)
                        } else {
                            edited
                        }
                        .into(),
                    );
                    copied = piece.span.end;
                }
                if !text.is_open && piece.part.end == text.value.len() {
                    self.texts.remove(&piece.text);
                }
            }
            out.push(segment.bytes.slice(copied..));
        }
        match &out[..] {
            [only] => only.clone(),
            several => several.concat().into(),
        }
    }

    fn add_segment(&mut self, bytes: Bytes, read: impl FnOnce(&mut Reader<'_>)) {
        let mut reader = Reader {
            body: self,
            bytes: &bytes,
            pieces: Vec::new(),
            is_delta: false,
            has_arguments: false,
        };
        read(&mut reader);
        let pieces = reader.pieces;
        self.segments.push_back(Segment { bytes, pieces });
    }

    fn is_full(&self) -> bool {
        self.texts.len() > TEXTS_FREE + self.size / 32 || self.open.len() > OPEN_MAX
    }

    fn add_text(&mut self, text: Text) -> usize {
        self.next_text += 1;
        self.texts.insert(self.next_text, text);
        self.next_text
    }

    /// Returns the text that a delta continues. A new field ends the others of its choice, as the
    /// answer ends the reasoning.
    fn continued(&mut self, place: Place<'_>, new: Text) -> usize {
        if let Some(open) = self
            .open
            .iter()
            .find(|it| it.part == place.part && it.field == place.field)
        {
            return open.text;
        }
        if matches!(place.field, "content" | "arguments") {
            let ends = |field: &str| field != "arguments" && field != place.field;
            self.close(|it| it.choice == place.choice && ends(&it.field));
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
        for open in self.open.extract_if(.., |it| has_ended(it)) {
            self.texts
                .entry(open.text)
                .and_modify(|text| text.is_open = false);
        }
    }
}

/// Finds the pieces of one segment. Its methods take slices of `bytes`.
struct Reader<'a> {
    body: &'a mut Body,
    bytes: &'a [u8],
    pieces: Vec<Piece>,
    /// The current event continues texts, instead of repeating them.
    is_delta: bool,
    has_arguments: bool,
}

impl Reader<'_> {
    fn form(&mut self, form: &Separator) {
        let bytes = self.bytes;
        let Ok(values) = form.values(bytes) else {
            return self.plain(bytes);
        };
        let read = if form.text(bytes, "purpose") == Some("batch") {
            Self::document
        } else {
            Self::plain
        };
        for value in values {
            read(self, &bytes[value]);
        }
    }

    fn document(&mut self, bytes: &[u8]) {
        let bytes = bytes.strip_prefix(BYTE_ORDER_MARK).unwrap_or(bytes);
        if self.json(bytes).is_some() {
            return;
        }
        let mut rest = bytes.trim_ascii_start();
        loop {
            let (line, next) = rest.split_at(memchr::memchr(b'\n', rest).unwrap_or(rest.len()));
            if self.json(line).is_none() {
                return self.plain(rest);
            }
            rest = next.trim_ascii_start();
        }
    }

    fn event(&mut self, data: &[u8]) {
        if data != b"[DONE]" && self.json(data).is_none() {
            self.plain(data);
        }
    }

    /// Returns `None` for anything but a JSON object.
    fn json(&mut self, bytes: &[u8]) -> Option<()> {
        bytes.trim_ascii_start().strip_prefix(b"{")?;
        let index = JsonIndex::new(bytes).ok()?;
        let root = index.root(bytes)?;
        if matches!(self.body.format, Format::Events) {
            let kind = fields::type_of(root);
            self.is_delta = matches!(kind, "" | "content_block_start") || kind.ends_with("delta");
            self.has_arguments = kind.ends_with("arguments.delta");
            if kind == "content_block_stop" || kind.ends_with(".done") {
                let choice = fields::indexed(root, Place::default()).choice;
                self.body.close(|it| it.choice == choice);
            }
        }
        fields::walk(root, Place::default(), self);
        Some(())
    }

    fn plain(&mut self, bytes: &[u8]) {
        match std::str::from_utf8(bytes) {
            Ok("") => {}
            Ok(text) if !text.starts_with("%PDF") && !text.contains('\0') => {
                let id = self.body.add_text(Text {
                    is_content: true,
                    ..Text::default()
                });
                self.add_piece(text, false, id, text.into());
            }
            _ => self.unchecked(Unchecked::Media),
        }
    }

    fn add_piece(&mut self, written: &str, is_json_value: bool, text: usize, value: Cow<'_, str>) {
        let start = written.as_ptr().addr() - self.bytes.as_ptr().addr();
        let whole = &mut self.body.texts.entry(text).or_default().value;
        let part = whole.len()..whole.len() + value.len();
        match whole.is_empty() {
            true => *whole = value.into_owned(),
            false => whole.push_str(&value),
        }
        self.pieces.push(Piece {
            span: start..start + written.len(),
            is_json_value,
            text,
            part,
        });
    }
}

impl Visitor for Reader<'_> {
    fn text(&mut self, written: RawJson<'_>, place: Place<'_>) {
        if written.get() == "\"\"" || self.body.is_full() {
            return;
        }
        let value = fields::string(written);
        let text = Text {
            is_content: place.is_content()
                || value.contains(|it: char| it == ' ' || !it.is_ascii()),
            is_signed: place.is_signed,
            is_json: place.is_streamed()
                && (self.has_arguments || matches!(place.field, "arguments" | "partial_json")),
            cursor: match place.vocabulary {
                Vocabulary::Data => Cursor::of_field(place.field),
                _ => Cursor::default(),
            },
            ..Text::default()
        };
        let id = match self.is_delta && place.is_streamed() {
            true => self.body.continued(place, text),
            false => self.body.add_text(text),
        };
        self.add_piece(written.get(), true, id, value);
    }

    fn unchecked(&mut self, kind: Unchecked) {
        self.body.unchecked.insert(kind);
    }
}

/// Writes events again if the data of one has several lines or is not UTF-8.
fn on_single_lines(batch: Bytes, at_start: bool) -> Bytes {
    let events = || Events::new(&batch, at_start);
    if std::str::from_utf8(&batch).is_ok() && events().all(|it| matches!(it.data, Cow::Borrowed(_)))
    {
        return batch;
    }
    let mut text = String::new();
    for mut event in events() {
        let event = event.as_text();
        if !event.name.is_empty() {
            text.extend(["event: ", event.name, "\n"]);
        }
        text.extend(["data: ", &event.data.replace('\n', " "), "\n\n"]);
    }
    text.into()
}
