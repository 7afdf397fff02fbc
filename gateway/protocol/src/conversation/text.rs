//! Text that passes from one request to another without being decoded.

use std::borrow::Cow;
use std::ops::Deref;
use std::sync::OnceLock;
use std::{fmt, io};

use bytes::Bytes;
use serde::{Serialize, Serializer};
use serde_json::ser::Formatter;

use super::TranslationError;
use crate::json_index::RawJson;

/// The text of a message. That of a client keeps its JSON spelling, which `write_body` copies. It
/// is decoded only when something reads it as a `str`.
#[derive(Clone, Default)]
pub struct Text {
    /// A valid JSON string, with its quotes. It is a slice of the client's body.
    literal: Option<Bytes>,
    decoded: OnceLock<String>,
}

impl Text {
    /// `None` if the value is no string. It must not have half a surrogate pair.
    pub(crate) fn undecoded(value: RawJson<'_>) -> Option<Self> {
        value.get().starts_with('"').then(|| Text {
            literal: Some(value.to_bytes()),
            decoded: OnceLock::new(),
        })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.first_char().is_none()
    }

    /// Returns true if it has only white space.
    pub(crate) fn is_blank(&self) -> bool {
        let written = self.written_start().trim_start();
        let is_certain = written.starts_with(|it| it != '\\' && it != '"');
        !is_certain && self.trim().is_empty()
    }

    pub(crate) fn starts_with(&self, prefix: &str) -> bool {
        prefix
            .chars()
            .next()
            .is_none_or(|it| self.first_char() == Some(it))
            && str::starts_with(self, prefix)
    }

    pub(crate) fn push_str(&mut self, more: &str) {
        *self = (String::from(std::mem::take(self)) + more).into();
    }

    pub(crate) fn join<'a>(texts: impl Iterator<Item = &'a Text>, separator: &str) -> Self {
        match &texts.collect::<Vec<_>>()[..] {
            [only] => Text::clone(only),
            all => all
                .iter()
                .map(|it| &***it)
                .collect::<Vec<_>>()
                .join(separator)
                .into(),
        }
    }

    /// About how many bytes it takes in a body.
    pub(crate) fn written_len(&self) -> usize {
        self.literal.as_ref().map_or_else(|| self.len(), Bytes::len)
    }

    /// The first characters of the literal, after its quote.
    fn written_start(&self) -> &str {
        let literal = self.literal.as_deref().unwrap_or_default();
        let start = literal.get(1..literal.len().min(16)).unwrap_or_default();
        start.utf8_chunks().next().map_or("", |chunk| chunk.valid())
    }

    fn first_char(&self) -> Option<char> {
        match self.written_start().chars().next() {
            None | Some('\\' | '"') => self.chars().next(),
            plain => plain,
        }
    }

    fn decode(&self) -> String {
        let decoded = self
            .literal
            .as_ref()
            .and_then(|it| serde_json::from_slice(it).ok());
        decoded.unwrap_or_default()
    }
}

/// Serializes a request. Only this function can write a [`Text`] that came from a client.
pub(crate) fn write_body(
    body: &impl Serialize,
    capacity: usize,
) -> Result<Vec<u8>, TranslationError> {
    /// Requests have no byte arrays, so those can stand for JSON that is written already. A
    /// `RawValue` would be validated again.
    struct Verbatim;

    impl Formatter for Verbatim {
        fn write_byte_array<W: io::Write + ?Sized>(
            &mut self,
            out: &mut W,
            json: &[u8],
        ) -> io::Result<()> {
            out.write_all(json)
        }
    }

    let mut json = serde_json::Serializer::with_formatter(Vec::with_capacity(capacity), Verbatim);
    body.serialize(&mut json)
        .map_err(|error| TranslationError::invalid("body", error.to_string()))?;
    Ok(json.into_inner())
}

impl Serialize for Text {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match &self.literal {
            Some(literal) => serializer.serialize_bytes(literal),
            None => serializer.serialize_str(self),
        }
    }
}

impl Deref for Text {
    type Target = str;

    fn deref(&self) -> &str {
        self.decoded.get_or_init(|| self.decode())
    }
}

impl From<String> for Text {
    fn from(text: String) -> Self {
        Text {
            literal: None,
            decoded: text.into(),
        }
    }
}

impl From<&str> for Text {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl From<Cow<'_, str>> for Text {
    fn from(text: Cow<'_, str>) -> Self {
        text.into_owned().into()
    }
}

impl From<&Text> for Text {
    fn from(text: &Text) -> Self {
        text.clone()
    }
}

impl From<Text> for String {
    fn from(mut text: Text) -> Self {
        text.decoded.take().unwrap_or_else(|| text.decode())
    }
}

impl PartialEq for Text {
    fn eq(&self, other: &Self) -> bool {
        **self == **other
    }
}

impl fmt::Debug for Text {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (**self).fmt(f)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::json_index::unindexed;

    proptest! {
        #[test]
        fn it_reads_as_its_text_and_is_written_as_it_came(
            literal in r#""( |\u{a0}|a|é|\\n|\\"|\\\\|\\u0020|\\u0061){0,12}""#,
        ) {
            let plain: String = serde_json::from_str(&literal).unwrap();
            let mut text = Text::undecoded(unindexed(literal.as_bytes())).unwrap();
            prop_assert_eq!(
                [text.is_empty(), text.is_blank(), text.starts_with("a "), text.starts_with("\"")],
                [plain.is_empty(), plain.trim().is_empty(), plain.starts_with("a "), plain.starts_with('"')]
            );
            prop_assert_eq!(write_body(&text, 0).unwrap(), literal.as_bytes());
            text.push_str("!");
            prop_assert_eq!(write_body(&text, 0).unwrap(), crate::json_text(&(plain + "!")).into_bytes());
        }
    }
}
