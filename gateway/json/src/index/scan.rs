//! The pass that validates a document and builds its index. It does not recurse.

use std::ops::ControlFlow;

use super::string::{StringInfo, scan_string};
use super::{JsonIndex, Span};

/// Shorter values are not indexed: reading them again costs little. The index has at most one span
/// for so many bytes, however the document is nested.
const INDEXED_MIN: usize = 32;

/// A part of a document. Strings come with their quotes.
#[derive(Clone, Copy, Debug)]
pub enum Token<'a> {
    Name(&'a [u8], StringInfo),
    String(&'a [u8], StringInfo),
    /// A number, `true`, `false` or `null`.
    Scalar,
    /// An object or array begins.
    Open,
    Close,
}

/// Returns `None` if the text is not JSON, or if `observe` stops the pass.
pub(super) fn scan<'a>(
    text: &'a str,
    observe: impl FnMut(Token<'a>) -> ControlFlow<()>,
) -> Option<JsonIndex> {
    let spans_max = u32::try_from(text.len()).map_or(0, |_| text.len() / INDEXED_MIN);
    let mut scanner = Scanner {
        text: text.as_bytes(),
        at: 0,
        open: Vec::with_capacity(16),
        spans: Vec::with_capacity(spans_max.min(1_024)),
        spans_max,
        index: JsonIndex {
            length: text.len(),
            values: 1,
            ..JsonIndex::default()
        },
        observe,
    };
    scanner.document()?;
    Some(JsonIndex {
        spans: scanner.spans.into(),
        ..scanner.index
    })
}

struct Scanner<'a, F> {
    text: &'a [u8],
    at: usize,
    open: Vec<Container>,
    spans: Vec<Span>,
    spans_max: usize,
    index: JsonIndex,
    observe: F,
}

#[derive(Clone, Copy)]
struct Container {
    closer: u8,
    /// Its position in `spans`; their end if they were full.
    span: u32,
}

impl<'a, F: FnMut(Token<'a>) -> ControlFlow<()>> Scanner<'a, F> {
    fn document(&mut self) -> Option<()> {
        loop {
            let mut is_first = self.begin_value()?;
            // Moves on to the next value.
            loop {
                let Some(&container) = self.open.last() else {
                    return self.peek().is_none().then_some(());
                };
                if self.peek()? == container.closer {
                    self.close(container)?;
                    is_first = false;
                    continue;
                }
                if !is_first {
                    self.expect(b',')?;
                    self.index.values += 1;
                }
                if container.closer == b'}' {
                    let (name, info) = self.string()?;
                    self.emit(Token::Name(name, info))?;
                    self.expect(b':')?;
                }
                break;
            }
        }
    }

    /// Reads a value, or only the bracket of a container. Returns true for a container.
    #[inline]
    fn begin_value(&mut self) -> Option<bool> {
        let closer = match self.peek()? {
            b'{' => b'}',
            b'[' => b']',
            b'"' => {
                let (literal, info) = self.string()?;
                if literal.len() >= INDEXED_MIN {
                    self.add_span(self.at - literal.len());
                }
                return self.emit(Token::String(literal, info)).map(|()| false);
            }
            _ => {
                self.at = self.text.len() - after_scalar(&self.text[self.at..])?.len();
                return self.emit(Token::Scalar).map(|()| false);
            }
        };
        self.open.push(Container {
            closer,
            span: self.spans.len() as u32,
        });
        self.add_span(self.at);
        self.at += 1;
        self.index.values += 1;
        self.index.depth = self.index.depth.max(self.open.len());
        self.emit(Token::Open).map(|()| true)
    }

    #[inline]
    fn close(&mut self, container: Container) -> Option<()> {
        self.open.pop();
        self.at += 1;
        if let [own, inner @ ..] = &mut self.spans[container.span as usize..] {
            (own.end, own.inner) = (self.at as u32, inner.len() as u32);
            if self.at - (own.start as usize) < INDEXED_MIN {
                self.spans.truncate(container.span as usize);
            }
        }
        self.emit(Token::Close)
    }

    #[inline]
    fn add_span(&mut self, start: usize) {
        if self.spans.len() < self.spans_max {
            self.spans.push(Span {
                start: start as u32,
                end: self.at as u32,
                inner: 0,
            });
        }
    }

    #[inline(always)]
    fn string(&mut self) -> Option<(&'a [u8], StringInfo)> {
        self.expect(b'"')?;
        let start = self.at - 1;
        let info = scan_string(&self.text[self.at..])?;
        self.at += info.length + 1;
        self.index.has_unpaired |= info.has_unpaired;
        Some((&self.text[start..self.at], info))
    }

    #[inline(always)]
    fn emit(&mut self, token: Token<'a>) -> Option<()> {
        (self.observe)(token).continue_value()
    }

    #[inline]
    fn expect(&mut self, byte: u8) -> Option<()> {
        (self.peek()? == byte).then(|| self.at += 1)
    }

    /// Skips white space, and returns the next byte.
    #[inline]
    fn peek(&mut self) -> Option<u8> {
        loop {
            match *self.text.get(self.at)? {
                b' ' | b'\n' | b'\r' | b'\t' => self.at += 1,
                byte => return Some(byte),
            }
        }
    }
}

/// Returns what follows a valid number or word.
fn after_scalar(text: &[u8]) -> Option<&[u8]> {
    let mut rest = match text {
        [b't', rest @ ..] => return rest.strip_prefix(b"rue"),
        [b'f', rest @ ..] => return rest.strip_prefix(b"alse"),
        [b'n', rest @ ..] => return rest.strip_prefix(b"ull"),
        [b'-', b'0', rest @ ..] | [b'0', rest @ ..] => rest,
        [b'-', digits @ ..] | digits => after_digits(digits)?,
    };
    if let [b'.', digits @ ..] = rest {
        rest = after_digits(digits)?;
    }
    match rest {
        [b'e' | b'E', b'+' | b'-', digits @ ..] | [b'e' | b'E', digits @ ..] => {
            after_digits(digits)
        }
        _ => Some(rest),
    }
}

/// Returns what follows one or more digits.
pub fn after_digits(text: &[u8]) -> Option<&[u8]> {
    let count = text.iter().take_while(|it| it.is_ascii_digit()).count();
    (count > 0).then(|| &text[count..])
}
