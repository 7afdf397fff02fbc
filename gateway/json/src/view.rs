//! Lenient access to JSON that a provider sent.
//!
//! Values are found by their nesting and not validated, and what cannot be read
//! is absent. There is no recursion and no panic. Names are compared as
//! written, so a name spelled with escapes is not found.

use serde::de::IgnoredAny;
use serde_json::value::RawValue;

use crate::index::scan_string;
use crate::surrogates::replace_unpaired;

/// The fields of an object, name and raw value, in order; none when the value
/// is something else.
pub fn fields(value: &[u8]) -> Fields<'_> {
    Fields(inside(value, b'{'))
}

/// The items of an array as raw values; none when the value is something else.
pub fn items(value: &[u8]) -> Items<'_> {
    Items(inside(value, b'['))
}

/// The value of the first field of that name.
pub fn field<'a>(object: &'a [u8], name: &[u8]) -> Option<&'a [u8]> {
    fields(object).find_map(|(key, value)| (key == name).then_some(value))
}

/// What stands between a string's quotes, escapes kept.
pub fn text(value: &[u8]) -> Option<&[u8]> {
    value.strip_prefix(b"\"")?.strip_suffix(b"\"")
}

/// The text of a string, escapes resolved; `None` for empty or other values.
pub fn owned_text(value: &[u8]) -> Option<String> {
    let owned = match text(value)? {
        raw if raw.contains(&b'\\') => serde_json::from_slice(&replace_unpaired(value)).ok(),
        raw => std::str::from_utf8(raw).ok().map(str::to_owned),
    };
    owned.filter(|text| !text.is_empty())
}

/// The length of a string's content in bytes as written; 0 for other values.
pub fn text_len(value: &[u8]) -> u64 {
    text(value).map_or(0, |content| content.len() as u64)
}

/// A number of tokens. Fractions are cut off, negative numbers are 0, and what
/// is larger than `u64` saturates. Some servers write it as a string.
pub fn count(value: &[u8]) -> Option<u64> {
    let value = text(value).unwrap_or(value);
    let first = value.first()?;
    if !first.is_ascii_digit() && *first != b'-' {
        return None;
    }
    let text = std::str::from_utf8(value).ok()?;
    match text.parse() {
        Ok(number) => Some(number),
        Err(_) => text.parse::<f64>().ok().map(|number| number as u64),
    }
}

/// A number of tokens; 0 if it is absent or malformed.
pub fn number(value: &[u8]) -> u64 {
    count(value).unwrap_or(0)
}

/// Takes at most what is `left`, and leaves the rest.
pub fn take(left: &mut u64, wanted: u64) -> u64 {
    let taken = wanted.min(*left);
    *left -= taken;
    taken
}

/// Returns true if the value is present and not `null`.
pub fn is_set(value: &[u8]) -> bool {
    !value.is_empty() && value != b"null"
}

/// Returns true if the bytes are one whole object, and nothing else but white space.
pub fn is_object(bytes: &[u8]) -> bool {
    let value = bytes.trim_ascii();
    value.starts_with(b"{") && container_len(value) == Some(value.len())
}

/// Returns true if a string has escapes and is not valid, so that [`owned_text`] cannot read it.
pub fn has_unreadable_text(mut bytes: &[u8]) -> bool {
    while let Some(start) = memchr::memchr(b'"', bytes) {
        let Some(len) = string_end(&bytes[start..]) else {
            return true;
        };
        let (string, rest) = bytes[start..].split_at(len);
        if string.contains(&b'\\') && serde_json::from_slice::<IgnoredAny>(string).is_err() {
            return true;
        }
        bytes = rest;
    }
    false
}

/// A value that may be absent. Unlike a typed struct, it loses nothing if a field beside the one
/// that is read has an unexpected type.
#[derive(Clone, Copy, Debug, Default)]
pub struct Json<'a>(pub &'a [u8]);

impl<'a> Json<'a> {
    /// `None` if the bytes are not valid JSON.
    pub fn validated(bytes: &'a [u8]) -> Option<Self> {
        let value: &RawValue = serde_json::from_slice(bytes).ok()?;
        Some(Json(value.get().as_bytes()))
    }

    pub fn at(self, name: &str) -> Self {
        Json(field(self.0, name.as_bytes()).unwrap_or_default())
    }

    /// Finds several fields in one pass.
    pub fn pick<const N: usize>(self, names: [&str; N]) -> [Self; N] {
        let mut found = [Json::default(); N];
        for (name, value) in fields(self.0) {
            if let Some(at) = names.iter().position(|it| it.as_bytes() == name) {
                found[at] = Json(value);
            }
        }
        found
    }

    pub fn items(self) -> impl Iterator<Item = Json<'a>> {
        items(self.0).map(Json)
    }

    /// The items of a list, or the value itself in place of a list.
    pub fn one_or_many(self) -> impl Iterator<Item = Json<'a>> {
        self.items()
            .chain((self.is_set() && !self.is_list()).then_some(self))
    }

    /// The text of a string that is not empty.
    pub fn text(self) -> Option<String> {
        owned_text(self.0)
    }

    /// A string without escapes, such as a type; empty for other values.
    pub fn word(self) -> &'a str {
        std::str::from_utf8(text(self.0).unwrap_or_default()).unwrap_or_default()
    }

    pub fn index(self) -> Option<usize> {
        usize::try_from(count(self.0)?).ok()
    }

    /// The arguments of a call, which servers send as a value or as the text of one.
    pub fn arguments(self) -> Option<String> {
        if self.is_set() && !self.0.starts_with(b"\"") {
            Some(String::from_utf8_lossy(self.0).into_owned())
        } else {
            self.text()
        }
    }

    pub fn is_set(self) -> bool {
        is_set(self.0)
    }

    pub fn is_list(self) -> bool {
        self.0.starts_with(b"[")
    }
}

/// See [`fields`].
#[derive(Debug)]
pub struct Fields<'a>(&'a [u8]);

impl<'a> Iterator for Fields<'a> {
    type Item = (&'a [u8], &'a [u8]);

    fn next(&mut self) -> Option<Self::Item> {
        let rest = next_item(self.0);
        let end = string_end(rest)?;
        let name = &rest[1..end - 1];
        let rest = skip_blank(&rest[end..]).strip_prefix(b":")?;
        let rest = skip_blank(rest);
        let len = value_len(rest)?;
        self.0 = &rest[len..];
        Some((name, &rest[..len]))
    }
}

/// See [`items`].
#[derive(Debug)]
pub struct Items<'a>(&'a [u8]);

impl<'a> Iterator for Items<'a> {
    type Item = &'a [u8];

    fn next(&mut self) -> Option<&'a [u8]> {
        let rest = next_item(self.0);
        let len = value_len(rest)?;
        self.0 = &rest[len..];
        Some(&rest[..len])
    }
}

fn inside(value: &[u8], open: u8) -> &[u8] {
    match skip_blank(value).split_first() {
        Some((first, rest)) if *first == open => rest,
        _ => b"",
    }
}

fn skip_blank(bytes: &[u8]) -> &[u8] {
    match bytes.first() {
        Some(first) if first.is_ascii_whitespace() => bytes.trim_ascii_start(),
        _ => bytes,
    }
}

fn next_item(bytes: &[u8]) -> &[u8] {
    let rest = skip_blank(bytes);
    rest.strip_prefix(b",").map_or(rest, skip_blank)
}

/// The length of the string at the start of `bytes`, both quotes included.
pub fn string_end(bytes: &[u8]) -> Option<usize> {
    if bytes.first() != Some(&b'"') {
        return None;
    }
    if let Some(valid) = scan_string(&bytes[1..]) {
        return Some(valid.length + 2);
    }
    let mut at = 1;
    while at < bytes.len() {
        at += memchr::memchr2(b'"', b'\\', &bytes[at..])?;
        if bytes[at] == b'"' {
            return Some(at + 1);
        }
        at += 2;
    }
    None
}

/// The length of the value at the start of `bytes`; `None` when it does not
/// end or there is none.
pub fn value_len(bytes: &[u8]) -> Option<usize> {
    match bytes.first()? {
        b'"' => string_end(bytes),
        b'{' | b'[' => container_len(bytes),
        _ => {
            let ends = |byte: &u8| matches!(byte, b',' | b'}' | b']') || byte.is_ascii_whitespace();
            let len = bytes.iter().position(ends)?;
            (len > 0).then_some(len)
        }
    }
}

fn container_len(bytes: &[u8]) -> Option<usize> {
    let mut depth = 0_usize;
    let mut at = 0;
    while let Some(byte) = bytes.get(at) {
        match byte {
            b'"' => {
                at += string_end(&bytes[at..])?;
                continue;
            }
            b'{' | b'[' => depth += 1,
            b'}' | b']' => {
                depth -= 1;
                if depth == 0 {
                    return Some(at + 1);
                }
            }
            _ => {}
        }
        at += 1;
    }
    None
}
