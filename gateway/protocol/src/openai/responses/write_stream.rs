//! Writes streamed responses.

use serde::Serialize;
use serde_json::{Value, json};

use super::custom_input::CustomInput;
use super::output_items::{self as items, Outcome, Status};
use super::tool_name::ToolName;
use crate::conversation::{
    Caller, Citation, Content, Signature, StreamError, StreamEvent, StreamWriter, ToolCall,
    write_event,
};
use crate::openai::annotations;

/// Writes the events of a stream.
#[derive(Debug, Default)]
pub(crate) struct Writer {
    caller: Caller,
    /// The number of the next event.
    number: u64,
    /// The items that are finished. The last event repeats them.
    output: Vec<Value>,
    item: Option<Item>,
    /// The id of `item`.
    id: String,
    /// The characters of the text parts that are finished.
    length: usize,
    /// Citations wait for the end of their part. If that has ended, only the last event has them.
    citations: Vec<Citation>,
    has_refusal: bool,
    is_over: bool,
}

/// The item that is being written.
#[derive(Debug)]
enum Item {
    /// It is announced with its first text.
    Message {
        /// The parts that are finished.
        content: Vec<Value>,
        text: String,
        is_refusal: bool,
    },
    Reasoning {
        text: String,
        signature: Option<Signature>,
    },
    Call {
        /// Its arguments are what was written so far.
        call: ToolCall,
        form: CallForm,
    },
}

/// How the arguments of a call are written.
#[derive(Debug)]
enum CallForm {
    /// As they arrive.
    Direct,
    /// Only the text within them.
    Unwrapped(CustomInput),
    /// With the item, when they are complete.
    Whole,
}

/// More text of an item: most events are of this kind.
#[serde_with::skip_serializing_none]
#[derive(Serialize)]
struct Delta<'a> {
    r#type: &'static str,
    sequence_number: u64,
    item_id: &'a str,
    output_index: usize,
    content_index: Option<usize>,
    summary_index: Option<usize>,
    delta: &'a str,
    logprobs: Option<[u8; 0]>,
}

impl Writer {
    pub(crate) fn new(caller: Caller) -> Self {
        Writer {
            caller,
            ..Writer::default()
        }
    }

    fn event(&mut self, out: &mut String, kind: &'static str, mut data: Value) {
        data["type"] = kind.into();
        data["sequence_number"] = self.number.into();
        self.number += 1;
        write_event(out, Some(kind), &data);
    }

    /// Writes an event about the current item.
    fn item_event(&mut self, out: &mut String, kind: &'static str, mut data: Value) {
        data["output_index"] = self.output.len().into();
        data["item_id"] = self.id.clone().into();
        self.event(out, kind, data);
    }

    fn delta(&mut self, out: &mut String, kind: &'static str, index: Option<usize>, delta: &str) {
        let is_summary = kind == "response.reasoning_summary_text.delta";
        let event = Delta {
            r#type: kind,
            sequence_number: self.number,
            item_id: &self.id,
            output_index: self.output.len(),
            content_index: index.filter(|_| !is_summary),
            summary_index: index.filter(|_| is_summary),
            delta,
            logprobs: (kind == "response.output_text.delta").then_some([]),
        };
        write_event(out, Some(kind), &event);
        self.number += 1;
    }

    fn announce(&mut self, out: &mut String, item: Value) {
        let data = json!({"output_index": self.output.len(), "item": item});
        self.event(out, "response.output_item.added", data);
    }

    fn finish_item(&mut self, out: &mut String, item: Value) {
        let data = json!({"output_index": self.output.len(), "item": item});
        self.event(out, "response.output_item.done", data);
        self.output.push(item);
    }

    fn begin(&mut self, content: Content, out: &mut String) {
        let is_refusal = matches!(content, Content::Refusal(_));
        if let (Content::Text(_) | Content::Refusal(_), Some(Item::Message { .. })) =
            (&content, &self.item)
        {
            self.end_text(out, is_refusal);
            return;
        }
        self.end_item(Status::Completed, out);
        let index = self.output.len();
        match content {
            Content::Text(_) | Content::Refusal(_) => {
                self.id = items::item_id("msg", &self.caller, index);
                self.item = Some(Item::Message {
                    content: Vec::new(),
                    text: String::new(),
                    is_refusal,
                });
            }
            Content::Reasoning(_) => {
                self.id = items::item_id("rs", &self.caller, index);
                let item = items::reasoning(&self.id, "", None);
                self.announce(out, item);
                self.item = Some(Item::Reasoning {
                    text: String::new(),
                    signature: None,
                });
            }
            Content::ToolCall(call) => self.begin_call(call, out),
            Content::Media(media) => {
                if let Some(item) = items::media(&self.caller, index, media) {
                    self.announce(out, item.clone());
                    self.finish_item(out, item);
                }
            }
            Content::ToolResult(_) => {}
        }
    }

    fn begin_call(&mut self, mut call: ToolCall, out: &mut String) {
        let form = match ToolName::parse(&call.name) {
            ToolName::Builtin(_) => CallForm::Whole,
            ToolName::Own { .. } if call.is_custom => CallForm::Direct,
            ToolName::Own { .. } if self.caller.custom_tools.contains(&call.name) => {
                call.is_custom = true;
                CallForm::Unwrapped(CustomInput::default())
            }
            ToolName::Own { .. } => CallForm::Direct,
        };
        if !matches!(form, CallForm::Whole) {
            let item = self.call_item(&call, Status::InProgress);
            self.announce(out, item);
        }
        self.item = Some(Item::Call { call, form });
    }

    fn call_item(&mut self, call: &ToolCall, status: Status) -> Value {
        let item = items::tool_call(&self.caller, self.output.len(), call, status);
        self.id = item["id"].as_str().unwrap_or_default().to_owned();
        item
    }

    fn append(&mut self, piece: &str, out: &mut String) {
        let Some(mut item) = self.item.take() else {
            return;
        };
        match &mut item {
            Item::Message {
                content,
                text,
                is_refusal,
            } => {
                let index = content.len();
                if index == 0 && text.is_empty() {
                    let item = items::message(&self.id, Vec::new(), Status::InProgress);
                    self.announce(out, item);
                }
                if text.is_empty() {
                    let data = json!({"content_index": index, "part": text_part("", *is_refusal)});
                    self.item_event(out, "response.content_part.added", data);
                }
                text.push_str(piece);
                let kind = if *is_refusal {
                    "response.refusal.delta"
                } else {
                    "response.output_text.delta"
                };
                self.delta(out, kind, Some(index), piece);
            }
            Item::Reasoning { text, .. } => {
                if text.is_empty() {
                    let data = json!({"summary_index": 0, "part": summary_part("")});
                    self.item_event(out, "response.reasoning_summary_part.added", data);
                }
                text.push_str(piece);
                self.delta(out, "response.reasoning_summary_text.delta", Some(0), piece);
            }
            Item::Call { call, form } => match form {
                CallForm::Direct => self.append_arguments(call, piece, out),
                CallForm::Unwrapped(input) => {
                    let text = input.push(piece);
                    self.append_arguments(call, &text, out);
                }
                CallForm::Whole => call.arguments.push_str(piece),
            },
        }
        self.item = Some(item);
    }

    fn append_arguments(&mut self, call: &mut ToolCall, piece: &str, out: &mut String) {
        if !piece.is_empty() {
            call.arguments.push_str(piece);
            let kind = if call.is_custom {
                "response.custom_tool_call_input.delta"
            } else {
                "response.function_call_arguments.delta"
            };
            self.delta(out, kind, None, piece);
        }
    }

    /// Ends the part of a message, and begins the next one. Other items are left alone.
    fn end_text(&mut self, out: &mut String, next_is_refusal: bool) {
        let (mut content, text, is_refusal) = match self.item.take() {
            Some(Item::Message {
                content,
                text,
                is_refusal,
            }) => (content, text, is_refusal),
            other => {
                self.item = other;
                return;
            }
        };
        if !text.is_empty() {
            let index = content.len();
            let mut part = text_part(&text, is_refusal);
            if !is_refusal {
                part["annotations"] = self.annotate(index, &text, out).into();
            }
            let (kind, data) = if is_refusal {
                ("response.refusal.done", json!({"refusal": text}))
            } else {
                (
                    "response.output_text.done",
                    json!({"text": text, "logprobs": []}),
                )
            };
            for (kind, mut data) in [
                (kind, data),
                ("response.content_part.done", json!({"part": part})),
            ] {
                data["content_index"] = index.into();
                self.item_event(out, kind, data);
            }
            content.push(part);
            self.has_refusal |= is_refusal;
        }
        self.item = Some(Item::Message {
            content,
            text: String::new(),
            is_refusal: next_is_refusal,
        });
    }

    /// Writes and returns the annotations of the text part that ends.
    fn annotate(&mut self, index: usize, text: &str, out: &mut String) -> Vec<Value> {
        let part = self.length..self.length + text.chars().count();
        self.length = part.end;
        let cited = self
            .citations
            .extract_if(.., |it| it.span.end == 0 || it.span.end > part.start);
        let list: Vec<_> = cited
            .map(|it| annotations::for_responses(&it.within(&part)))
            .collect();
        for (at, annotation) in list.iter().enumerate() {
            let data =
                json!({"content_index": index, "annotation_index": at, "annotation": annotation});
            self.item_event(out, "response.output_text.annotation.added", data);
        }
        list
    }

    fn end_item(&mut self, status: Status, out: &mut String) {
        self.end_text(out, false);
        match self.item.take() {
            Some(Item::Message { content, .. }) if !content.is_empty() => {
                let item = items::message(&self.id, content, status);
                self.finish_item(out, item);
            }
            None | Some(Item::Message { .. }) => {}
            Some(Item::Reasoning { text, signature }) => {
                if !text.is_empty() {
                    let data = json!({"summary_index": 0, "text": text});
                    self.item_event(out, "response.reasoning_summary_text.done", data);
                    let data = json!({"summary_index": 0, "part": summary_part(&text)});
                    self.item_event(out, "response.reasoning_summary_part.done", data);
                }
                let mut item = items::reasoning(&self.id, &text, signature.as_ref());
                // SDKs refuse an item whose id changes, and OpenAI refuses its content under another
                // id. So the provider's id returns to Tyr inside a marked signature.
                if let Some(signature) = signature.filter(|_| item["id"] != self.id) {
                    item["id"] = self.id.clone().into();
                    item["encrypted_content"] = signature.to_marked_text().into();
                }
                self.finish_item(out, item);
            }
            Some(Item::Call { call, form }) => self.end_call(call, form, status, out),
        }
    }

    fn end_call(&mut self, mut call: ToolCall, form: CallForm, status: Status, out: &mut String) {
        match form {
            CallForm::Whole => {
                let item = self.call_item(&call, status);
                self.announce(out, item);
            }
            CallForm::Direct => {
                let is_missing = call.arguments.is_empty() && !call.is_custom;
                if is_missing && status == Status::Completed {
                    self.append_arguments(&mut call, "{}", out);
                }
            }
            CallForm::Unwrapped(input) => {
                if let Some(arguments) = input.unread() {
                    let whole = self.caller.tool_call(ToolCall {
                        arguments,
                        is_custom: false,
                        ..call.clone()
                    });
                    self.append_arguments(&mut call, &whole.arguments, out);
                }
            }
        }
        let item = self.call_item(&call, status);
        match item["type"].as_str() {
            Some("function_call") => {
                let data = json!({"arguments": call.arguments, "name": item["name"]});
                self.item_event(out, "response.function_call_arguments.done", data);
            }
            Some("custom_tool_call") => {
                let data = json!({"input": call.arguments});
                self.item_event(out, "response.custom_tool_call_input.done", data);
            }
            _ => {}
        }
        self.finish_item(out, item);
    }

    /// Ends the stream with `response.failed` for clients that track the response, and `error`,
    /// because the SDKs raise an error only for that. The current item is left out: clients would
    /// run a call that is not complete.
    fn fail(&mut self, error: &StreamError, out: &mut String) {
        let code = if error.kind.contains("rate_limit") {
            "rate_limit_exceeded"
        } else {
            "server_error"
        };
        self.finish(Outcome::Failed(code, &error.message), None, out);
        let kind = if error.kind.is_empty() {
            code
        } else {
            &error.kind
        };
        let inner = json!({
            "message": error.message, "type": code, "param": null, "code": kind,
        });
        let data = json!({
            "code": kind, "message": error.message, "param": null, "error": inner,
        });
        self.event(out, "error", data);
    }

    fn finish(&mut self, outcome: Outcome<'_>, usage: Option<&policy::Usage>, out: &mut String) {
        let kind = match outcome {
            Outcome::Completed => "response.completed",
            Outcome::Incomplete(_) => "response.incomplete",
            Outcome::InProgress | Outcome::Failed(..) => "response.failed",
        };
        let mut output = std::mem::take(&mut self.output);
        items::annotate(&mut output, std::mem::take(&mut self.citations));
        let response = items::response(&self.caller, output, outcome, usage);
        self.event(out, kind, json!({"response": response}));
        self.is_over = true;
    }
}

impl StreamWriter for Writer {
    fn write(&mut self, event: StreamEvent, out: &mut String) {
        if self.is_over {
            return;
        }
        if self.number == 0 {
            for kind in ["response.created", "response.in_progress"] {
                let response = items::response(&self.caller, Vec::new(), Outcome::InProgress, None);
                self.event(out, kind, json!({"response": response}));
            }
        }
        match event {
            StreamEvent::Start { .. } => {}
            StreamEvent::Begin(content) => self.begin(content, out),
            StreamEvent::Append(piece) if piece.is_empty() => {}
            StreamEvent::Append(piece) => self.append(&piece, out),
            StreamEvent::Sign(new) => {
                if let Some(Item::Reasoning { signature, .. }) = &mut self.item {
                    *signature = Some(new);
                }
            }
            StreamEvent::Cite(citation) => self.citations.push(citation),
            StreamEvent::Finish { stop, usage } => {
                self.end_text(out, false);
                let outcome = Outcome::of(&stop, self.has_refusal);
                self.end_item(outcome.of_last_item(), out);
                self.finish(outcome, Some(&usage), out);
            }
            StreamEvent::Error(error) => self.fail(&error, out),
        }
    }
}

fn text_part(text: &str, is_refusal: bool) -> Value {
    if is_refusal {
        items::refusal_part(text)
    } else {
        items::text_part(text)
    }
}

fn summary_part(text: &str) -> Value {
    json!({"type": "summary_text", "text": text})
}
