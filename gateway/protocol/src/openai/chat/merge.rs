//! Merges the chat completions of several rounds into one.

use serde_json::{Map, Value, json};

use super::read_response::CallNames;
use crate::conversation::Event;
use crate::conversation::merge::{HiddenTools, ResponseMerger, add_delta, field, relay_event};
use crate::{JsonObject, openai};

/// The fields of a message that its provider wants back with the results of calls.
const REASONING: [&str; 3] = ["reasoning_content", "reasoning", "reasoning_details"];

/// Merges chat completions, streamed or not.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    hidden: HiddenTools,
    /// The id of the first round, which all chunks get.
    id: Option<String>,
    /// The text of the earlier rounds.
    text: String,
    /// Their `annotations` and `images`.
    lists: Map<String, Value>,
    /// The next free index of `reasoning_details`: clients join pieces with the same one.
    details: u64,
    is_merged: bool,
    round: Round,
}

#[derive(Debug, Default)]
struct Round {
    text: String,
    reasoning: Map<String, Value>,
    /// The next free index of `reasoning_details` after this round.
    details: u64,
    calls: CallNames,
    /// Pieces of calls whose name has not arrived, with the place of their call.
    unnamed: Vec<(usize, Value)>,
    usage: Value,
    /// The chunk that has the `finish_reason`, else the latest with a choice.
    last: Option<String>,
    finish_reason: Option<String>,
    /// A later chunk that has nothing but the usage.
    usage_chunk: Option<String>,
}

impl Merger {
    pub(crate) fn new(hidden: HiddenTools) -> Self {
        Merger {
            hidden,
            ..Merger::default()
        }
    }

    /// Reads a message or a delta, and changes it to what the client gets.
    fn edit_message(&mut self, message: &mut JsonObject<'_>) {
        self.round.text.push_str(&text(field(message, "content")));
        for name in REASONING {
            let value = field(message, name);
            if !value.is_null() {
                let known = self.round.reasoning.entry(name);
                add_delta(known.or_insert(Value::Null), value);
            }
        }
        message.edit_items("reasoning_details", |details| {
            for detail in details {
                if let Some(index) = shift(detail, "index", self.details) {
                    self.round.details = self.round.details.max(index.saturating_add(1));
                }
            }
        });
        message.edit_items("annotations", |annotations| {
            let before = self.text.chars().count() as u64;
            for annotation in annotations {
                annotation.edit_object("url_citation", |citation| {
                    shift(citation, "start_index", before);
                    shift(citation, "end_index", before);
                });
            }
        });
    }

    /// The calls or pieces of calls that the client gets, with its indexes.
    fn shown_calls(&mut self, message: &JsonObject<'_>, is_delta: bool) -> Vec<Value> {
        let Some(calls) = message.value("tool_calls") else {
            return Vec::new();
        };
        let places = self.round.calls.read(calls.as_bytes());
        let calls: Vec<Value> = serde_json::from_str(calls).unwrap_or_default();
        self.round.unnamed.extend(places.into_iter().zip(calls));
        let names = self.round.calls.names();
        let is_shown = |name: &Option<&str>| name.is_some_and(|it| !self.hidden.contains(it));
        let pieces = self
            .round
            .unnamed
            .extract_if(.., |(at, _)| names[*at].is_some());
        let pieces = pieces.filter(|(at, call)| call.is_object() && is_shown(&names[*at]));
        let pieces = pieces.map(|(at, mut call)| {
            if is_delta {
                call["index"] = names[..at].iter().filter(|it| is_shown(it)).count().into();
            }
            call
        });
        pieces.collect()
    }

    fn hide_calls(&mut self, message: &mut JsonObject<'_>, is_delta: bool) {
        let shown = self.shown_calls(message, is_delta);
        if Value::from(shown.as_slice()) == field(message, "tool_calls") {
            return;
        }
        match shown.is_empty() {
            true if message.value("tool_calls").is_some() => drop(message.take("tool_calls")),
            true => {}
            false => message.set("tool_calls", Value::from(shown).to_string()),
        }
    }

    /// A model that has only called hidden tools waits for nothing from the client.
    fn finish_reason<'a>(&self, reason: Option<&'a str>) -> &'a str {
        let names = self.round.calls.names().into_iter().flatten();
        let has_shown = names.into_iter().any(|name| !self.hidden.contains(name));
        match reason {
            Some("tool_calls") | None if !has_shown => "stop",
            reason => reason.unwrap_or("tool_calls"),
        }
    }

    /// Changes a choice of a chunk. Returns true if the client needs it now.
    fn edit_choice(&mut self, choice: &mut JsonObject<'_>) -> bool {
        let reason = choice.text("finish_reason").filter(|it| !it.is_empty());
        let mut is_spent = reason.is_some();
        if reason.is_some() {
            self.round.finish_reason = reason;
            choice.set("finish_reason", "null");
        }
        let mut has_content = false;
        choice.edit_object("delta", |delta| {
            is_spent |= delta.value("tool_calls").is_some();
            self.edit_message(delta);
            self.hide_calls(delta, true);
            // The SDKs would append it to the first one.
            is_spent |= self.is_merged && delta.take("role").is_some();
            has_content = delta.iter().any(|(_, it)| !matches!(it, "null" | r#""""#));
        });
        has_content || !is_spent
    }
}

impl ResponseMerger for Merger {
    fn read_event(&mut self, event: &Event<'_>, out: &mut String) {
        let Ok(mut chunk) = JsonObject::parse(event.data) else {
            return;
        };
        let id = chunk.value("id").filter(|id| *id != r#""""#);
        if let Some(id) = id.map(str::to_owned) {
            chunk.set("id", self.id.get_or_insert(id).clone());
        }
        let has_usage = chunk.value("usage").is_some();
        if has_usage {
            self.round.usage = field(&chunk, "usage");
            chunk.set("usage", "null");
        }
        let (had_finished, mut is_needed) = (self.round.finish_reason.is_some(), None);
        chunk.edit_items("choices", |choices| {
            for choice in choices {
                is_needed = Some(self.edit_choice(choice)).max(is_needed);
            }
        });
        let text = chunk.to_string();
        match is_needed {
            None if has_usage => return self.round.usage_chunk = Some(text),
            Some(_) if !had_finished => self.round.last = Some(text.clone()),
            _ => {}
        }
        if is_needed != Some(false) {
            relay_event(out, event.name, &text);
        }
    }

    fn read_document(&mut self, document: &str) {
        self.round.last = JsonObject::edited(document, |completion| {
            self.round.usage = field(completion, "usage");
            completion.edit_items("choices", |choices| {
                for choice in choices {
                    choice.edit_object("message", |message| {
                        self.edit_message(message);
                        self.hide_calls(message, false);
                        for name in ["annotations", "images"] {
                            let known = self.lists.entry(name).or_insert(Value::Null);
                            add_delta(known, field(message, name));
                        }
                    });
                }
            });
        });
    }

    fn usage(&self) -> Value {
        self.round.usage.clone()
    }

    fn next_round(&mut self, _: &mut JsonObject<'_>, history: &mut Vec<Value>) {
        let round = std::mem::take(&mut self.round);
        self.is_merged = true;
        self.text.push_str(&round.text);
        self.details = self.details.max(round.details);
        if let Some(Value::Object(message)) = history.first_mut() {
            message.extend(round.reasoning);
            if let Some(Value::Array(details)) = message.get_mut("reasoning_details") {
                details.dedup_by(join_details);
            }
        }
    }

    fn end_stream(&mut self, usage: Option<&Value>, out: &mut String) {
        let reason = self.finish_reason(self.round.finish_reason.as_deref());
        let chunks = [&self.round.last, &self.round.usage_chunk].map(Option::as_deref);
        let [mut last, mut with_usage] = chunks.map(|it| JsonObject::parse(it?).ok());
        if let Some(last) = &mut last {
            let end = json!([{"index": 0, "delta": {}, "finish_reason": reason}]);
            last.set("choices", end.to_string());
        }
        let usage = Some(usage.unwrap_or(&self.round.usage)).filter(|it| !it.is_null());
        if let (Some(chunk), Some(usage)) = (with_usage.as_mut().or(last.as_mut()), usage) {
            chunk.set("usage", usage.to_string());
        }
        for chunk in [last, with_usage].into_iter().flatten() {
            relay_event(out, "", &chunk.to_string());
        }
        relay_event(out, "", "[DONE]");
    }

    fn end_document(&mut self, document: &str, usage: Option<&Value>) -> Option<String> {
        let edited = self.round.last.take();
        let merged = JsonObject::edited(edited.as_deref().unwrap_or(document), |completion| {
            completion.edit_items("choices", |choices| {
                let Some(choice) = choices.first_mut() else {
                    return;
                };
                let reason = choice.text("finish_reason");
                let reason = self.finish_reason(reason.as_deref());
                if edited.is_some() {
                    choice.set("finish_reason", json!(reason).to_string());
                }
                if self.is_merged {
                    choice.edit_object("message", |message| self.add_earlier(message));
                }
            });
            if let Some(usage) = usage {
                completion.set("usage", usage.to_string());
            }
        });
        merged.or(edited)
    }

    fn stream_error(&self, _: &str, message: &str) -> String {
        openai::stream_error(message)
    }
}

impl Merger {
    fn add_earlier(&self, message: &mut JsonObject<'_>) {
        if !self.text.is_empty() {
            let text = Value::from(format!("{}{}", self.text, self.round.text));
            message.set("content", text.to_string());
        }
        for name in ["annotations", "images"] {
            if let Some(list) = self.lists.get(name).filter(|list| list.is_array()) {
                message.set(name, list.to_string());
            }
        }
    }
}

/// The text of a `content`, which Mistral divides into parts.
fn text(content: Value) -> String {
    match content {
        Value::String(text) => text,
        Value::Array(parts) => parts.iter().filter_map(|it| it["text"].as_str()).collect(),
        _ => String::new(),
    }
}

/// Adds to a field that is a number, and returns it.
fn shift(object: &mut JsonObject<'_>, name: &'static str, by: u64) -> Option<u64> {
    let number = field(object, name).as_u64()?.saturating_add(by);
    if by > 0 {
        object.set(name, number.to_string());
    }
    Some(number)
}

/// Appends a piece of `reasoning_details` to the one before it, if it continues that one.
fn join_details(piece: &mut Value, before: &mut Value) -> bool {
    let is_same = |name| piece[name] == before[name];
    if !piece["index"].is_u64() || !is_same("index") || !is_same("type") {
        return false;
    }
    let fields = piece.as_object_mut().map(std::mem::take);
    for (name, value) in fields.into_iter().flatten() {
        match name.as_str() {
            "text" | "summary" | "data" | "signature" => add_delta(&mut before[name], value),
            _ if before[&name].is_null() => before[name] = value,
            _ => {}
        }
    }
    true
}
