//! Validates the raw bytes of a request head before the proxy parses them.
//!
//! A head that exceeds a limit, or that two parsers could read differently
//! (request smuggling), never reaches the proxy. The result does not depend on
//! how the bytes are split into reads. Each byte is examined once, and nothing
//! is allocated.

use gateway_protocol::{ClientProtocol, anthropic, strip_base_path};
use memchr::memchr;

/// The connection preface of an HTTP/2 client.
pub(crate) const PREFACE: &[u8; 24] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How the paths end that can be opened as a WebSocket.
const WEBSOCKETS: [&[u8]; 4] = [
    b"/v1/responses",
    b"/v1/realtime",
    b"/openai/responses",
    b"/openai/realtime",
];

/// Bytes of a request line besides its target: method, version and spaces.
const REQUEST_LINE_REST: usize = 32;

/// Limits of a request head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadLimits {
    /// Bytes of the whole head, including the empty line.
    pub max_head: usize,
    /// Header lines.
    pub max_headers: usize,
    /// Bytes of the request target.
    pub max_uri: usize,
}

/// Result of validating the bytes received so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HeadStatus {
    /// More bytes are needed.
    Incomplete,
    /// A valid head. The body follows it.
    Http1 {
        /// Length in bytes, including the empty line.
        head_len: usize,
    },
    /// The connection speaks HTTP/2.
    Preface,
    /// The head is refused.
    Refuse(HeadError),
}

/// Why a head is refused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum HeadError {
    /// It was not complete in time.
    TooSlow,
    /// It has more bytes than allowed.
    TooLarge,
    /// It has more header lines than allowed.
    TooManyHeaders,
    /// The request target is longer than allowed.
    UriTooLong,
    /// The first line is not `METHOD target HTTP/1.x`.
    RequestLine,
    /// The target is not a path.
    Target,
    /// Neither HTTP/1.0 nor HTTP/1.1.
    Version,
    /// `CONNECT`: Tyr is not a forward proxy.
    Connect,
    /// A line ends in a line feed alone.
    BareLineFeed,
    /// A header line begins with white space.
    FoldedHeader,
    /// A header line has no name, no colon, or a name with other characters.
    HeaderName,
    /// A header's value has a control character.
    HeaderValue,
    /// `Host` is missing, repeated or invalid.
    Host,
    /// `Content-Length` is repeated or invalid.
    ContentLength,
    /// `Transfer-Encoding` is not exactly `chunked`.
    TransferEncoding,
    /// Both `Content-Length` and `Transfer-Encoding`.
    TwoLengths,
    /// An HTTP/1.0 request with a body of unknown length.
    NoLength,
    /// The client requests a protocol upgrade.
    Upgrade,
}

impl HeadError {
    /// The status of the response.
    pub fn status(self) -> u16 {
        match self {
            HeadError::TooSlow => 408,
            HeadError::TooLarge | HeadError::TooManyHeaders => 431,
            HeadError::UriTooLong => 414,
            HeadError::Version => 505,
            HeadError::Connect => 405,
            // Clients that try a WebSocket first fall back to HTTP on this status.
            HeadError::Upgrade => 426,
            _ => 400,
        }
    }

    /// A short constant for metrics and for the `code` of the response.
    pub fn label(self) -> &'static str {
        match self {
            HeadError::TooSlow => "head_timeout",
            HeadError::TooLarge => "head_too_large",
            HeadError::TooManyHeaders => "too_many_headers",
            HeadError::UriTooLong => "uri_too_long",
            HeadError::RequestLine => "invalid_request_line",
            HeadError::Target => "invalid_target",
            HeadError::Version => "unsupported_version",
            HeadError::Connect => "connect_not_allowed",
            HeadError::BareLineFeed => "bare_line_feed",
            HeadError::FoldedHeader => "folded_header",
            HeadError::HeaderName => "invalid_header_name",
            HeadError::HeaderValue => "invalid_header_value",
            HeadError::Host => "invalid_host",
            HeadError::ContentLength => "invalid_content_length",
            HeadError::TransferEncoding => "invalid_transfer_encoding",
            HeadError::TwoLengths => "two_lengths",
            HeadError::NoLength => "length_required",
            HeadError::Upgrade => "upgrade_not_allowed",
        }
    }

    /// One sentence for the client.
    pub fn message(self) -> &'static str {
        match self {
            HeadError::TooSlow => "The request headers did not arrive in time.",
            HeadError::TooLarge => "The request headers are too large.",
            HeadError::TooManyHeaders => "The request has too many header lines.",
            HeadError::UriTooLong => "The request target is too long.",
            HeadError::RequestLine => "The request line is not valid HTTP/1.",
            HeadError::Target => "The request target must be a path that begins with '/'.",
            HeadError::Version => "Only HTTP/1.0, HTTP/1.1 and HTTP/2 are supported.",
            HeadError::Connect => "The CONNECT method is not supported.",
            HeadError::BareLineFeed => "Request header lines must end in CR LF.",
            HeadError::FoldedHeader => "Header lines must not be folded.",
            HeadError::HeaderName => "A header line must begin with a valid name and a colon.",
            HeadError::HeaderValue => "A header value contains a control character.",
            HeadError::Host => "Exactly one valid Host header is required.",
            HeadError::ContentLength => "Content-Length must be one decimal number.",
            HeadError::TransferEncoding => "Transfer-Encoding must be exactly 'chunked'.",
            HeadError::TwoLengths => {
                "Content-Length and Transfer-Encoding must not be sent together."
            }
            HeadError::NoLength => "An HTTP/1.0 request with a body needs a Content-Length.",
            HeadError::Upgrade => "Protocol upgrades are not supported.",
        }
    }
}

/// Validates one head as its bytes arrive.
#[derive(Clone, Debug)]
pub struct HeadValidator {
    limits: HeadLimits,
    preface_allowed: bool,
    /// Start of the first line that is not validated yet.
    line_start: usize,
    /// The bytes before this offset have been searched for line feeds.
    searched: usize,
    stage: Stage,
    headers: usize,
    http10: bool,
    body_method: bool,
    /// The client may open a WebSocket here.
    websocket: bool,
    host: bool,
    content_length: bool,
    transfer_encoding: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// Before the request line. One empty line is skipped, because some clients
    /// send one after a body.
    Start,
    RequestLine,
    Headers,
}

impl HeadValidator {
    /// Creates a validator for one head. Only the first bytes of a connection
    /// without TLS may be the HTTP/2 preface.
    pub fn new(limits: HeadLimits, preface_allowed: bool) -> Self {
        HeadValidator {
            limits,
            preface_allowed,
            line_start: 0,
            searched: 0,
            stage: Stage::Start,
            headers: 0,
            http10: false,
            body_method: false,
            websocket: false,
            host: false,
            content_length: false,
            transfer_encoding: false,
        }
    }

    /// Validates `bytes`, which must begin with the bytes of the previous call.
    /// Do not call it again after any result but `Incomplete`.
    pub fn validate(&mut self, bytes: &[u8]) -> HeadStatus {
        if self.preface_allowed && self.searched < PREFACE.len() {
            if bytes.starts_with(PREFACE) {
                return HeadStatus::Preface;
            }
            if PREFACE.starts_with(bytes) {
                return HeadStatus::Incomplete;
            }
        }
        match self.lines(bytes) {
            Ok(Some(head_len)) => HeadStatus::Http1 { head_len },
            Ok(None) => HeadStatus::Incomplete,
            Err(fault) => HeadStatus::Refuse(fault),
        }
    }

    fn lines(&mut self, bytes: &[u8]) -> Result<Option<usize>, HeadError> {
        while let Some(found) = memchr(b'\n', &bytes[self.searched..]) {
            let end = self.searched + found;
            self.bounds(&bytes[self.line_start..=end], end + 1)?;
            let line = &bytes[self.line_start..end];
            let line = line.strip_suffix(b"\r").ok_or(HeadError::BareLineFeed)?;
            let done = self.line(line)?;
            self.line_start = end + 1;
            self.searched = end + 1;
            if done {
                self.whole()?;
                return Ok(Some(end + 1));
            }
        }
        self.searched = bytes.len();
        self.bounds(&bytes[self.line_start..], bytes.len())?;
        Ok(None)
    }

    /// Checks a line before its end has arrived, so that an oversized line or
    /// another protocol is refused at once, not at the deadline.
    fn bounds(&self, line: &[u8], end: usize) -> Result<(), HeadError> {
        if self.stage != Stage::Headers {
            match line.first() {
                Some(&first) if !is_token(first) && first != b'\r' && first != b'\n' => {
                    return Err(HeadError::RequestLine);
                }
                _ => {}
            }
            if line.len() > self.limits.max_uri.saturating_add(REQUEST_LINE_REST) {
                return Err(HeadError::UriTooLong);
            }
        }
        if end > self.limits.max_head {
            Err(HeadError::TooLarge)
        } else {
            Ok(())
        }
    }

    /// Validates one line without its CR LF. Returns true at the end of the head.
    fn line(&mut self, line: &[u8]) -> Result<bool, HeadError> {
        match self.stage {
            Stage::Start if line.is_empty() => self.stage = Stage::RequestLine,
            Stage::Start | Stage::RequestLine => {
                self.request_line(line)?;
                self.stage = Stage::Headers;
            }
            Stage::Headers if line.is_empty() => return Ok(true),
            Stage::Headers => self.header(line)?,
        }
        Ok(false)
    }

    fn request_line(&mut self, line: &[u8]) -> Result<(), HeadError> {
        let first = memchr(b' ', line).ok_or(HeadError::RequestLine)?;
        let last = line.iter().rposition(|&b| b == b' ').unwrap_or(first);
        let (method, version) = (&line[..first], &line[last + 1..]);
        if first == last || !is_name(method) {
            return Err(HeadError::RequestLine);
        }
        self.http10 = match version {
            b"HTTP/1.1" => false,
            b"HTTP/1.0" => true,
            _ if version.starts_with(b"HTTP/") => return Err(HeadError::Version),
            _ => return Err(HeadError::RequestLine),
        };
        if method == b"CONNECT" {
            return Err(HeadError::Connect);
        }
        self.body_method = matches!(method, b"POST" | b"PUT" | b"PATCH");
        let target = &line[first + 1..last];
        let path = target.split(|&b| b == b'?').next().unwrap_or_default();
        let is_websocket = WEBSOCKETS.iter().any(|end| path.ends_with(end));
        self.websocket = method == b"GET" && !self.http10 && is_websocket;
        if target.len() > self.limits.max_uri {
            return Err(HeadError::UriTooLong);
        }
        // Only a path: a URL would add a second authority to that of `Host`.
        let is_valid = target.first() == Some(&b'/')
            && target.iter().all(|&b| b.is_ascii_graphic() && b != b'#');
        if is_valid {
            Ok(())
        } else {
            Err(HeadError::Target)
        }
    }

    fn header(&mut self, line: &[u8]) -> Result<(), HeadError> {
        self.headers += 1;
        if self.headers > self.limits.max_headers {
            return Err(HeadError::TooManyHeaders);
        }
        if matches!(line.first(), Some(b' ' | b'\t')) {
            return Err(HeadError::FoldedHeader);
        }
        let colon = memchr(b':', line).ok_or(HeadError::HeaderName)?;
        let (name, value) = (&line[..colon], &line[colon + 1..]);
        if !is_name(name) {
            return Err(HeadError::HeaderName);
        }
        if !is_value(value) {
            return Err(HeadError::HeaderValue);
        }
        match name.len() {
            4 if name.eq_ignore_ascii_case(b"host") => self.host(value),
            7 if name.eq_ignore_ascii_case(b"upgrade") => self.upgrade(value),
            14 if name.eq_ignore_ascii_case(b"content-length") => self.content_length(value),
            17 if name.eq_ignore_ascii_case(b"transfer-encoding") => self.transfer_encoding(value),
            _ => Ok(()),
        }
    }

    /// Some libraries offer `h2c`, and Apache HttpClient TLS; the offer is ignored, as
    /// HTTP allows. Any other upgrade would change the framing and is refused, except
    /// where a WebSocket can be opened.
    fn upgrade(&self, value: &[u8]) -> Result<(), HeadError> {
        let value = value.trim_ascii();
        let is_allowed = value.eq_ignore_ascii_case(b"h2c")
            || value.eq_ignore_ascii_case(b"TLS/1.2")
            || value.eq_ignore_ascii_case(b"TLS/1.3")
            || self.websocket && value.eq_ignore_ascii_case(b"websocket");
        if is_allowed {
            Ok(())
        } else {
            Err(HeadError::Upgrade)
        }
    }

    fn host(&mut self, value: &[u8]) -> Result<(), HeadError> {
        let value = value.trim_ascii();
        let is_valid = !value.is_empty()
            && value
                .iter()
                .all(|&b| b.is_ascii_alphanumeric() || b"-._:[]%".contains(&b));
        if std::mem::replace(&mut self.host, true) || !is_valid {
            return Err(HeadError::Host);
        }
        Ok(())
    }

    fn content_length(&mut self, value: &[u8]) -> Result<(), HeadError> {
        let value = value.trim_ascii();
        // 18 digits always fit into 64 bits.
        let is_valid = (1..=18).contains(&value.len()) && value.iter().all(u8::is_ascii_digit);
        if std::mem::replace(&mut self.content_length, true) || !is_valid {
            return Err(HeadError::ContentLength);
        }
        Ok(())
    }

    fn transfer_encoding(&mut self, value: &[u8]) -> Result<(), HeadError> {
        let is_valid = value.trim_ascii().eq_ignore_ascii_case(b"chunked");
        if std::mem::replace(&mut self.transfer_encoding, true) || !is_valid {
            return Err(HeadError::TransferEncoding);
        }
        Ok(())
    }

    /// Checks the rules that need the whole head.
    fn whole(&self) -> Result<(), HeadError> {
        if self.transfer_encoding && self.content_length {
            return Err(HeadError::TwoLengths);
        }
        if self.http10 && self.transfer_encoding {
            return Err(HeadError::TransferEncoding);
        }
        if self.http10 && self.body_method && !self.content_length {
            return Err(HeadError::NoLength);
        }
        if !self.http10 && !self.host {
            return Err(HeadError::Host);
        }
        Ok(())
    }
}

/// Returns the API that a client uses, to select the format of an error. The
/// bytes may be incomplete or invalid.
pub fn client_protocol(bytes: &[u8]) -> ClientProtocol {
    let mut lines = bytes.split(|&b| b == b'\n');
    let first = lines
        .find(|line| !line.trim_ascii().is_empty())
        .unwrap_or_default();
    let target = first.split(|&b| b == b' ').nth(1).unwrap_or_default();
    let target = String::from_utf8_lossy(target);
    let (protocol, path) = strip_base_path(target.split(['?', '\r']).next().unwrap_or_default());
    if protocol != ClientProtocol::OpenAi {
        return protocol;
    }
    let named = |line: &[u8]| {
        let name = line.split(|&b| b == b':').next().unwrap_or_default();
        name.trim_ascii()
            .eq_ignore_ascii_case(anthropic::VERSION_HEADER.as_ref())
    };
    if path == "/v1/messages" || path.starts_with("/v1/messages/") || lines.any(named) {
        ClientProtocol::Anthropic
    } else {
        ClientProtocol::OpenAi
    }
}

fn is_name(bytes: &[u8]) -> bool {
    !bytes.is_empty() && bytes.iter().all(|&b| is_token(b))
}

fn is_token(byte: u8) -> bool {
    TOKEN[usize::from(byte)]
}

/// Returns true if the value has no control character except tab.
fn is_value(mut bytes: &[u8]) -> bool {
    // No early exit, so that the compiler can vectorize the loop. An iterator would cost debug builds several
    // calls for each byte, which would dominate the instruction counts of requests with long tokens.
    let mut has_control = false;
    while let [byte, rest @ ..] = bytes {
        has_control |= ((*byte < 0x20) & (*byte != b'\t')) | (*byte == 0x7f);
        bytes = rest;
    }
    !has_control
}

/// The characters of methods and header names.
const TOKEN: [bool; 256] = {
    let mut table = [false; 256];
    let mut byte = 0;
    while byte < 128 {
        table[byte] = (byte as u8).is_ascii_alphanumeric();
        byte += 1;
    }
    let others = b"!#$%&'*+-.^_`|~";
    let mut at = 0;
    while at < others.len() {
        table[others[at] as usize] = true;
        at += 1;
    }
    table
};

#[cfg(test)]
mod tests;
