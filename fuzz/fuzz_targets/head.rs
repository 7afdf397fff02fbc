//! Request heads: the verdict does not depend on how the bytes arrive, and another parser reads an
//! accepted head in the same way.
#![no_main]

use gateway_net::edge::{HeadLimits, HeadStatus, HeadValidator, client_protocol};
use httparse::{EMPTY_HEADER, Request, Status};
use libfuzzer_sys::fuzz_target;

/// Small, so that short inputs exceed them.
const LIMITS: HeadLimits = HeadLimits {
    max_head: 2048,
    max_headers: 10,
    max_uri: 256,
};

fuzz_target!(|bytes: &[u8]| {
    for preface_allowed in [true, false] {
        let whole = HeadValidator::new(LIMITS, preface_allowed).validate(bytes);
        for size in [1, 2, 7, 64] {
            let verdict = in_pieces(bytes, size, preface_allowed);
            assert_eq!(verdict, whole, "in pieces of {size}");
        }
        if let HeadStatus::Http1 { head_len } = whole {
            check_framing(bytes, head_len);
        }
    }
    client_protocol(bytes);
});

/// The verdict when `size` bytes arrive at a time.
fn in_pieces(bytes: &[u8], size: usize, preface_allowed: bool) -> HeadStatus {
    let mut validator = HeadValidator::new(LIMITS, preface_allowed);
    let ends = (0..bytes.len()).step_by(size).chain([bytes.len()]);
    ends.map(|end| validator.validate(&bytes[..end]))
        .find(|verdict| *verdict != HeadStatus::Incomplete)
        .unwrap_or(HeadStatus::Incomplete)
}

/// The parser behind the edge finds the same end of the head, and one length of the body.
fn check_framing(bytes: &[u8], head_len: usize) {
    let mut headers = [EMPTY_HEADER; LIMITS.max_headers];
    let mut request = Request::new(&mut headers);
    assert_eq!(request.parse(bytes), Ok(Status::Complete(head_len)));

    let lengths = values(&request, "content-length");
    let encodings = values(&request, "transfer-encoding");
    assert!(lengths.len() + encodings.len() <= 1, "two lengths");
    let is_number = |value: &[u8]| !value.is_empty() && value.iter().all(u8::is_ascii_digit);
    assert!(lengths.into_iter().all(is_number));
    let is_chunked = |value: &[u8]| value.eq_ignore_ascii_case(b"chunked");
    assert!(encodings.into_iter().all(is_chunked));
    let hosts = values(&request, "host").len();
    assert!(hosts == 1 || (hosts == 0 && request.version == Some(0)));
}

fn values<'a>(request: &'a Request<'_, '_>, name: &str) -> Vec<&'a [u8]> {
    let headers = request.headers.iter();
    headers
        .filter(|header| header.name.eq_ignore_ascii_case(name))
        .map(|header| header.value)
        .collect()
}
