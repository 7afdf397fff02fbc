use super::*;

/// Writes a frame as the service does: all headers are strings.
fn frame(headers: &[(&str, &str)], payload: &str) -> Vec<u8> {
    let mut written = Vec::new();
    for (name, value) in headers {
        written.push(name.len() as u8);
        written.extend_from_slice(name.as_bytes());
        written.push(7);
        written.extend_from_slice(&(value.len() as u16).to_be_bytes());
        written.extend_from_slice(value.as_bytes());
    }
    raw_frame(&written, payload.as_bytes())
}

fn raw_frame(headers: &[u8], payload: &[u8]) -> Vec<u8> {
    let len = PRELUDE + headers.len() + payload.len() + CRC;
    let mut frame = (len as u32).to_be_bytes().to_vec();
    frame.extend_from_slice(&(headers.len() as u32).to_be_bytes());
    frame.extend_from_slice(&crc32fast::hash(&frame).to_be_bytes());
    frame.extend_from_slice(headers);
    frame.extend_from_slice(payload);
    frame.extend_from_slice(&crc32fast::hash(&frame).to_be_bytes());
    frame
}

fn event(name: &str, payload: &str) -> Vec<u8> {
    let headers = [
        (":event-type", name),
        (":content-type", "application/json"),
        (":message-type", "event"),
    ];
    frame(&headers, payload)
}

fn exception(name: &str, payload: &str) -> Vec<u8> {
    let headers = [
        (":exception-type", name),
        (":content-type", "application/json"),
        (":message-type", "exception"),
    ];
    frame(&headers, payload)
}

fn chunk(event_inside: &str) -> Vec<u8> {
    let bytes = STANDARD.encode(event_inside);
    event("chunk", &format!(r#"{{"bytes":"{bytes}","p":"abcdefgh"}}"#))
}

fn decode(operation: StreamOperation, bytes: &[u8]) -> Result<String, InvalidFrame> {
    let mut decoder = EventStreamDecoder::new(operation);
    let mut out = Vec::new();
    decoder.push(bytes, &mut out)?;
    decoder.end()?;
    Ok(String::from_utf8(out).unwrap())
}

#[test]
fn published_frames_are_read() {
    // A frame that botocore reads, and the two without headers of AWS's test vectors.
    let frame = b"\0\0\0\x86\0\0\0\x51\x47\xe8\xfb\x39\x0b:event-type\x07\0\x0bmessageStop\
        \x0d:content-type\x07\0\x10application/json\x0d:message-type\x07\0\x05event\
        {\"p\":\"abcde\",\"stopReason\":\"end_turn\"}\x29\x27\x61\xa1";
    let text = decode(StreamOperation::Converse, frame).unwrap();
    assert_eq!(
        text,
        "event: messageStop\ndata: {\"p\":\"abcde\",\"stopReason\":\"end_turn\"}\n\n"
    );
    let empty = b"\0\0\0\x10\0\0\0\0\x05\xc2\x48\xeb\x7d\x98\xc8\xff";
    assert_eq!(next_frame(empty), Ok(Some(&empty[..])));
    let payload = b"\0\0\0\x1d\0\0\0\0\xfd\x52\x8c\x5a{'foo':'bar'}\xc3\x65\x39\x36";
    assert_eq!(next_frame(payload), Ok(Some(&payload[..])));
}

#[test]
fn a_stream_may_be_split_anywhere() {
    let converse = [
        event("messageStart", r#"{"role":"assistant"}"#),
        event(
            "contentBlockDelta",
            r#"{"contentBlockIndex":0,"delta":{"text":"Grüße"}}"#,
        ),
        event("messageStop", r#"{"stopReason":"end_turn"}"#),
    ]
    .concat();
    let invoke = [
        chunk(r#"{"type":"message_start","message":{"id":"msg_1"}}"#),
        chunk(r#"{"type":"message_stop"}"#),
    ]
    .concat();
    for (operation, bytes, expected) in [
        (
            StreamOperation::Converse,
            converse,
            "event: messageStart\ndata: {\"role\":\"assistant\"}\n\n\
             event: contentBlockDelta\n\
             data: {\"contentBlockIndex\":0,\"delta\":{\"text\":\"Grüße\"}}\n\n\
             event: messageStop\ndata: {\"stopReason\":\"end_turn\"}\n\n",
        ),
        (
            StreamOperation::Invoke,
            invoke,
            "event: message_start\n\
             data: {\"type\":\"message_start\",\"message\":{\"id\":\"msg_1\"}}\n\n\
             event: message_stop\ndata: {\"type\":\"message_stop\"}\n\n",
        ),
    ] {
        for at in 0..=bytes.len() {
            let mut decoder = EventStreamDecoder::new(operation);
            let mut out = Vec::new();
            decoder.push(&bytes[..at], &mut out).unwrap();
            decoder.push(&bytes[at..], &mut out).unwrap();
            assert_eq!(std::str::from_utf8(&out), Ok(expected), "split at {at}");
            assert_eq!(decoder.end(), Ok(()));
        }
        let mut decoder = EventStreamDecoder::new(operation);
        let mut out = Vec::new();
        for byte in &bytes {
            decoder.push(std::slice::from_ref(byte), &mut out).unwrap();
        }
        assert_eq!(std::str::from_utf8(&out), Ok(expected), "byte by byte");
    }
}

#[test]
fn errors_are_written_in_the_protocol_of_the_stream() {
    let throttled = exception(
        "throttlingException",
        r#"{"message":"Too \"many\" tokens"}"#,
    );
    let undefined = frame(
        &[
            (":message-type", "error"),
            (":error-code", "InternalFailure"),
            (":error-message", "try again"),
        ],
        "",
    );
    for (operation, bytes, expected) in [
        (
            StreamOperation::Converse,
            &throttled,
            "event: throttlingException\ndata: {\"message\":\"Too \\\"many\\\" tokens\",\
             \"type\":\"rate_limit_error\"}\n\n",
        ),
        (
            StreamOperation::Invoke,
            &throttled,
            "event: error\ndata: {\"error\":{\"message\":\"Too \\\"many\\\" tokens\",\
             \"type\":\"rate_limit_error\"},\"type\":\"error\"}\n\n",
        ),
        (
            StreamOperation::Converse,
            &undefined,
            "event: internalServerException\n\
             data: {\"message\":\"InternalFailure: try again\",\"type\":\"api_error\"}\n\n",
        ),
        (
            StreamOperation::Invoke,
            &undefined,
            "event: error\ndata: {\"error\":{\"message\":\"InternalFailure: try again\",\
             \"type\":\"api_error\"},\"type\":\"error\"}\n\n",
        ),
    ] {
        assert_eq!(decode(operation, bytes).as_deref(), Ok(expected));
    }
}

#[test]
fn line_breaks_stay_within_the_event() {
    let text = decode(
        StreamOperation::Converse,
        &event("metadata", "{\n  \"usage\": {}\r\n}"),
    );
    let expected = "event: metadata\ndata: {\ndata:   \"usage\": {}\ndata: \ndata: }\n\n";
    assert_eq!(text.as_deref(), Ok(expected));
    let forged = event("a\ndata: x", "{}");
    let result = decode(StreamOperation::Converse, &forged);
    assert_eq!(result, Err(InvalidFrame::Headers));
}

#[test]
fn headers_of_every_type_are_skipped() {
    let mut headers = Vec::new();
    for (kind, value) in [
        (0_u8, &b""[..]),
        (1, b""),
        (2, b"1"),
        (3, b"12"),
        (4, b"1234"),
        (5, b"12345678"),
        (6, b"\0\x03abc"),
        (8, b"12345678"),
        (9, b"1234567890123456"),
        (7, b"\0\x02hi"),
    ] {
        headers.extend_from_slice(b"\x01x");
        headers.push(kind);
        headers.extend_from_slice(value);
    }
    headers.extend_from_slice(b"\x0b:event-type\x07\0\x04ping");
    let text = decode(StreamOperation::Converse, &raw_frame(&headers, b"{}"));
    assert_eq!(text.as_deref(), Ok("event: ping\ndata: {}\n\n"));
    for cut in [b"\x01x\x0a".as_slice(), b"\x09x\x07", b"\x01x\x07\0\x09hi"] {
        let result = decode(StreamOperation::Converse, &raw_frame(cut, b"{}"));
        assert_eq!(result, Err(InvalidFrame::Headers));
    }
}

#[test]
fn damaged_streams_are_refused() {
    let good = event("messageStart", r#"{"role":"assistant"}"#);
    let second = event("messageStop", "{}");
    for at in 0..second.len() {
        let mut damaged = second.clone();
        damaged[at] ^= 0x20;
        let mut decoder = EventStreamDecoder::new(StreamOperation::Converse);
        let mut out = Vec::new();
        let result = decoder.push(&[&good[..], &damaged].concat(), &mut out);
        assert_eq!(result, Err(InvalidFrame::Checksum), "byte {at}");
        let expected = "event: messageStart\ndata: {\"role\":\"assistant\"}\n\n";
        assert_eq!(std::str::from_utf8(&out), Ok(expected));
        assert!(decoder.push(&good, &mut out).is_err(), "it stays invalid");
        assert_eq!(out.len(), expected.len());
    }
    for at in 1..good.len() {
        let result = decode(StreamOperation::Converse, &good[..at]);
        assert_eq!(result, Err(InvalidFrame::Truncated), "{at} bytes");
    }
    for (len, headers) in [(u32::MAX, 0), (15, 0), (0, 0), (40, 25), (40, u32::MAX)] {
        let mut prelude = [len.to_be_bytes(), headers.to_be_bytes()].concat();
        prelude.extend_from_slice(&crc32fast::hash(&prelude).to_be_bytes());
        let result = decode(StreamOperation::Converse, &prelude);
        assert_eq!(result, Err(InvalidFrame::Length(len as usize)));
    }
    for payload in ["", "{}", r#"{"bytes":"%%"}"#] {
        let result = decode(StreamOperation::Invoke, &event("chunk", payload));
        assert_eq!(result, Err(InvalidFrame::Payload), "{payload}");
    }
}
