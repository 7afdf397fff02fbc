//! Prompts and responses in traces, without what looks like a secret.

use std::sync::Arc;

use bytes::Bytes;
use gateway_protocol::surrogates::to_unicode;
use gateway_protocol::{Endpoint, prompt_text, response_text};
use opentelemetry::KeyValue;
use regex::Regex;
use serde_json::{Value, json};

use crate::secret_detector::{self, REDACTED};
use crate::tool_redaction::ToolRedaction;

/// Always removed, besides secrets: e-mail addresses and card numbers.
const ALWAYS: [&str; 2] = [r"[\w.+-]+@[\w-]+\.[\w.-]+", r"\b\d(?:[ -]?\d){12,18}\b"];

/// Maximum length of one text, in bytes.
const TEXT_MAX: usize = 16 * 1024;

/// What is removed from prompts and responses.
#[derive(Clone, Debug, Default)]
pub struct Redaction(Vec<Regex>);

impl Redaction {
    /// `more`: regular expressions besides those that always apply.
    pub fn new(more: &[String]) -> Result<Self, regex::Error> {
        let all = ALWAYS.into_iter().chain(more.iter().map(String::as_str));
        Ok(Redaction(all.map(Regex::new).collect::<Result<_, _>>()?))
    }

    fn apply(&self, text: &str) -> String {
        let mut text = self.replace(&secret_detector::redact(text));
        if text.contains('\\') {
            text = self.replace_after_escapes(&text);
        }
        // Not before, or half of a secret could remain at the end.
        text.truncate(text.floor_char_boundary(TEXT_MAX));
        text
    }

    fn replace(&self, text: &str) -> String {
        let mut text = text.to_owned();
        for pattern in &self.0 {
            text = pattern.replace_all(&text, REDACTED).into_owned();
        }
        text
    }

    /// Results of tools are often JSON. To a pattern, the `n` of `\n` belongs to the next word.
    fn replace_after_escapes(&self, text: &str) -> String {
        let mut pieces = text.split('\\');
        let mut replaced = pieces.next().unwrap_or_default().to_owned();
        for piece in pieces {
            let length = if piece.starts_with('u') { 5 } else { 1 };
            let (escape, rest) = piece.split_at_checked(length).unwrap_or((piece, ""));
            replaced.push('\\');
            replaced.push_str(escape);
            replaced.push_str(&self.replace(rest));
        }
        replaced
    }
}

impl PartialEq for Redaction {
    fn eq(&self, other: &Self) -> bool {
        let texts = |all: &Self| {
            all.0
                .iter()
                .map(|it| it.as_str().to_owned())
                .collect::<Vec<_>>()
        };
        texts(self) == texts(other)
    }
}

/// The bodies of a request and of its response.
#[derive(Debug)]
pub struct Content {
    /// As the client sent it.
    pub request: Bytes,
    /// The beginning of the response, decoded.
    pub response: Vec<u8>,
    /// Applies to messages too, because these repeat the results of tools.
    pub tool_redaction: Arc<ToolRedaction>,
}

impl Content {
    pub(super) fn size(&self) -> usize {
        self.request.len() + self.response.len()
    }

    /// The texts as attributes of the conventions.
    pub(super) fn attributes(
        &self,
        endpoint: Endpoint,
        finish_reason: Option<&str>,
        redaction: &Redaction,
    ) -> Vec<KeyValue> {
        if endpoint == Endpoint::Mcp {
            return self.tool_attributes(redaction);
        }
        let part = |text: &str| {
            let text = redaction.apply(&self.tool_redaction.redacted(text));
            json!([{"type": "text", "content": text}])
        };
        let request: Value = serde_json::from_slice(&to_unicode(&self.request)).unwrap_or_default();
        let input: Vec<Value> = prompt_text(endpoint, &request)
            .iter()
            .map(|(role, text)| json!({"role": role, "parts": part(text)}))
            .collect();
        let mut output = String::new();
        for event in events(&to_unicode(&self.response)) {
            output.push_str(&response_text(endpoint, &event));
        }
        let mut attributes = Vec::new();
        if !input.is_empty() {
            let input = Value::from(input).to_string();
            attributes.push(KeyValue::new("gen_ai.input.messages", input));
        }
        if !output.is_empty() {
            let output = json!([{
                "role": "assistant",
                "parts": part(&output),
                "finish_reason": finish_reason.unwrap_or("error"),
            }]);
            attributes.push(KeyValue::new("gen_ai.output.messages", output.to_string()));
        }
        attributes
    }

    /// The arguments and the result of a tool.
    fn tool_attributes(&self, redaction: &Redaction) -> Vec<KeyValue> {
        let texts = [
            ("gen_ai.tool.call.arguments", &*self.request),
            ("gen_ai.tool.call.result", &*self.response),
        ];
        let texts = texts.into_iter().filter(|(_, text)| !text.is_empty());
        texts
            .map(|(name, text)| {
                KeyValue::new(name, redaction.apply(&String::from_utf8_lossy(text)))
            })
            .collect()
    }
}

/// The JSON documents of a response: one, or those of its events.
fn events(response: &[u8]) -> Vec<Value> {
    if let Ok(document) = serde_json::from_slice(response) {
        return vec![document];
    }
    let lines = response.split(|byte| matches!(byte, b'\n' | b'\r'));
    let data = lines.filter_map(|line| line.strip_prefix(b"data:"));
    data.filter_map(|data| serde_json::from_slice(data).ok())
        .collect()
}

#[cfg(test)]
mod tests;
