//! The JSON format of log lines.
//!
//! Lines are those of `tracing_subscriber`. The access log has one for each request, so its lines
//! are serialized at once instead of piece by piece, which is much faster.

use std::fmt;

use gateway_net::clock;
use serde::Serialize;
use tracing::field::{Field, Visit};
use tracing::{Event, Subscriber};
use tracing_subscriber::fmt::format::{Format, Json, Writer};
use tracing_subscriber::fmt::{FmtContext, FormatEvent, FormatFields};
use tracing_subscriber::registry::LookupSpan;

/// The target of the access log.
const ACCESS: &str = "tyr::access";

/// Length of most lines of the access log, in bytes.
const USUAL_LINE: usize = 1024;

/// Writes events as JSON.
pub(crate) struct JsonLines(Format<Json>);

impl JsonLines {
    pub(crate) fn new() -> Self {
        let format = tracing_subscriber::fmt::format().json();
        JsonLines(format.flatten_event(true).with_current_span(false))
    }
}

impl<S, N> FormatEvent<S, N> for JsonLines
where
    S: Subscriber + for<'a> LookupSpan<'a>,
    N: for<'a> FormatFields<'a> + 'static,
{
    fn format_event(
        &self,
        ctx: &FmtContext<'_, S, N>,
        mut writer: Writer<'_>,
        event: &Event<'_>,
    ) -> fmt::Result {
        if event.metadata().target() != ACCESS || ctx.lookup_current().is_some() {
            return self.0.format_event(ctx, writer, event);
        }
        let line = access_line(event)?;
        writer.write_str(std::str::from_utf8(&line).map_err(|_| fmt::Error)?)
    }
}

fn access_line(event: &Event<'_>) -> Result<Vec<u8>, fmt::Error> {
    let mut line = Line {
        bytes: Vec::with_capacity(USUAL_LINE),
        has_failed: false,
    };
    line.bytes.extend_from_slice(br#"{"timestamp":""#);
    line.bytes.extend_from_slice(clock::log_time().as_bytes());
    line.bytes.push(b'"');
    line.add("level", event.metadata().level().as_str());
    event.record(&mut line);
    line.add("target", ACCESS);
    line.bytes.extend_from_slice(b"}\n");
    if line.has_failed {
        Err(fmt::Error)
    } else {
        Ok(line.bytes)
    }
}

/// A JSON object that has its first field and is still open.
struct Line {
    bytes: Vec<u8>,
    has_failed: bool,
}

impl Line {
    /// Names are identifiers in the source, so they need no escapes.
    fn add(&mut self, name: &'static str, value: impl Serialize) {
        self.bytes.extend_from_slice(b",\"");
        self.bytes.extend_from_slice(name.as_bytes());
        self.bytes.extend_from_slice(b"\":");
        self.has_failed |= serde_json::to_writer(&mut self.bytes, &value).is_err();
    }
}

impl Visit for Line {
    fn record_str(&mut self, field: &Field, value: &str) {
        self.add(field.name(), value);
    }

    fn record_u64(&mut self, field: &Field, value: u64) {
        self.add(field.name(), value);
    }

    fn record_i64(&mut self, field: &Field, value: i64) {
        self.add(field.name(), value);
    }

    fn record_f64(&mut self, field: &Field, value: f64) {
        self.add(field.name(), value);
    }

    fn record_bool(&mut self, field: &Field, value: bool) {
        self.add(field.name(), value);
    }

    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        self.add(field.name(), format_args!("{value:?}"));
    }
}
