//! Merges the responses of several rounds into one.

use serde_json::Value;

use crate::conversation::Event;
use crate::conversation::merge::{HiddenTools, Indexes, ResponseMerger, field, relay_event};
use crate::{JsonObject, json_text, json_view as view, openai};

/// Merges responses, streamed or not.
///
/// A stream keeps the id of its first round, because the official SDK raises an error if it changes.
/// Other responses have that of the last round, the only one that can be continued by its id.
#[derive(Debug, Default)]
pub(crate) struct Merger {
    hidden: HiddenTools,
    /// The id that the stream has begun with.
    id: Option<String>,
    is_merged: bool,
    sequence_number: u64,
    indexes: Indexes,
    /// What the client gets of the earlier rounds.
    earlier: Vec<String>,
    round: Round,
}

#[derive(Debug, Default)]
struct Round {
    output: Vec<String>,
    usage: Value,
    /// The type and the data of the last event.
    end: Option<(String, String)>,
}

impl Merger {
    pub(crate) fn new(hidden: HiddenTools) -> Self {
        Merger {
            hidden,
            ..Merger::default()
        }
    }

    fn hides(&self, item: &str) -> bool {
        let text = |name| view::field(item.as_bytes(), name).and_then(view::owned_text);
        kind(item) == b"function_call"
            && text(b"namespace").is_none()
            && text(b"name").is_some_and(|name| self.hidden.contains(&name))
    }

    /// The items of this round that the client gets.
    fn shown(&self) -> Vec<String> {
        let output = self.round.output.iter();
        let mut shown: Vec<String> = output.filter(|item| !self.hides(item)).cloned().collect();
        if shown.len() < self.round.output.len() {
            // A client that returns reasoning without the item behind it is refused.
            let last = shown.iter().rposition(|item| kind(item) != b"reasoning");
            shown.truncate(last.map_or(0, |at| at + 1));
        }
        shown
    }

    fn relay(&mut self, kind: &str, mut data: JsonObject<'_>, out: &mut String) {
        if let Some(id) = self.id.as_deref().filter(|_| self.is_merged) {
            data.edit_object("response", |response| response.set("id", json_text(id)));
        }
        if data.value("sequence_number").is_some() {
            data.set("sequence_number", self.sequence_number.to_string());
        }
        self.sequence_number += 1;
        relay_event(out, kind, &data.to_string());
    }

    /// Turns the response of the last round into that of all.
    fn complete(&self, response: &mut JsonObject<'_>, usage: Option<&Value>) {
        let shown = self.shown();
        if self.is_merged || shown.len() < self.round.output.len() {
            response.set_items("output", &[&self.earlier[..], &shown].concat());
        }
        if let Some(usage) = usage {
            response.set("usage", usage.to_string());
        }
    }
}

impl ResponseMerger for Merger {
    fn read_event(&mut self, event: &Event<'_>, out: &mut String) {
        let Ok(mut data) = JsonObject::parse(event.data) else {
            return;
        };
        let kind = data.text("type").unwrap_or_else(|| event.name.to_owned());
        match kind.as_str() {
            "response.created" | "response.in_progress" | "response.queued" => {
                if self.is_merged {
                    return;
                }
                self.id = field(&data, "response")["id"].as_str().map(str::to_owned);
            }
            "response.completed" | "response.incomplete" => {
                self.read_document(data.value("response").unwrap_or_default());
                self.round.end = Some((kind, event.data.to_owned()));
                return;
            }
            "response.output_item.done" => {
                let item = data.value("item").map(str::to_owned);
                self.round.output.extend(item);
            }
            _ => {}
        }
        if let Some(index) = field(&data, "output_index").as_u64() {
            let is_hidden = data.value("item").is_some_and(|item| self.hides(item));
            let Some(shown) = self.indexes.get(index, is_hidden) else {
                return;
            };
            data.set("output_index", shown.to_string());
        }
        self.relay(&kind, data, out);
    }

    fn read_document(&mut self, document: &str) {
        let Ok(response) = JsonObject::parse(document) else {
            return;
        };
        self.round.usage = field(&response, "usage");
        // Some servers do not repeat the items at the end of a stream.
        let output = response.items("output");
        if !output.is_empty() {
            self.round.output = output;
        }
    }

    fn usage(&self) -> Value {
        self.round.usage.clone()
    }

    fn next_round(&mut self, request: &mut JsonObject<'_>, history: &mut Vec<Value>) {
        self.indexes.next_round();
        self.is_merged = true;
        self.earlier.append(&mut self.shown());
        let output = std::mem::take(&mut self.round).output;
        let is_hosted =
            |item: &String| !matches!(kind(item), b"message" | b"reasoning" | b"function_call");
        // Without hosted tools, the written items do: they have no ids, so any account accepts them.
        if output.iter().any(is_hosted) {
            history.retain(|item| item["type"] == "function_call_output");
            history.splice(..0, output.iter().filter_map(|item| item.parse().ok()));
        }
        continue_input(request, history);
    }

    fn end_stream(&mut self, usage: Option<&Value>, out: &mut String) {
        if let Some((kind, data)) = self.round.end.take()
            && let Ok(mut data) = JsonObject::parse(&data)
        {
            data.edit_object("response", |response| self.complete(response, usage));
            self.relay(&kind, data, out);
        }
    }

    fn end_document(&mut self, document: &str, usage: Option<&Value>) -> Option<String> {
        JsonObject::edited(document, |response| self.complete(response, usage))
    }

    fn stream_error(&self, request_id: &str, message: &str) -> String {
        let position = (self.sequence_number, self.id.as_deref());
        openai::responses_stream_error(request_id, message, position)
    }
}

/// Prepares the `input` of a request and the items that are appended to it for the next round.
fn continue_input(request: &mut JsonObject<'_>, history: &mut Vec<Value>) {
    if request.value("conversation").is_some() {
        // The provider has added the round's input and output to it.
        request.take("input");
        history.retain(|item| item["type"] == "function_call_output");
    } else if let Some(text) = request.value("input").filter(|it| it.starts_with('"')) {
        request.set("input", format!(r#"[{{"role":"user","content":{text}}}]"#));
    }
    let is_unsigned = |it: &Value| it["type"] == "reasoning" && it["encrypted_content"].is_null();
    if request.value("store") == Some("false") && history.iter().any(is_unsigned) {
        // The provider cannot look it up, and an item with its id requires the reasoning before it.
        history.retain(|item| !is_unsigned(item));
        for item in history.iter_mut().filter_map(Value::as_object_mut) {
            item.remove("id");
        }
    }
}

fn kind(item: &str) -> &[u8] {
    let kind = view::field(item.as_bytes(), b"type").and_then(view::text);
    kind.unwrap_or_default()
}
