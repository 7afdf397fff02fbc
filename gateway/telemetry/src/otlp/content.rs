//! Prompts and responses in traces, without what looks like a secret.

use std::sync::{Arc, LazyLock};

use bytes::Bytes;
use gateway_content::transcript::{self, Message};
use gateway_protocol::ApiOperation;
use gateway_protocol::json_index::JsonIndex;
use opentelemetry::KeyValue;
use regex::Regex;
use serde_json::{Value, json};

use crate::secret_detector::{self, REDACTED};
use crate::tool_redaction::ToolRedaction;

/// Always removed, besides secrets: e-mail addresses and card numbers. Compiling their Unicode classes
/// takes megabytes, so all configurations share the result.
static ALWAYS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
    [r"[\w.+-]+@[\w-]+\.[\w.-]+", r"\b\d(?:[ -]?\d){12,18}\b"]
        .map(|expression| Regex::new(expression).expect("a constant that the tests compile"))
});

/// Maximum length of one text, in bytes.
const TEXT_MAX: usize = 16 * 1024;

/// Older messages beyond this size are left out, because collectors limit the size of a span.
const MESSAGES_MAX: usize = 256 * 1024;

/// What is removed from prompts and responses.
#[derive(Clone, Debug, Default)]
pub struct Redaction(Vec<Regex>);

impl Redaction {
    /// `more`: regular expressions besides those that always apply.
    pub fn new(more: &[String]) -> Result<Self, regex::Error> {
        let mut all = ALWAYS.to_vec();
        for expression in more {
            all.push(Regex::new(expression)?);
        }
        Ok(Redaction(all))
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

    fn apply_within(&self, value: &mut Value) {
        match value {
            Value::String(text) => *text = self.apply(text),
            Value::Null => {}
            // As one text, so that names and numbers are covered.
            other => {
                let text = self.apply(&other.to_string());
                *other = serde_json::from_str(&text).unwrap_or(Value::String(text));
            }
        }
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
        let others = other.0.iter().map(Regex::as_str);
        self.0.iter().map(Regex::as_str).eq(others)
    }
}

/// The bodies of a request and of its response.
#[derive(Clone, Debug)]
pub struct Content {
    /// As its last destination has received it.
    pub request: Bytes,
    /// The index of `request`, if it is at hand.
    pub request_index: Option<JsonIndex>,
    /// The beginning of what the client has received, decoded.
    pub response: Bytes,
    /// Applies to messages too, because these repeat the results of tools.
    pub tool_redaction: Arc<ToolRedaction>,
    /// What [`Content::masked`] has yet to apply.
    pub mask: Option<Arc<dyn ContentMask>>,
}

/// Removes the values that guardrails mask. That takes time, so no request waits for it.
pub trait ContentMask: std::fmt::Debug + Send + Sync {
    fn apply(&self, content: &mut Content);
}

impl Content {
    /// Returns it as it may be stored or exported.
    #[must_use]
    pub fn masked(&self) -> Self {
        let mut masked = self.clone();
        if let Some(mask) = masked.mask.take() {
            mask.apply(&mut masked);
        }
        masked
    }

    pub fn size(&self) -> usize {
        self.request.len() + self.response.len()
    }

    /// The messages of the request and of the response.
    fn messages(&self, endpoint: ApiOperation) -> [Vec<Message>; 2] {
        let mut both = [
            transcript::input(endpoint, &self.request),
            transcript::output(endpoint, &self.response),
        ];
        both.iter_mut()
            .flatten()
            .for_each(|message| self.redact_tools(message));
        both
    }

    /// Removes from one of its messages what the redaction rules for tools match.
    pub fn redact_tools(&self, message: &mut Message) {
        if !self.tool_redaction.is_empty() {
            values(message).for_each(|value| self.tool_redaction.apply(value));
        }
    }

    /// The texts as attributes of the conventions.
    pub(super) fn attributes(
        &self,
        endpoint: ApiOperation,
        finish_reason: Option<&str>,
        redaction: &Redaction,
    ) -> Vec<KeyValue> {
        if endpoint == ApiOperation::Mcp {
            return self.tool_attributes(redaction);
        }
        let attribute = |name, messages: Vec<Message>, finish_reason: Option<&str>| {
            let (mut kept, mut size) = (Vec::new(), 0);
            for mut message in messages.into_iter().rev() {
                values(&mut message).for_each(|value| redaction.apply_within(value));
                let mut message = json!(message);
                if let Some(reason) = finish_reason {
                    message["finish_reason"] = reason.into();
                }
                let message = message.to_string();
                size += message.len();
                if size > MESSAGES_MAX {
                    break;
                }
                kept.push(message);
            }
            kept.reverse();
            (!kept.is_empty()).then(|| KeyValue::new(name, format!("[{}]", kept.join(","))))
        };
        let [input, output] = self.messages(endpoint);
        let output = attribute(
            "gen_ai.output.messages",
            output,
            finish_reason.or(Some("error")),
        );
        attribute("gen_ai.input.messages", input, None)
            .into_iter()
            .chain(output)
            .collect()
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

/// The values of the fields of all parts.
fn values(message: &mut Message) -> impl Iterator<Item = &mut Value> {
    message
        .parts
        .iter_mut()
        .filter_map(Value::as_object_mut)
        .flat_map(|part| part.values_mut())
}

#[cfg(test)]
mod tests;
