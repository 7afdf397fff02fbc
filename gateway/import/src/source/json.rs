//! Parses JSON and keeps the digits of numbers and the line of each value.

use std::fmt;

use serde::Deserialize;
use serde::de::{MapAccess, Visitor};
use serde_json::value::RawValue;

use super::{Bare, SourceNode, Value};
use crate::ImportError;

/// Parses JSON.
pub(crate) fn json(text: &str) -> Result<SourceNode, ImportError> {
    let raw: &RawValue = serde_json::from_str(text).map_err(|error| explained(text, error))?;
    let breaks = text.match_indices('\n').map(|(index, _)| index).collect();
    let lines = Lines { text, breaks };
    SourceNode::root(bare(raw, &lines)?)
}

/// Common mistakes, by the text at the position of the error.
const MISTAKES: &[(&str, &str)] = &[
    ("//", "comments are not allowed"),
    ("/*", "comments are not allowed"),
    ("#", "comments are not allowed"),
    ("}", "trailing comma before `}`"),
    ("]", "trailing comma before `]`"),
    ("'", "strings must be in double quotes"),
    ("`", "remove the Markdown code fence"),
    ("NaN", "`NaN` is not a number"),
    ("Infinity", "`Infinity` is not a number"),
];

/// Replaces the parser's error by a clearer one if the mistake is a common one.
fn explained(text: &str, error: serde_json::Error) -> ImportError {
    if text.trim().is_empty() {
        return ImportError::At {
            line: 1,
            message: "the file is empty".to_owned(),
        };
    }
    let line = text.split('\n').nth(error.line().saturating_sub(1));
    let rest = line.and_then(|line| line.get(error.column().saturating_sub(1)..));
    let wants_more = !error.to_string().starts_with("trailing characters");
    let mistake = MISTAKES
        .iter()
        .find(|(start, _)| wants_more && rest.is_some_and(|rest| rest.starts_with(start)));
    match mistake {
        None => ImportError::Json(error),
        Some((_, why)) => ImportError::At {
            line: error.line(),
            message: format!("not valid JSON: {why}"),
        },
    }
}

/// Positions of the line breaks in a text.
struct Lines<'a> {
    text: &'a str,
    breaks: Vec<usize>,
}

impl Lines<'_> {
    /// Returns the line on which a part of the text starts, from 1.
    fn of(&self, part: &RawValue) -> usize {
        let start = part.get().as_ptr().addr() - self.text.as_ptr().addr();
        self.breaks.partition_point(|end| *end < start) + 1
    }
}

fn bare(raw: &RawValue, lines: &Lines<'_>) -> Result<Bare, ImportError> {
    let text = raw.get();
    let line = lines.of(raw);
    let value = match text.as_bytes().first() {
        Some(b'{') => {
            let Fields(fields) = serde_json::from_str(text)?;
            let mut entries: Vec<(String, Bare)> = Vec::with_capacity(fields.len());
            for (key, raw) in fields {
                if entries.iter().any(|(known, _)| *known == key) {
                    let message = format!("duplicate key `{key}`");
                    return Err(ImportError::At {
                        line: lines.of(raw),
                        message,
                    });
                }
                entries.push((key, bare(raw, lines)?));
            }
            Value::Map(entries)
        }
        Some(b'[') => {
            let items: Vec<&RawValue> = serde_json::from_str(text)?;
            let items = items.into_iter().map(|item| bare(item, lines));
            Value::List(items.collect::<Result<_, _>>()?)
        }
        Some(b'"') => Value::Text(serde_json::from_str(text)?),
        Some(b't' | b'f') => Value::Bool(serde_json::from_str(text)?),
        Some(b'n') | None => Value::Null,
        Some(_) => Value::Number(text.to_owned()),
    };
    Ok(Bare { value, line })
}

/// The fields of a JSON object in source order.
struct Fields<'a>(Vec<(String, &'a RawValue)>);

impl<'de: 'a, 'a> Deserialize<'de> for Fields<'a> {
    fn deserialize<D: serde::Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct InOrder;

        impl<'de> Visitor<'de> for InOrder {
            type Value = Fields<'de>;

            fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                f.write_str("an object")
            }

            fn visit_map<A: MapAccess<'de>>(self, mut map: A) -> Result<Fields<'de>, A::Error> {
                let mut fields = Vec::new();
                while let Some(field) = map.next_entry()? {
                    fields.push(field);
                }
                Ok(Fields(fields))
            }
        }

        deserializer.deserialize_map(InOrder)
    }
}
