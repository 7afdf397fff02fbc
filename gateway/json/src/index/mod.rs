//! Validates a request body in one pass, and lets all later steps skip what they do not read.
//!
//! The index records where each long value ends. [`RawJson`] walks the document with it, so finding a
//! field costs the same whether a prompt has 2 kB or 2 MB. A document is accepted exactly if
//! `serde_json` accepts it as a raw value, which the tests check.

mod scan;
mod string;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use bytes::Bytes;
pub use scan::{Token, after_digits};
use serde::de::{Error as _, IgnoredAny};
use serde_json::Error;
use serde_json::value::RawValue;
pub use string::{StringInfo, scan_string};

use crate::view;

/// The index of one valid document. Clones share it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct JsonIndex {
    /// In the order of their starts.
    spans: Arc<[Span]>,
    length: usize,
    /// The values at any depth. An empty object or array counts twice.
    pub values: usize,
    /// The deepest nesting.
    pub depth: usize,
    /// A string has half a surrogate pair.
    pub has_unpaired: bool,
}

/// The place of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Span {
    start: u32,
    end: u32,
    /// How many of the following spans are within it.
    inner: u32,
}

impl JsonIndex {
    /// Validates and indexes a document.
    pub fn new(document: &[u8]) -> Result<Self, Error> {
        let text = simdutf8::basic::from_utf8(document).map_err(Error::custom)?;
        Self::observed(text, |_| ControlFlow::Continue(())).ok_or_else(|| syntax_error(text))
    }

    /// The same, while `observe` sees each token. `None` if it is not valid, or `observe` breaks.
    pub fn observed<'a>(
        text: &'a str,
        observe: impl FnMut(Token<'a>) -> ControlFlow<()>,
    ) -> Option<Self> {
        scan::scan(text, observe)
    }

    /// The top-level value of the document that was indexed; `None` if this is evidently another one.
    pub fn root<'a>(&'a self, document: &'a [u8]) -> Option<RawJson<'a>> {
        let text = simdutf8::basic::from_utf8(document).ok()?;
        (text.len() == self.length).then(|| self.root_of_text(text))
    }

    /// The same for a document whose buffer the values can share. See [`RawJson::to_bytes`].
    pub fn shared_root<'a>(&'a self, document: &'a Bytes) -> Option<RawJson<'a>> {
        Some(RawJson {
            buffer: Some(document),
            ..self.root(document)?
        })
    }

    /// The size of a document of short values that would take as long to translate. Long strings are
    /// only copied, unless they are in deeply nested schemas, which are read again at each level.
    pub fn structure_bytes(&self) -> usize {
        if self.depth <= 16 {
            self.length.min(self.length / 8 + 16 * self.values)
        } else {
            self.length
        }
    }

    pub fn root_of_text<'a>(&'a self, text: &'a str) -> RawJson<'a> {
        RawJson {
            text: text.trim_ascii(),
            start: text.len() - text.trim_ascii_start().len(),
            spans: self.spans.get(1..).unwrap_or_default(),
            buffer: None,
        }
    }
}

/// Says what is wrong with a text that is not JSON, and where.
pub fn syntax_error(text: &str) -> Error {
    let parsed = serde_json::from_str::<IgnoredAny>(text);
    parsed
        .err()
        .unwrap_or_else(|| Error::custom("invalid JSON"))
}

/// A value of a valid document, as it was written.
#[derive(Clone, Copy, Debug)]
pub struct RawJson<'a> {
    text: &'a str,
    /// Its offset in the document.
    start: usize,
    /// Those within it.
    spans: &'a [Span],
    /// The document, if it can be shared.
    buffer: Option<&'a Bytes>,
}

impl<'a> RawJson<'a> {
    /// Its JSON.
    pub fn get(self) -> &'a str {
        self.text
    }

    /// Its JSON, without a copy if the document can be shared.
    pub fn to_bytes(self) -> Bytes {
        match self.buffer {
            Some(buffer) => buffer.slice(self.range()),
            None => Bytes::copy_from_slice(self.text.as_bytes()),
        }
    }

    /// Its place in the document.
    pub fn range(self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }

    /// The text of a string.
    ///
    /// # Errors
    /// It is no string, or has half a surrogate pair.
    #[inline]
    pub fn string(self) -> Result<Cow<'a, str>, Error> {
        match self
            .text
            .strip_prefix('"')
            .and_then(|it| it.strip_suffix('"'))
        {
            Some(plain) if !plain.as_bytes().contains(&b'\\') => Ok(plain.into()),
            _ => serde_json::from_str(self.text).map(Cow::Owned),
        }
    }

    /// The names and values of an object; none for other values.
    pub fn fields(self) -> impl Iterator<Item = (Self, Self)> {
        let mut children = self.children('{');
        std::iter::from_fn(move || Some((children.next()?, children.next()?)))
    }

    /// The first field of this name, unless it is `null`.
    pub fn field(self, name: &str) -> Option<Self> {
        let (_, value) = self
            .fields()
            .find(|(it, _)| it.string().is_ok_and(|it| it == name))?;
        (value.text != "null").then_some(value)
    }

    /// The items of an array; none for other values.
    pub fn items(self) -> impl Iterator<Item = Self> {
        self.children('[')
    }

    /// A copy that outlives the document.
    pub fn boxed(self) -> Box<RawValue> {
        RawValue::from_string(self.text.to_owned()).unwrap_or_default()
    }

    fn children(self, opener: char) -> Children<'a> {
        let text = self.text.strip_prefix(opener).unwrap_or_default();
        Children(RawJson {
            text,
            start: self.start + 1,
            ..self
        })
    }
}

/// The unread rest of an object or array.
struct Children<'a>(RawJson<'a>);

impl<'a> Iterator for Children<'a> {
    type Item = RawJson<'a>;

    #[inline]
    fn next(&mut self) -> Option<RawJson<'a>> {
        let RawJson {
            text,
            start,
            spans,
            buffer,
        } = self.0;
        let gap = text
            .bytes()
            .position(|it| it > b' ' && it != b',' && it != b':')?;
        let (text, start) = (text.get(gap..)?, start + gap);
        let (length, (inner, later)) = match spans {
            [own, others @ ..] if own.start as usize == start => (
                own.end as usize - start,
                others.split_at_checked(own.inner as usize)?,
            ),
            _ => (view::value_len(text.as_bytes())?, spans.split_at(0)),
        };
        let (text, rest) = text.split_at_checked(length)?;
        self.0 = RawJson {
            text: rest,
            start: start + length,
            spans: later,
            buffer,
        };
        Some(RawJson {
            text,
            start,
            spans: inner,
            buffer,
        })
    }
}

/// A value for tests, without an index.
#[doc(hidden)]
pub fn unindexed(document: &[u8]) -> RawJson<'_> {
    let value: &RawValue = serde_json::from_slice(document).expect("valid JSON");
    RawJson {
        text: value.get(),
        start: 0,
        spans: &[],
        buffer: None,
    }
}
