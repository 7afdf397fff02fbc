//! The requests of a test as a client of each protocol writes them, and what it reads from the responses.

use std::collections::BTreeMap;

use gateway_protocol::percent_encoded;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// Leaves a reasoning model room for a short response.
pub(super) const MAX_TOKENS: u64 = 512;

const TOOL: &str = "get_weather";
const TOOL_RESULT: &str = "Sunny, 21 degrees.";

/// The protocol of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    Chat,
    Responses,
    Messages,
    Gemini,
}

/// What a client has read from a response or a stream.
#[derive(Default)]
pub(super) struct Reply {
    pub(super) text: String,
    /// By their index in the response.
    calls: BTreeMap<u64, Call>,
    pub(super) is_complete: bool,
    pub(super) error: Option<String>,
}

/// A call of a tool, or the part of one that an event has.
#[derive(Default)]
struct Call {
    name: String,
    arguments: String,
}

impl Reply {
    /// Returns true if the model has called the tool, or why a client cannot use the call.
    pub(super) fn has_call(&self) -> Result<bool, &'static str> {
        if self.calls.is_empty() && self.text.contains(TOOL) && self.text.contains('{') {
            return Err("the call has arrived as text; check the server's parser for tools");
        }
        for call in self.calls.values() {
            let arguments: Value = serde_json::from_str(&call.arguments).unwrap_or_default();
            if call.name != TOOL || arguments.get("city").is_none() {
                return Err("the call has a wrong name or invalid arguments");
            }
        }
        Ok(!self.calls.is_empty())
    }
}

impl Protocol {
    pub(super) const ALL: [Self; 4] = [Self::Chat, Self::Responses, Self::Messages, Self::Gemini];

    pub fn as_str(self) -> &'static str {
        match self {
            Self::Chat => "chat",
            Self::Responses => "responses",
            Self::Messages => "messages",
            Self::Gemini => "gemini",
        }
    }

    pub(super) fn path(self, model: &str, stream: bool) -> String {
        let method = if stream {
            "streamGenerateContent?alt=sse"
        } else {
            "generateContent"
        };
        match self {
            Self::Chat => "/v1/chat/completions".to_owned(),
            Self::Responses => "/v1/responses".to_owned(),
            Self::Messages => "/v1/messages".to_owned(),
            Self::Gemini => format!("/genai/v1beta/models/{}:{method}", percent_encoded(model)),
        }
    }

    pub(super) fn request(self, model: &str, stream: bool, has_tool: bool) -> Value {
        let text = if has_tool {
            "What is the weather in Oslo? Use the tool."
        } else {
            "Say hello."
        };
        let messages = json!([{"role": "user", "content": text}]);
        let mut body = match self {
            Self::Chat | Self::Messages => {
                json!({"model": model, "messages": messages, "max_tokens": MAX_TOKENS, "stream": stream})
            }
            Self::Responses => {
                json!({"model": model, "input": messages, "max_output_tokens": MAX_TOKENS, "stream": stream, "store": false})
            }
            Self::Gemini => {
                json!({"contents": [{"role": "user", "parts": [{"text": text}]}], "generationConfig": {"maxOutputTokens": MAX_TOKENS}})
            }
        };
        if has_tool {
            body["tools"] = json!([self.tool()]);
        }
        body
    }

    fn tool(self) -> Value {
        let schema = json!({"type": "object", "properties": {"city": {"type": "string"}}, "required": ["city"]});
        let with_schema = |field: &str| json!({"name": TOOL, "description": "Returns the weather in a city.", field: schema});
        let mut function = with_schema("parameters");
        match self {
            Self::Chat => json!({"type": "function", "function": function}),
            Self::Responses => {
                (function["type"], function["strict"]) = ("function".into(), false.into());
                function
            }
            Self::Messages => with_schema("input_schema"),
            Self::Gemini => json!({"functionDeclarations": [with_schema("parametersJsonSchema")]}),
        }
    }

    /// Adds a response and the results of its calls to a request.
    pub(super) fn add_results(self, request: &mut Value, response: &Value) {
        let (field, turns, results): (_, _, Vec<Value>) = match self {
            Self::Chat => {
                let message = &response["choices"][0]["message"];
                let results = items(&message["tool_calls"])
                    .map(|call| json!({"role": "tool", "tool_call_id": call["id"], "content": TOOL_RESULT}));
                ("messages", vec![message.clone()], results.collect())
            }
            Self::Responses => {
                // Nothing is stored, so reasoning can return only with its content.
                let output = items(&response["output"]).filter(|item| {
                    item["type"] != "reasoning" || item["encrypted_content"].is_string()
                });
                let calls =
                    items(&response["output"]).filter(|item| item["type"] == "function_call");
                let results = calls
                    .map(|call| json!({"type": "function_call_output", "call_id": call["call_id"], "output": TOOL_RESULT}));
                ("input", output.cloned().collect(), results.collect())
            }
            Self::Messages => {
                let calls = items(&response["content"]).filter(|block| block["type"] == "tool_use");
                let results = calls.map(|call| json!({"type": "tool_result", "tool_use_id": call["id"], "content": TOOL_RESULT}));
                let turn = json!({"role": "assistant", "content": response["content"]});
                ("messages", vec![turn], user_turn("content", results))
            }
            Self::Gemini => {
                let turn = &response["candidates"][0]["content"];
                let calls = items(&turn["parts"]).filter_map(|part| part.get("functionCall"));
                let results = calls.map(|call| {
                    let mut result =
                        json!({"name": call["name"], "response": {"output": TOOL_RESULT}});
                    if let Some(id) = call.get("id") {
                        result["id"] = id.clone();
                    }
                    json!({"functionResponse": result})
                });
                ("contents", vec![turn.clone()], user_turn("parts", results))
            }
        };
        request[field] = items(&request[field])
            .cloned()
            .chain(turns)
            .chain(results)
            .collect();
    }

    /// Reads a whole response, or the events of a stream.
    pub(super) fn read(self, body: &[u8], stream: bool) -> Reply {
        let lines = body.split(|byte| *byte == b'\n');
        let events = lines.filter_map(|line| line.strip_prefix(b"data:"));
        let documents = if stream { events.collect() } else { vec![body] };
        let mut reply = Reply::default();
        for document in documents
            .into_iter()
            .filter_map(|it| serde_json::from_slice::<Value>(it).ok())
        {
            let texts = self.texts(&document);
            reply
                .text
                .extend(texts.into_iter().filter_map(Value::as_str));
            for (index, part) in self.calls(&document, reply.calls.len()) {
                let call = reply.calls.entry(index).or_default();
                call.arguments += &part.arguments;
                if !part.name.is_empty() {
                    call.name = part.name;
                }
            }
            reply.is_complete |= self.is_end(&document);
            let errors = [
                "/error/message",
                "/0/error/message",
                "/response/error/message",
            ];
            let error = errors
                .iter()
                .find_map(|pointer| document.pointer(pointer)?.as_str());
            reply.error = reply.error.or(error.map(str::to_owned));
        }
        reply
    }

    fn texts(self, document: &Value) -> Vec<&Value> {
        let (choice, delta) = (&document["choices"][0], &document["delta"]);
        let text_of = |parts| {
            items(parts)
                .filter(|part| part["thought"] != true)
                .map(|part| &part["text"])
        };
        match self {
            Self::Chat => vec![&choice["message"]["content"], &choice["delta"]["content"]],
            Self::Responses if document["type"] == "response.output_text.delta" => vec![delta],
            Self::Responses => items(&document["output"])
                .flat_map(|item| text_of(&item["content"]))
                .collect(),
            Self::Messages => text_of(&document["content"])
                .chain([&delta["text"]])
                .collect(),
            Self::Gemini => text_of(&document["candidates"][0]["content"]["parts"]).collect(),
        }
    }

    /// Returns the calls in a response or an event, with their indexes. Those without an index follow the
    /// `known` ones.
    fn calls(self, document: &Value, known: usize) -> Vec<(u64, Call)> {
        let (choice, event) = (&document["choices"][0], document["type"].as_str());
        let of_type = |kind: &'static str| move |item: &&Value| item["type"] == kind;
        let (none, block) = (&Value::Null, &document["content_block"]);
        let parts: Vec<[&Value; 3]> = match (self, event) {
            (Self::Chat, _) => items(&choice["message"]["tool_calls"])
                .chain(items(&choice["delta"]["tool_calls"]))
                .map(|it| {
                    [
                        &it["index"],
                        &it["function"]["name"],
                        &it["function"]["arguments"],
                    ]
                })
                .collect(),
            (Self::Responses, Some("response.output_item.added")) => Vec::new(),
            (Self::Responses, _) => items(&document["output"])
                .chain([&document["item"]])
                .filter(of_type("function_call"))
                .map(|it| [none, &it["name"], &it["arguments"]])
                .collect(),
            (Self::Messages, _) if block["type"] == "tool_use" => {
                vec![[&document["index"], &block["name"], none]]
            }
            (Self::Messages, _) if document["delta"]["type"] == "input_json_delta" => {
                vec![[&document["index"], none, &document["delta"]["partial_json"]]]
            }
            (Self::Messages, _) => items(&document["content"])
                .filter(of_type("tool_use"))
                .map(|it| [none, &it["name"], &it["input"]])
                .collect(),
            (Self::Gemini, _) => items(&document["candidates"][0]["content"]["parts"])
                .filter_map(|part| part.get("functionCall"))
                .map(|it| [none, &it["name"], &it["args"]])
                .collect(),
        };
        let text = |value: &Value| match value {
            Value::Null => String::new(),
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        let numbered = parts.into_iter().zip(known as u64..);
        let calls = numbered.map(|([index, name, arguments], next)| {
            let (name, arguments) = (text(name), text(arguments));
            // Without an index, a part that has no name continues the last call.
            let implied = next.saturating_sub(name.is_empty().into());
            (index.as_u64().unwrap_or(implied), Call { name, arguments })
        });
        calls.collect()
    }

    fn is_end(self, document: &Value) -> bool {
        match self {
            Self::Chat => document["choices"][0]["finish_reason"].is_string(),
            Self::Responses => [&document["status"], &document["response"]["status"]]
                .iter()
                .any(|status| *status == "completed" || *status == "incomplete"),
            Self::Messages => {
                document["stop_reason"].is_string() || document["type"] == "message_stop"
            }
            Self::Gemini => document["candidates"][0]["finishReason"].is_string(),
        }
    }
}

fn items(list: &Value) -> impl Iterator<Item = &Value> {
    list.as_array().into_iter().flatten()
}

/// Returns the turn with these parts, or none without parts.
fn user_turn(field: &str, parts: impl Iterator<Item = Value>) -> Vec<Value> {
    let parts = Vec::from_iter(parts);
    Vec::from_iter((!parts.is_empty()).then(|| json!({"role": "user", field: parts})))
}
