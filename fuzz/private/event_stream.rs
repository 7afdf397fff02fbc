//! Bedrock's streams: each frame becomes at most one event, however the bytes arrive.

use crate::bedrock::{EventStreamDecoder, InvalidFrame, StreamOperation};

/// Checks the input as a stream, and as the content of a frame: few inputs have valid checksums.
pub fn event_stream(bytes: &[u8]) {
    for operation in [StreamOperation::Converse, StreamOperation::Invoke] {
        let whole = decode(operation, bytes, usize::MAX);
        assert_eq!(decode(operation, bytes, 1), whole);

        let frame = frame(bytes);
        let (events, _) = decode(operation, &frame, usize::MAX);
        assert_eq!(decode(operation, &frame, 5).0, events);
        if let Some(event) = events.strip_suffix(b"\n\n") {
            let lines = event.split(|byte| b"\r\n".contains(byte));
            for line in lines {
                assert!(line.starts_with(b"event: ") || line.starts_with(b"data: "));
            }
        } else {
            assert!(events.is_empty());
        }
    }
}

/// A valid frame. The first byte is the length of its headers.
fn frame(bytes: &[u8]) -> Vec<u8> {
    let (headers, content) = bytes.split_first().unwrap_or((&0, &[]));
    let headers = u32::from(*headers).min(content.len() as u32);
    let mut frame = [content.len() as u32 + 16, headers]
        .map(u32::to_be_bytes)
        .concat();
    frame.extend(crc32fast::hash(&frame).to_be_bytes());
    frame.extend(content);
    frame.extend(crc32fast::hash(&frame).to_be_bytes());
    frame
}

fn decode(
    operation: StreamOperation,
    bytes: &[u8],
    size: usize,
) -> (Vec<u8>, Result<(), InvalidFrame>) {
    let mut decoder = EventStreamDecoder::new(operation);
    let mut events = Vec::new();
    let mut pieces = bytes.chunks(size);
    let read = pieces.try_for_each(|piece| decoder.push(piece, &mut events));
    (events, read.and_then(|()| decoder.end()))
}
