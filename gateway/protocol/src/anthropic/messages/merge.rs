//! Merges the messages of several rounds into one.

use std::collections::BTreeMap;

use serde_json::Value;

use crate::conversation::Event;
use crate::conversation::merge::{
    HiddenTools, Indexes, ResponseMerger, add_delta, field, relay_event,
};
use crate::{JsonObject, anthropic, json_text};

/// Merges messages, streamed or not.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    hidden: HiddenTools,
    has_started: bool,
    indexes: Indexes,
    /// The blocks that the client gets, if the response is not streamed.
    content: Vec<String>,
    /// They come from more than one round.
    is_merged: bool,
    round: Round,
}

#[derive(Debug, Default)]
struct Round {
    /// All blocks, for the next request.
    blocks: BTreeMap<u64, Value>,
    usage: Value,
    container: Value,
    has_hidden_call: bool,
    has_shown_call: bool,
    /// The data of `message_delta` and `message_stop`.
    delta: Option<String>,
    stop: Option<String>,
}

impl Merger {
    pub(crate) fn new(hidden: HiddenTools) -> Self {
        Merger {
            hidden,
            ..Merger::default()
        }
    }

    /// Keeps a block. Returns true if the client does not see it.
    fn begin_block(&mut self, index: u64, block: Value) -> bool {
        let is_call = block["type"] == "tool_use";
        let name = block["name"].as_str();
        let is_hidden = is_call && name.is_some_and(|name| self.hidden.contains(name));
        self.round.has_hidden_call |= is_hidden;
        self.round.has_shown_call |= is_call && !is_hidden;
        self.round.blocks.insert(index, block);
        is_hidden
    }

    fn append(&mut self, index: u64, delta: Value) {
        let (Some(Value::Object(block)), Value::Object(delta)) =
            (self.round.blocks.get_mut(&index), delta)
        else {
            return;
        };
        for (name, value) in delta {
            let (name, value) = match name.as_str() {
                "type" => continue,
                "citation" => ("citations".to_owned(), Value::Array(vec![value])),
                _ => (name, value),
            };
            add_delta(block.entry(name).or_insert(Value::Null), value);
        }
    }

    /// The counts of `message_delta` replace those of `message_start`.
    fn count(&mut self, usage: Value) {
        let Value::Object(usage) = usage else { return };
        for (name, value) in usage.into_iter().filter(|(_, value)| !value.is_null()) {
            self.round.usage[name] = value;
        }
    }

    /// A model that has only called hidden tools waits for nothing from the client.
    fn correct_stop_reason(&self, end: &mut JsonObject<'_>) {
        let is_over = self.round.has_hidden_call && !self.round.has_shown_call;
        if is_over && end.text("stop_reason").as_deref() == Some("tool_use") {
            end.set("stop_reason", r#""end_turn""#);
        }
    }
}

impl ResponseMerger for Merger {
    fn read_event(&mut self, event: &Event<'_>, out: &mut String) {
        let Ok(mut data) = JsonObject::parse(event.data) else {
            return;
        };
        let index = field(&data, "index").as_u64().unwrap_or(0);
        let kind = data.text("type").unwrap_or_else(|| event.name.to_owned());
        let mut is_hidden = false;
        match kind.as_str() {
            "message_start" => {
                let message = field(&data, "message");
                self.count(message["usage"].clone());
                self.round.container = message["container"].clone();
                if std::mem::replace(&mut self.has_started, true) {
                    return;
                }
            }
            "content_block_start" => {
                is_hidden = self.begin_block(index, field(&data, "content_block"));
            }
            "content_block_delta" => self.append(index, field(&data, "delta")),
            "message_delta" => {
                self.count(field(&data, "usage"));
                add_delta(
                    &mut self.round.container,
                    field(&data, "delta")["container"].clone(),
                );
                self.round.delta = Some(event.data.to_owned());
                return;
            }
            "message_stop" => {
                self.round.stop = Some(event.data.to_owned());
                return;
            }
            _ => {}
        }
        if kind.starts_with("content_block_") {
            let Some(shown) = self.indexes.get(index, is_hidden) else {
                return;
            };
            data.set("index", shown.to_string());
        }
        relay_event(out, &kind, &data.to_string());
    }

    fn read_document(&mut self, document: &str) {
        let Ok(message) = JsonObject::parse(document) else {
            return;
        };
        self.count(field(&message, "usage"));
        self.round.container = field(&message, "container");
        for (index, block) in (0..).zip(message.items("content")) {
            if !self.begin_block(index, block.parse().unwrap_or_default()) {
                self.content.push(block);
            }
        }
    }

    fn usage(&self) -> Value {
        self.round.usage.clone()
    }

    fn next_round(&mut self, request: &mut JsonObject<'_>, history: &mut Vec<Value>) {
        self.indexes.next_round();
        self.is_merged = true;
        let Round {
            blocks, container, ..
        } = std::mem::take(&mut self.round);
        // Code that has called a tool goes on in its container.
        if let Some(id) = container["id"].as_str().map(json_text) {
            if request
                .value("container")
                .is_some_and(|it| it.starts_with('{'))
            {
                request.edit_object("container", |container| container.set("id", id))
            } else {
                request.set("container", id)
            }
        }
        let is_lost = |block: &Value| match block["type"].as_str() {
            Some("thinking" | "redacted_thinking" | "tool_use") => false,
            Some("text") => block["citations"].is_array(),
            _ => true,
        };
        let content = history.first_mut().and_then(|it| it.get_mut("content"));
        if let Some(Value::Array(content)) = content
            && blocks.values().any(is_lost)
        {
            // The results have the ids of the calls that were written.
            let written = std::mem::take(content).into_iter();
            let mut calls = written.filter(|block| block["type"] == "tool_use");
            content.extend(
                blocks
                    .into_values()
                    .filter_map(|block| match block["type"].as_str() {
                        Some("tool_use") => calls.next(),
                        Some("text") if block["text"] == "" => None,
                        _ => Some(with_input(block)),
                    }),
            );
        }
    }

    fn end_stream(&mut self, usage: Option<&Value>, out: &mut String) {
        let delta = self.round.delta.take();
        let delta = delta.as_deref().map(JsonObject::parse);
        if let Some(Ok(mut data)) = delta {
            data.edit_object("delta", |end| self.correct_stop_reason(end));
            if let Some(usage) = usage {
                data.set("usage", usage.to_string());
            }
            relay_event(out, "message_delta", &data.to_string());
        }
        let stop = self.round.stop.as_deref();
        relay_event(
            out,
            "message_stop",
            stop.unwrap_or(r#"{"type":"message_stop"}"#),
        );
    }

    fn end_document(&mut self, document: &str, usage: Option<&Value>) -> Option<String> {
        JsonObject::edited(document, |message| {
            if self.is_merged || self.round.has_hidden_call {
                message.set_items("content", &self.content);
            }
            self.correct_stop_reason(message);
            if let Some(usage) = usage {
                message.set("usage", usage.to_string());
            }
        })
    }

    fn stream_error(&self, request_id: &str, message: &str) -> String {
        anthropic::stream_error(request_id, message)
    }
}

/// Turns the streamed input of a hosted tool's call into the object that a request has.
fn with_input(mut block: Value) -> Value {
    if let Some(fields) = block.as_object_mut()
        && let Some(Value::String(text)) = fields.remove("partial_json")
        && let Ok(input) = text.parse()
    {
        fields.insert("input".to_owned(), input);
    }
    block
}
