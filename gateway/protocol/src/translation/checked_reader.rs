//! Fails a stream with an event that is not valid, whose content would be missing unnoticed.

use crate::conversation::{Event, StreamError, StreamEvent, StreamReader};
use crate::delta_pattern::DeltaPattern;
use crate::{ApiOperation, json_view};

/// Checks the events for the reader of a protocol, which skips what it cannot read.
pub(super) struct CheckedReader {
    endpoint: ApiOperation,
    reader: Box<dyn StreamReader>,
    pattern: DeltaPattern,
    /// The name of the event that the pattern is from.
    name: String,
}

impl CheckedReader {
    pub(super) fn new(endpoint: ApiOperation, reader: Box<dyn StreamReader>) -> Self {
        CheckedReader {
            endpoint,
            reader,
            pattern: DeltaPattern::default(),
            name: String::new(),
        }
    }
}

impl StreamReader for CheckedReader {
    fn read(&mut self, event: &Event<'_>, out: &mut Vec<StreamEvent>) {
        // Other text is `[DONE]` or keeps the connection alive.
        let data = event.data.trim_ascii_start().as_bytes();
        let delta = self
            .pattern
            .read(data)
            .filter(|it| it.length == data.len() && event.name == self.name);
        if let Some(text) = delta.and_then(|it| json_view::owned_text(it.text)) {
            let before = out.len();
            if !self.reader.read_repeated(text, out) {
                self.reader.read(event, out);
            }
            if !matches!(out[before..], [StreamEvent::Append(_)]) {
                self.pattern.forget();
            }
            return;
        }
        self.pattern.forget();
        if !data.starts_with(b"{")
            || json_view::is_object(data) && !json_view::has_unreadable_text(data)
        {
            let before = out.len();
            self.reader.read(event, out);
            if let [StreamEvent::Append(added)] = &out[before..] {
                let is_added = |text: &[u8]| json_view::owned_text(text).as_ref() == Some(added);
                self.pattern.learn(self.endpoint, data, data, is_added);
                event.name.clone_into(&mut self.name);
            }
            return;
        }
        out.push(StreamEvent::Error(StreamError {
            message: "an event of the provider is not valid JSON".to_owned(),
            kind: String::new(),
        }));
    }

    fn end(&mut self, out: &mut Vec<StreamEvent>) {
        self.reader.end(out);
    }
}
