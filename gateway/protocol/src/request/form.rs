//! Finds the fields of a form (`multipart/form-data`, RFC 7578) without copying or decoding them.
//!
//! Servers differ in how they read what the standards leave open. The gateway and the provider
//! must not see different fields, so a form is refused if it can be read in two ways: if the
//! boundary stands anywhere but between fields, or the head of a field is unusual.

use std::ops::Range;

use http::{HeaderMap, header};

use super::RequestBodyError;

/// Most fields of a form.
const FIELDS_MAX: usize = 1_000;
/// Longest head of a field, in bytes.
const HEAD_MAX: usize = 8 * 1024;
/// Longest boundary (RFC 2046, section 5.1.1).
const BOUNDARY_MAX: usize = 70;

/// One field of a form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct FormField<'a> {
    pub(super) name: &'a str,
    /// It has a file name.
    pub(super) is_file: bool,
    /// Its value in the body.
    pub(super) value: Range<usize>,
}

/// The separator of a form's fields: `--` and the boundary.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Separator(Vec<u8>);

impl Separator {
    /// Reads the boundary from the content type.
    pub fn read(headers: &HeaderMap) -> Result<Self, RequestBodyError> {
        let mut types = headers.get_all(header::CONTENT_TYPE).iter();
        let value = types.next().filter(|_| types.next().is_none());
        let value = value.and_then(|value| value.to_str().ok());
        let mut boundaries = value.into_iter().flat_map(|value| {
            let parameters = value.split(';').skip(1);
            parameters.filter_map(|parameter| {
                let (name, value) = parameter.split_once('=')?;
                let is_boundary = name.trim().eq_ignore_ascii_case("boundary");
                is_boundary.then(|| value.trim())
            })
        });
        let found = boundaries.next().filter(|_| boundaries.next().is_none());
        let text = found.map(|text| {
            let quoted = text.strip_prefix('"').and_then(|it| it.strip_suffix('"'));
            quoted.unwrap_or(text)
        });
        let is_plain = |byte: u8| byte.is_ascii_alphanumeric() || b"'()+_,-./:=? ".contains(&byte);
        match text {
            Some(text)
                if (1..=BOUNDARY_MAX).contains(&text.len())
                    && text.bytes().all(is_plain)
                    && !text.ends_with(' ') =>
            {
                Ok(Self([b"--", text.as_bytes()].concat()))
            }
            _ => Err(malformed("its content type must have one valid boundary")),
        }
    }

    /// Returns the form with another field before all others.
    pub(super) fn with_first_field(&self, body: &[u8], name: &str, value: &str) -> Vec<u8> {
        let head =
            format!("\r\nContent-Disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n");
        let body = body.strip_prefix(b"\r\n").unwrap_or(body);
        [&self.0, head.as_bytes(), body].concat()
    }

    /// Returns the text of the first field with this name; `None` if it is blank or the form is invalid.
    pub fn text<'a>(&self, body: &'a [u8], name: &str) -> Option<&'a str> {
        let mut fields = self.fields(body).ok()?.into_iter();
        let field = fields.find(|field| field.name == name && !field.is_file)?;
        std::str::from_utf8(&body[field.value])
            .ok()
            .filter(|text| !text.trim().is_empty())
    }

    /// Returns where the value of each field but `model` is.
    pub fn values(&self, body: &[u8]) -> Result<Vec<Range<usize>>, RequestBodyError> {
        Ok(self
            .fields(body)?
            .into_iter()
            .filter(|it| it.name != "model")
            .map(|it| it.value)
            .collect())
    }

    /// Returns the fields in their order.
    pub(super) fn fields<'a>(
        &self,
        body: &'a [u8],
    ) -> Result<Vec<FormField<'a>>, RequestBodyError> {
        let mut fields: Vec<FormField<'a>> = Vec::new();
        // The field whose end is not found yet.
        let mut open: Option<FormField<'a>> = None;
        for at in memchr::memmem::find_iter(body, &self.0) {
            let before = &body[..at];
            match open.take() {
                // RFC 2046 allows any preamble. Clients send at most a line break.
                None if !matches!(before, b"" | b"\r\n") => {
                    return Err(malformed("it must begin with its boundary"));
                }
                None => {}
                Some(mut field) => {
                    let end = before.strip_suffix(b"\r\n").map(<[u8]>::len);
                    match end.filter(|end| *end >= field.value.start) {
                        Some(end) => field.value.end = end,
                        None => return Err(of_field(field.name, "it contains the boundary")),
                    }
                    fields.push(field);
                }
            }
            let after = &body[at + self.0.len()..];
            if let Some(rest) = after.strip_prefix(b"--") {
                return if rest.trim_ascii().is_empty() {
                    Ok(fields)
                } else {
                    Err(malformed("something follows its end"))
                };
            }
            let Some(after) = after.strip_prefix(b"\r\n") else {
                return Err(malformed("a boundary is followed by other text"));
            };
            if fields.len() == FIELDS_MAX {
                return Err(malformed("it has more than 1000 fields"));
            }
            open = Some(field(after, body.len() - after.len())?);
        }
        match open {
            Some(field) => Err(of_field(field.name, "it does not end")),
            None => Err(malformed("it must begin with its boundary")),
        }
    }
}

/// Reads the head of the field that begins at `start`.
fn field(text: &[u8], start: usize) -> Result<FormField<'_>, RequestBodyError> {
    let window = &text[..text.len().min(HEAD_MAX)];
    let end = memchr::memmem::find(window, b"\r\n\r\n")
        .ok_or_else(|| malformed("the head of a field does not end, or is too long"))?;
    let head = std::str::from_utf8(&text[..end])
        .map_err(|_| malformed("the head of a field is not UTF-8"))?;
    let mut disposition = None;
    let mut problem = None;
    for line in head.split("\r\n") {
        let (name, value) = line.split_once(':').unwrap_or((line, ""));
        let is_name = |byte: u8| byte.is_ascii_graphic();
        if name.is_empty() || !name.bytes().all(is_name) || value.contains(['\r', '\n', '\0']) {
            return Err(malformed("the head of a field has an invalid line"));
        }
        let value = value.trim();
        if name.eq_ignore_ascii_case("content-disposition") {
            if disposition.replace(value).is_some() {
                return Err(malformed("a field has two names"));
            }
        } else if name.eq_ignore_ascii_case("content-type")
            && value.to_ascii_lowercase().starts_with("multipart/")
        {
            problem = Some("a form inside a form is not supported");
        } else if name.eq_ignore_ascii_case("content-transfer-encoding")
            && !["binary", "8bit", "7bit"].contains(&&*value.to_ascii_lowercase())
        {
            problem = Some("it must not have a transfer encoding");
        }
    }
    let named = disposition.and_then(names);
    let (name, is_file) = named.ok_or_else(|| malformed("a field has no valid name"))?;
    match problem {
        Some(why) => Err(of_field(name, why)),
        None => Ok(FormField {
            name,
            is_file,
            value: start + end + 4..start + end + 4,
        }),
    }
}

/// Reads `form-data; name="file"; filename="a.png"`: the name, and if there is a file name.
/// `None` if servers could differ about them.
fn names(disposition: &str) -> Option<(&str, bool)> {
    let (kind, mut rest) = disposition.split_once(';')?;
    if !kind.trim().eq_ignore_ascii_case("form-data") {
        return None;
    }
    let (mut name, mut is_file) = (None, false);
    loop {
        let (key, after) = rest.split_once('=')?;
        let after = after.trim_start();
        let (value, after) = match after.strip_prefix('"') {
            Some(text) => {
                let end = closing_quote(text)?;
                (&text[..end], &text[end + 1..])
            }
            None => after.split_at(after.find(';').unwrap_or(after.len())),
        };
        match key.trim().to_ascii_lowercase().as_str() {
            "name" if name.is_none() && !value.is_empty() && !value.contains('\\') => {
                name = Some(value.trim());
            }
            "filename" | "filename*" => {
                // An escaped quote may also end the value, where a name would follow.
                if value.contains("\\\"") && value.to_ascii_lowercase().contains("name") {
                    return None;
                }
                is_file = true;
            }
            "name" | "name*" => return None,
            _ => {}
        }
        let after = after.trim_start();
        match after.strip_prefix(';') {
            Some(next) if !next.trim().is_empty() => rest = next,
            Some(_) => break,
            None if after.is_empty() => break,
            None => return None,
        }
    }
    name.map(|name| (name, is_file))
}

/// The offset of the quote that ends a text. One after a backslash does not.
fn closing_quote(text: &str) -> Option<usize> {
    let mut quotes = text.match_indices('"').map(|(at, _)| at);
    quotes.find(|at| !text[..*at].ends_with('\\'))
}

fn malformed(why: &'static str) -> RequestBodyError {
    RequestBodyError::Form { field: None, why }
}

pub(super) fn of_field(name: &str, why: &'static str) -> RequestBodyError {
    RequestBodyError::Form {
        field: Some(name.chars().take(64).collect()),
        why,
    }
}

#[cfg(test)]
mod tests;
