//! Reads single raw values of a request body.
//!
//! A value of the wrong type is an error that names the field.

use std::borrow::Cow;
use std::ops::Range;

use super::RequestBodyError;
use crate::json_index::RawJson;
use crate::json_view;

/// The number of prompts of a legacy completion, at least 1. A list of numbers is the tokens of one.
pub(super) fn prompts(prompt: Option<RawJson<'_>>) -> u64 {
    let items = json_view::items(prompt.map_or(&[], |raw| raw.get().as_bytes()));
    let prompts = items.filter(|item| matches!(item.first(), Some(b'"' | b'[')));
    (prompts.count() as u64).max(1)
}

/// Returns true if a document starts like an object.
pub(super) fn is_object(text: &str) -> bool {
    text.trim_ascii_start().starts_with('{')
}

/// The model's name and the span of its value, quotes included.
pub(super) fn model(
    value: Option<RawJson<'_>>,
) -> Result<(Cow<'_, str>, Range<usize>), RequestBodyError> {
    let value = value.ok_or(RequestBodyError::MissingModel)?;
    // Half a surrogate pair is valid JSON but no text.
    let string = Some(value).filter(|it| it.get().starts_with('"'));
    let name = string
        .and_then(|it| it.string().ok())
        .ok_or(RequestBodyError::WrongType {
            field: "model",
            expected: "a string",
        })?;
    if name.is_empty() {
        return Err(RequestBodyError::MissingModel);
    }
    Ok((name, value.range()))
}

/// `true`, `false`, or nothing for absent and `null`.
pub(super) fn flag(
    field: &'static str,
    value: Option<RawJson<'_>>,
) -> Result<Option<bool>, RequestBodyError> {
    match value.map(RawJson::get) {
        None | Some("null") => Ok(None),
        Some("true") => Ok(Some(true)),
        Some("false") => Ok(Some(false)),
        Some(_) => Err(RequestBodyError::WrongType {
            field,
            expected: "a boolean",
        }),
    }
}

/// A whole number, saturating; nothing for absent, `null` and negative ones.
pub(super) fn count(
    field: &'static str,
    value: Option<RawJson<'_>>,
) -> Result<Option<u64>, RequestBodyError> {
    let text = match value.map(RawJson::get) {
        None | Some("null") => return Ok(None),
        Some(text) => text,
    };
    let (negative, digits) = match text.strip_prefix('-') {
        Some(digits) => (true, digits),
        None => (false, text),
    };
    if digits.is_empty() || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return Err(RequestBodyError::WrongType {
            field,
            expected: "an integer",
        });
    }
    if negative {
        return Ok(None);
    }
    // Only digits are left, so the one error is too many of them.
    Ok(Some(digits.parse().unwrap_or(u64::MAX)))
}

/// Decodes a string that the gateway has to understand.
pub(super) fn text(value: RawJson<'_>) -> Result<Cow<'_, str>, RequestBodyError> {
    value.string().map_err(|error| super::not_json(&error))
}

/// Finds a field that has one of these spellings.
pub(super) fn unique<'a>(
    object: RawJson<'a>,
    field: &'static str,
    spellings: &[&str],
) -> Result<Option<RawJson<'a>>, RequestBodyError> {
    let mut found = None;
    for (name, value) in object.fields() {
        if spellings.contains(&&*text(name)?) {
            set_once(field, &mut found, value)?;
        }
    }
    Ok(found)
}

/// Refuses a second value, because servers differ in which one they use.
pub(super) fn set_once<'a>(
    field: &'static str,
    known: &mut Option<RawJson<'a>>,
    value: RawJson<'a>,
) -> Result<(), RequestBodyError> {
    match known.replace(value) {
        Some(_) => Err(RequestBodyError::DuplicateField { field }),
        None => Ok(()),
    }
}

/// The deepest nesting that is searched for models and files.
pub(super) const SEARCH_DEPTH: usize = 128;

/// Returns the depth of the values within one, for searches that recurse.
pub(super) fn deeper(depth: usize) -> Result<usize, RequestBodyError> {
    let limit = SEARCH_DEPTH;
    (depth <= limit)
        .then_some(depth + 1)
        .ok_or(RequestBodyError::TooDeep { limit })
}
