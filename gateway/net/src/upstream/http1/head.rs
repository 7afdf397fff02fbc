//! Writes the head of a request, and reads that of a response (RFC 9112).

use std::mem::MaybeUninit;

use bytes::{Buf, Bytes};
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, TRANSFER_ENCODING};
use http::uri::Authority;
use http::{HeaderMap, HeaderName, HeaderValue, Method, Response, StatusCode, Version, request};

use super::Http1Error;
use super::framing::Framing;

/// Longest head of a response, in bytes.
const HEAD_MAX: usize = 64 * 1024;
/// Most headers of a response.
const HEADERS_MAX: usize = 100;
/// Fits the head of most requests.
const USUAL_HEAD: usize = 1024;

/// The head of a response.
#[derive(Debug)]
pub(super) struct ResponseHead {
    pub(super) response: Response<()>,
    pub(super) framing: Framing,
    /// True if another request may follow on the connection.
    pub(super) is_persistent: bool,
}

/// Returns the head of a request with a body of `length` bytes. The types of its parts exclude line
/// ends.
pub(super) fn write(request: &request::Parts, authority: &Authority, length: usize) -> Bytes {
    let mut head = Vec::with_capacity(USUAL_HEAD);
    let mut put = |parts: &[&[u8]]| parts.iter().for_each(|part| head.extend_from_slice(part));
    put(&[
        request.method.as_str().as_bytes(),
        b" ",
        request.uri.path().as_bytes(),
    ]);
    if let Some(query) = request.uri.query() {
        put(&[b"?", query.as_bytes()]);
    }
    put(&[b" HTTP/1.1\r\n"]);
    if !request.headers.contains_key(HOST) {
        let host = authority.as_str();
        put(&[
            b"host: ",
            host.strip_suffix(":80").unwrap_or(host).as_bytes(),
            b"\r\n",
        ]);
    }
    for (name, value) in &request.headers {
        if name != CONTENT_LENGTH && name != TRANSFER_ENCODING {
            put(&[name.as_ref(), b": ", value.as_bytes(), b"\r\n"]);
        }
    }
    if length > 0 || request.method == Method::POST {
        put(&[b"content-length: ", length.to_string().as_bytes(), b"\r\n"]);
    }
    put(&[b"\r\n"]);
    head.into()
}

/// Removes a head from the front of `received`; `None` if it is not complete.
pub(super) fn take(
    received: &mut Bytes,
    method: &Method,
) -> Result<Option<ResponseHead>, Http1Error> {
    let mut fields = [const { MaybeUninit::uninit() }; HEADERS_MAX];
    let mut parsed = httparse::Response::new(&mut []);
    let allowed = &received[..received.len().min(HEAD_MAX)];
    let parser = httparse::ParserConfig::default();
    let length =
        match parser.parse_response_with_uninit_headers(&mut parsed, allowed, &mut fields)? {
            httparse::Status::Complete(length) => length,
            httparse::Status::Partial if allowed.len() < HEAD_MAX => return Ok(None),
            httparse::Status::Partial => {
                return Err(Http1Error::Invalid("the head is larger than 64 KiB"));
            }
        };
    let mut response = Response::new(());
    let status = StatusCode::from_u16(parsed.code.unwrap_or_default());
    *response.status_mut() = status.map_err(|_| httparse::Error::Status)?;
    if parsed.version == Some(0) {
        *response.version_mut() = Version::HTTP_10;
    }
    response.headers_mut().reserve(parsed.headers.len());
    for field in &*parsed.headers {
        let name = HeaderName::from_bytes(field.name.as_bytes());
        let value = HeaderValue::from_maybe_shared(received.slice_ref(field.value));
        response.headers_mut().append(
            name.map_err(|_| httparse::Error::HeaderName)?,
            value.map_err(|_| httparse::Error::HeaderValue)?,
        );
    }
    received.advance(length);
    with_framing(response, method).map(Some)
}

/// Determines where the body ends (RFC 9112, section 6.3).
fn with_framing(mut response: Response<()>, method: &Method) -> Result<ResponseHead, Http1Error> {
    let (status, is_old) = (response.status(), response.version() == Version::HTTP_10);
    let headers = response.headers_mut();
    let closes = items(headers, CONNECTION).any(|item| item.eq_ignore_ascii_case(b"close"));
    let coding = items(headers, TRANSFER_ENCODING).last();
    let is_chunked = coding.map(|coding| coding.eq_ignore_ascii_case(b"chunked"));
    // A proxy in between may have taken the length for the end.
    let is_ambiguous = is_chunked.is_some() && headers.remove(CONTENT_LENGTH).is_some();
    let framing = match (status.as_u16(), is_chunked) {
        (101, _) => return Err(Http1Error::Invalid("no upgrade was requested")),
        (100..=199 | 204 | 304, _) => Framing::Length(0),
        _ if method == Method::HEAD => Framing::Length(0),
        (_, Some(_)) if is_old => {
            return Err(Http1Error::Invalid("HTTP/1.0 has no transfer-encoding"));
        }
        (_, Some(true)) => Framing::chunked(),
        (_, Some(false)) => Framing::UntilClose,
        (_, None) => content_length(headers)?.map_or(Framing::UntilClose, Framing::Length),
    };
    Ok(ResponseHead {
        response,
        framing,
        is_persistent: !(is_old || closes || is_ambiguous),
    })
}

fn content_length(headers: &HeaderMap) -> Result<Option<u64>, Http1Error> {
    let mut lengths = items(headers, CONTENT_LENGTH);
    let Some(first) = lengths.next() else {
        return Ok(None);
    };
    let is_clear = first.iter().all(u8::is_ascii_digit) && lengths.all(|other| other == first);
    match String::from_utf8_lossy(first).parse() {
        Ok(length) if is_clear => Ok(Some(length)),
        _ => Err(Http1Error::Invalid("invalid content-length")),
    }
}

/// The items of a header that is a list.
fn items(headers: &HeaderMap, name: HeaderName) -> impl Iterator<Item = &[u8]> {
    let lists = headers.get_all(name).into_iter();
    lists
        .flat_map(|list| list.as_bytes().split(|byte| *byte == b','))
        .map(<[u8]>::trim_ascii)
}
