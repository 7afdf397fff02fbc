//! Responses of providers: what the client receives and what is metered do not depend on how the
//! bytes arrive.
#![no_main]

use std::collections::BTreeSet;

use bytes::Bytes;
use gateway_protocol::ApiOperation;
use gateway_protocol::meter::{Batch, EVENT_HELD_MAX, EventSplitter, Meter};
use libfuzzer_sys::fuzz_target;

/// The size of pieces for a response that arrives at once.
const WHOLE: usize = usize::MAX;
/// Small, so that short inputs have events that leave in parts.
const FEW: usize = 16;

fuzz_target!(|bytes: &[u8]| {
    let all = event_ends(bytes, 1, EVENT_HELD_MAX);
    for (size, max_held) in [
        (1, FEW),
        (3, FEW),
        (3, EVENT_HELD_MAX),
        (WHOLE, FEW),
        (WHOLE, EVENT_HELD_MAX),
    ] {
        let ends = event_ends(bytes, size, max_held);
        assert!(ends.is_subset(&all), "{ends:?} {all:?}");
        assert_eq!(ends.last(), all.last(), "a complete event was held back");
    }
    for endpoint in ApiOperation::ALL {
        assert_eq!(stream(endpoint, bytes, 1), stream(endpoint, bytes, WHOLE));
        assert_eq!(
            document(endpoint, bytes, 1),
            document(endpoint, bytes, WHOLE)
        );
    }
});

/// The offsets at which a batch ended with an event. All batches together are the input.
fn event_ends(bytes: &[u8], size: usize, max_held: usize) -> BTreeSet<usize> {
    let mut splitter = EventSplitter::new(max_held);
    let mut sent = Vec::new();
    let mut ends = BTreeSet::new();
    for piece in bytes.chunks(size) {
        splitter.push(Bytes::copy_from_slice(piece));
        while let Some(batch) = splitter.next_batch() {
            let (part, is_end) = match batch {
                Batch::Events(events) => (events, true),
                Batch::Part { bytes, last } => (bytes, last),
            };
            assert!(!part.is_empty());
            assert_eq!(splitter.is_between_events(), is_end);
            sent.extend_from_slice(&part);
            if is_end {
                ends.insert(sent.len());
            }
        }
        assert!(splitter.remainder() <= max_held);
    }
    sent.extend(splitter.take_remainder().unwrap_or_default());
    assert_eq!(sent, bytes);
    ends
}

/// What the client receives of an event stream, and what is metered.
fn stream(endpoint: ApiOperation, bytes: &[u8], size: usize) -> (Vec<u8>, String) {
    let mut splitter = EventSplitter::new(EVENT_HELD_MAX);
    let mut meter = Meter::for_stream(endpoint, true);
    let mut received = Vec::new();
    for piece in bytes.chunks(size) {
        splitter.push(Bytes::copy_from_slice(piece));
        while let Some(batch) = splitter.next_batch() {
            received.extend_from_slice(&meter.on_batch(batch));
        }
    }
    if let Some(rest) = splitter.take_remainder() {
        received.extend_from_slice(&meter.on_events(rest));
    }
    meter.on_end();
    (received, reading(&meter))
}

/// What is metered of a JSON document.
fn document(endpoint: ApiOperation, bytes: &[u8], size: usize) -> String {
    let mut meter = Meter::for_json(endpoint);
    for piece in bytes.chunks(size) {
        meter.on_chunk(piece);
    }
    reading(&meter)
}

fn reading(meter: &Meter) -> String {
    let read = (
        meter.reported(),
        meter.output_tokens(),
        meter.saw_terminal(),
        meter.saw_finish(),
        meter.saw_error(),
        meter.served_model(),
    );
    format!("{read:?}")
}
