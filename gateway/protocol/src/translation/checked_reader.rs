//! Fails a stream with an event that is not valid, whose content would be missing unnoticed.

use crate::conversation::{Event, StreamError, StreamEvent, StreamReader};
use crate::json_view;

/// Checks the events for the reader of a protocol, which skips what it cannot read.
pub(super) struct CheckedReader(pub(super) Box<dyn StreamReader>);

impl StreamReader for CheckedReader {
    fn read(&mut self, event: &Event<'_>, out: &mut Vec<StreamEvent>) {
        // Other text is `[DONE]` or keeps the connection alive.
        let data = event.data.trim_ascii_start().as_bytes();
        if !data.starts_with(b"{")
            || json_view::is_object(data) && !json_view::has_unreadable_text(data)
        {
            return self.0.read(event, out);
        }
        out.push(StreamEvent::Error(StreamError {
            message: "an event of the provider is not valid JSON".to_owned(),
            kind: String::new(),
        }));
    }

    fn end(&mut self, out: &mut Vec<StreamEvent>) {
        self.0.end(out);
    }
}
