//! Removes what `mcp.redact` names from arguments and results of tools.

use std::collections::BTreeSet;

use regex::Regex;
use serde::de::IgnoredAny;
use serde_json::Value;

use crate::secret_detector::REDACTED;

/// Documents within texts of documents that are searched.
const NESTED_MAX: usize = 3;

/// What is removed from arguments and results of tools.
#[derive(Clone, Debug, Default)]
pub struct ToolRedaction {
    /// Names of fields, in lower case.
    fields: BTreeSet<String>,
    /// Finds these fields in a text that is not JSON as a whole: prose, lines, or a part that was cut off.
    fields_in_text: Option<Regex>,
    patterns: Vec<Regex>,
    /// True if clients do not get it either.
    pub is_for_clients: bool,
}

impl ToolRedaction {
    /// Compiles the patterns.
    ///
    /// # Errors
    /// One of them is not a regular expression.
    pub fn new(
        fields: &[String],
        patterns: &[String],
        is_for_clients: bool,
    ) -> Result<Self, regex::Error> {
        let names: Vec<String> = fields.iter().map(|name| regex::escape(name)).collect();
        let value = r#""(?:[^"\\]|\\.)*"?|-?[0-9][0-9.eE+-]*|([\[{])"#;
        let in_text = format!(r#"((?i:"(?:{})")\s*:\s*)(?:{value})"#, names.join("|"));
        let in_text = (!names.is_empty()).then(|| Regex::new(&in_text));
        Ok(ToolRedaction {
            fields_in_text: in_text.transpose()?,
            fields: fields.iter().map(|name| name.to_lowercase()).collect(),
            patterns: patterns
                .iter()
                .map(|it| Regex::new(it))
                .collect::<Result<_, _>>()?,
            is_for_clients,
        })
    }

    /// Returns true if nothing is removed.
    pub fn is_empty(&self) -> bool {
        self.fields.is_empty() && self.patterns.is_empty()
    }

    /// Removes it from a document.
    pub fn apply(&self, value: &mut Value) {
        self.apply_within(value, NESTED_MAX);
    }

    /// Returns a text without it.
    pub fn redacted(&self, text: &str) -> String {
        let mut text = text.to_owned();
        if !self.is_empty() {
            self.apply_to_text(&mut text, NESTED_MAX);
        }
        text
    }

    fn apply_within(&self, value: &mut Value, nested: usize) {
        match value {
            Value::Object(fields) => {
                for (name, value) in fields {
                    if self.fields.contains(&name.to_lowercase()) {
                        *value = REDACTED.into()
                    } else {
                        self.apply_within(value, nested)
                    }
                }
            }
            Value::Array(items) => {
                let items = items.iter_mut();
                items.for_each(|item| self.apply_within(item, nested));
            }
            Value::String(text) => self.apply_to_text(text, nested),
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// Many servers return JSON as a text.
    fn apply_to_text(&self, text: &mut String, nested: usize) {
        let may_be_json = nested > 0 && text.trim_start().starts_with(['{', '[']);
        if may_be_json && let Ok(mut document) = serde_json::from_str::<Value>(text) {
            let before = document.clone();
            self.apply_within(&mut document, nested - 1);
            if document != before {
                *text = document.to_string();
            }
            return;
        }
        if let Some(fields) = self.fields_in_text.as_ref().filter(|it| it.is_match(text)) {
            *text = without_fields(text, fields);
        }
        for pattern in &self.patterns {
            if pattern.is_match(text) {
                *text = pattern.replace_all(text, REDACTED).into_owned();
            }
        }
    }
}

/// Replaces the values of the fields in a text. An object or list that is cut off takes the rest with it.
fn without_fields(mut text: &str, fields: &Regex) -> String {
    let mut kept = String::new();
    while let Some(found) = fields.captures(text) {
        let field = found.get_match();
        kept.extend([&text[..field.start()], &found[1], "\"", REDACTED, "\""]);
        let end = found.get(2).map_or(field.end(), |bracket| {
            let mut values = serde_json::Deserializer::from_str(&text[bracket.start()..])
                .into_iter::<IgnoredAny>();
            match values.next() {
                Some(Ok(_)) => bracket.start() + values.byte_offset(),
                _ => text.len(),
            }
        });
        text = &text[end..];
    }
    kept + text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn fields_and_patterns_are_removed() {
        let texts = |all: &[&str]| all.iter().map(|it| (*it).to_owned()).collect::<Vec<_>>();
        let fields = texts(&["password"]);
        let redaction = ToolRedaction::new(&fields, &texts(&["[0-9]{4}"]), false);
        let redaction = redaction.expect("patterns");
        for (before, after) in [
            (
                json!({"Password": {"a": 1}}),
                json!({"Password": "[redacted]"}),
            ),
            (json!(["pin 1234", 1234]), json!(["pin [redacted]", 1234])),
            (
                json!("{\"password\":\"x\",\"n\":1}"),
                json!("{\"n\":1,\"password\":\"[redacted]\"}"),
            ),
            (json!("{ \"n\": 1 }"), json!("{ \"n\": 1 }")),
            (
                json!(r#"Found: {"Password": "a\"b", "n": 1}, {"password":-12} {"password":"cut"#),
                json!(concat!(
                    r#"Found: {"Password": "[redacted]", "n": 1}, {"password":"[redacted]"} "#,
                    r#"{"password":"[redacted]""#
                )),
            ),
            (
                json!(r#"{"password":{"a":"}"},"n":1} {"password":["cut"#),
                json!(r#"{"password":"[redacted]","n":1} {"password":"[redacted]""#),
            ),
            (json!("{not JSON 1234"), json!("{not JSON [redacted]")),
        ] {
            let mut value = before.clone();
            redaction.apply(&mut value);
            // The order of fields may change.
            let read = |value: &Value| {
                let text = value
                    .as_str()
                    .and_then(|text| serde_json::from_str::<Value>(text).ok());
                text.unwrap_or_else(|| value.clone())
            };
            assert_eq!(read(&value), read(&after), "{before}");
        }
        assert!(ToolRedaction::new(&[], &texts(&["("]), false).is_err());
    }
}
