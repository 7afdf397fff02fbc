//! Finds the texts of one segment of a body, and where they are written.
//!
//! Two kinds of repetition are not parsed. Most events of a stream equal the one before them except
//! for their text, so they are compared with a [`DeltaPattern`]. Most messages of a request were
//! clean in the turn before, so they are looked up by their fingerprint.
//!
//! [`DeltaPattern`]: gateway_protocol::delta_pattern::DeltaPattern

use std::borrow::Cow;

use bytes::Bytes;
use gateway_protocol::event_stream::BYTE_ORDER_MARK;
use gateway_protocol::json_index::{JsonIndex, RawJson};
use gateway_protocol::meter::Events;
use gateway_protocol::request::Separator;
use gateway_protocol::text_file;

use super::clean_messages::{MESSAGE_MIN, MessageKey};
use super::fields::{self, Place, Run, Visitor, Vocabulary};
use super::{Body, Encoding, Format, Piece, Text, Unchecked};
use crate::detector::Cursor;
use crate::fingerprint::Fingerprint;

/// Its methods take slices of `bytes`.
pub(super) struct Reader<'a> {
    body: &'a mut Body,
    bytes: &'a [u8],
    pub(super) pieces: Vec<Piece>,
    /// The current event continues texts, instead of repeating them.
    is_delta: bool,
    is_arguments_event: bool,
    /// The current message must be read in each turn: it has content that is no text, or a text that its
    /// neighbours may continue.
    must_be_read: bool,
    /// The last text, if the next one may continue it.
    run: Option<(Run, usize)>,
}

impl<'a> Reader<'a> {
    pub(super) fn new(body: &'a mut Body, bytes: &'a [u8]) -> Self {
        Self {
            body,
            bytes,
            pieces: Vec::new(),
            is_delta: false,
            is_arguments_event: false,
            must_be_read: false,
            run: None,
        }
    }

    pub(super) fn whole_document(&mut self, index: Option<&JsonIndex>) {
        match index.and_then(|index| index.root(self.bytes)) {
            Some(root) => fields::walk(root, Place::default(), self),
            None => self.document(self.bytes),
        }
    }

    pub(super) fn form(&mut self, form: &Separator) {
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

    /// Returns how many bytes it has read. It stops at data that needs [`on_single_lines`].
    pub(super) fn events(&mut self, at_start: bool) -> usize {
        let Ok(batch) = std::str::from_utf8(self.bytes) else {
            return 0;
        };
        let mut events = Events::new(self.bytes, at_start);
        loop {
            while let Some(delta) = self.body.pattern.read(events.rest()) {
                let start = self.offset_of(delta.text);
                let written = &batch[start..start + delta.text.len()];
                self.add_piece(
                    written,
                    true,
                    self.body.pattern_text,
                    fields::decoded(written),
                );
                events.skip_bytes(delta.length);
            }
            let read = self.offset_of(events.rest());
            let Some(event) = events.next() else {
                return batch.len();
            };
            let Cow::Borrowed(data) = event.data else {
                return read;
            };
            self.event(data, event.terminated_bytes(self.bytes));
        }
    }

    /// Parses an event. It becomes the pattern if its only effect is to continue one text.
    fn event(&mut self, data: &[u8], whole_event: Option<&[u8]>) {
        let first_piece = self.pieces.len();
        self.body.pattern.forget();
        if data != b"[DONE]" && self.json(data).is_none() {
            self.plain(data);
        }
        if let ([piece], Some(event)) = (&self.pieces[first_piece..], whole_event)
            && self.body.open.iter().any(|open| open.text == piece.text)
        {
            let written = &self.bytes[piece.span.clone()];
            self.body.pattern.learn_text(event, data, written);
            self.body.pattern_text = piece.text;
        }
    }

    /// Returns `None` for anything but a JSON object.
    fn json(&mut self, bytes: &[u8]) -> Option<()> {
        bytes.trim_ascii_start().strip_prefix(b"{")?;
        let index = JsonIndex::new(bytes).ok()?;
        let root = index.root(bytes)?;
        let mut place = Place::default();
        if matches!(self.body.format, Format::Events) {
            place = Place::of_event();
            let kind = fields::type_of(root);
            self.is_delta = matches!(kind, "" | "content_block_start") || kind.ends_with("delta");
            self.is_arguments_event = kind.ends_with("arguments.delta");
            if kind == "content_block_stop" || kind.ends_with(".done") {
                let choice = fields::indexed(root, Place::default()).choice;
                self.body.close(|open| open.choice == choice);
            }
        }
        let first_piece = self.pieces.len();
        fields::walk(root, place, self);
        self.body
            .read_purposes(root, self.bytes, &mut self.pieces, first_piece);
        Some(())
    }

    /// Reads a message unless it is known to be clean.
    fn message(&mut self, message: RawJson<'_>, place: Place<'_>, context: Fingerprint) {
        let json = message.get().as_bytes();
        self.run.take_if(|(run, _)| *run == Run::Reasoning);
        let Some(history) = self
            .body
            .history
            .as_ref()
            .filter(|_| json.len() >= MESSAGE_MIN)
        else {
            return fields::walk(message, place, self);
        };
        let key = MessageKey {
            context,
            json: Fingerprint::of(json),
        };
        let is_known = history.messages.contains(key);
        if is_known && !history.keeps_texts {
            self.run = None;
            return;
        }
        let first_text = self.body.next_text;
        self.must_be_read = false;
        fields::walk(message, place, self);
        if is_known {
            for (_, text) in self.body.texts.range_mut(first_text..) {
                text.cursor.offset = text.value.len();
            }
        } else if !self.must_be_read && !self.body.is_full() {
            self.body
                .new_messages
                .push((key, first_text..self.body.next_text));
        }
    }

    fn offset_of(&self, part: &[u8]) -> usize {
        part.as_ptr().addr() - self.bytes.as_ptr().addr()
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
        let start = self.offset_of(written.as_bytes());
        let whole = &mut self.body.texts.entry(text).or_default().value;
        let part = whole.len()..whole.len() + value.len();
        if whole.is_empty() {
            *whole = value.into_owned();
        } else {
            whole.push_str(&value);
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
    fn top_level(&mut self, value: RawJson<'_>, place: Place<'_>) {
        let context = match &self.body.history {
            Some(history) if value.get().len() >= MESSAGE_MIN => history.context(place),
            _ => return fields::walk(value, place, self),
        };
        if value.get().starts_with('[') {
            value
                .items()
                .for_each(|item| self.message(item, place, context));
        } else {
            self.message(value, place, context);
        }
    }

    fn text(&mut self, written: RawJson<'_>, place: Place<'_>) {
        if written.get() == "\"\"" || self.body.is_full() {
            return;
        }
        let value = fields::string(written);
        let text = Text {
            is_content: place.is_content(&value),
            is_definition: place.is_definition,
            is_signed: place.is_signed,
            author: place.author,
            tool: place.tool.map(Box::from),
            encoding: Encoding::of(written.get(), place, self.is_arguments_event),
            cursor: match place.vocabulary {
                Vocabulary::Data => Cursor::of_field(place.field),
                _ => Cursor::default(),
            },
            ..Text::default()
        };
        let id = if self.is_delta && place.is_streamed() {
            self.body.continued(place, text)
        } else if let Some(run) = place
            .run
            .filter(|_| matches!(place.field, "text" | "summary"))
        {
            self.must_be_read |= run != Run::Reasoning;
            let continued = self.run.filter(|(last, _)| *last == run);
            let id = continued.map_or_else(|| self.body.add_text(text), |(_, id)| id);
            self.run = Some((run, id));
            id
        } else {
            self.run.take_if(|_| text.is_content);
            self.body.add_text(text)
        };
        self.add_piece(written.get(), true, id, value);
    }

    fn file(&mut self, written: RawJson<'_>, is_base64: bool, place: Place<'_>) {
        let value = fields::string(written);
        let start = match value
            .strip_prefix("data:")
            .and_then(|url| url.split_once(','))
        {
            Some((head, data)) if head.ends_with(";base64") => Some(value.len() - data.len()),
            Some(_) => return self.text(written, place),
            None => is_base64.then_some(0),
        };
        let file = start.filter(|_| written.get().starts_with('"'));
        let file =
            file.and_then(|start| Some((&value[..start], text_file::decode(&value[start..])?)));
        let Some((prefix, content)) = file.filter(|_| !self.body.is_full()) else {
            return self.unchecked(Unchecked::Media);
        };
        let id = self.body.add_text(Text {
            is_content: true,
            author: place.author,
            file_prefix: Some(prefix.into()),
            ..Text::default()
        });
        self.add_piece(written.get(), true, id, content.into());
    }

    fn unchecked(&mut self, kind: Unchecked) {
        self.must_be_read = true;
        self.body.unchecked.insert(kind);
    }
}

/// Writes events again, so that the data of each is one line of UTF-8.
pub(super) fn on_single_lines(batch: &[u8], at_start: bool) -> Bytes {
    let mut text = String::new();
    for mut event in Events::new(batch, at_start) {
        let event = event.as_text();
        if !event.name.is_empty() {
            text.extend(["event: ", event.name, "\n"]);
        }
        text.extend(["data: ", &event.data.replace('\n', " "), "\n\n"]);
    }
    text.into()
}
