//! Converts chat completions, complete or streamed, to the neutral conversation model.

mod calls;
mod citations;
mod sequence;

pub(super) use calls::CallNames;
use calls::{CallDelta, call_deltas};
use citations::Citations;
use policy::Usage;
use sequence::{Kind, Sequence};

use crate::conversation::{
    Event, Media, Response, StopReason, StreamError, StreamEvent, StreamReader,
};
use crate::json_view::{self as view, Json};
use crate::openai::{media_source, usage};

/// Reads a complete chat completion. Returns `None` if the body is not a valid chat completion.
pub fn read_response(body: &[u8]) -> Option<Response> {
    // A complete response must be valid JSON. Only the events of a stream are read leniently.
    let Json(body) = Json::validated(body)?;
    let choice = view::items(view::field(body, b"choices")?).next()?;
    view::field(choice, b"message").filter(|message| message.starts_with(b"{"))?;
    let mut reader = Reader::default();
    let mut events = Vec::new();
    reader.chunk(body, b"message", &mut events);
    reader.finish(&mut events);
    Response::from_events(events)
}

/// Converts the chunks of a chat completion stream to neutral events.
#[derive(Debug, Default)]
pub(crate) struct Reader {
    has_started: bool,
    has_refused: bool,
    /// True once `Finish` or `Error` has been emitted. Later events are ignored.
    is_done: bool,
    parts: Sequence,
    citations: Citations,
    stop: Option<StopReason>,
    usage: Usage,
}

impl StreamReader for Reader {
    fn read(&mut self, event: &Event<'_>, events: &mut Vec<StreamEvent>) {
        let data = event.data.trim().as_bytes();
        match data {
            _ if self.is_done => {}
            // Some servers never say why the model stopped.
            b"[DONE]" if self.has_started => self.finish(events),
            _ if event.name == "error" => {
                let error = view::field(data, b"error").unwrap_or(data);
                self.fail(error, events);
            }
            _ => self.chunk(data, b"delta", events),
        }
    }

    fn read_repeated(&mut self, text: String, events: &mut Vec<StreamEvent>) -> bool {
        // Tool call arguments need the full parser, which finds where one call ends and the next begins.
        let is_plain = !self.parts.is_in_call();
        if is_plain {
            events.push(StreamEvent::Append(text));
        }
        is_plain
    }

    fn end(&mut self, events: &mut Vec<StreamEvent>) {
        if self.stop.is_some() && !self.is_done {
            self.finish(events);
        }
    }
}

impl Reader {
    /// Reads a stream chunk or a complete response. `message` is the field of a choice that has the content:
    /// `delta` or `message`.
    fn chunk(&mut self, chunk: &[u8], message: &[u8], events: &mut Vec<StreamEvent>) {
        let (mut id, mut choices, mut used) = (None, &[][..], None);
        for (name, value) in view::fields(chunk) {
            match name {
                b"error" if view::is_set(value) => return self.fail(value, events),
                // vLLM's older form of an error.
                b"object" if value == b"\"error\"" => return self.fail(chunk, events),
                b"id" => id = view::owned_text(value),
                b"citations" | b"search_results" => self.citations.list(Json(value)),
                b"choices" => choices = value,
                b"usage" => used = usage(value).or(used),
                // Groq reports the usage in `x_groq`.
                b"x_groq" => used = view::field(value, b"usage").and_then(usage).or(used),
                _ => {}
            }
        }
        let first = view::items(choices).next();
        // Moonshot reports the usage inside the first choice.
        let in_choice = first.and_then(|choice| view::field(choice, b"usage"));
        let used = used.or_else(|| in_choice.and_then(usage));
        self.usage = used.unwrap_or(self.usage);
        // Azure's first chunk has neither an id nor a choice, and does not start the response.
        if !self.has_started && (id.is_some() || first.is_some()) {
            self.has_started = true;
            let (id, usage) = (id.unwrap_or_default(), self.usage);
            events.push(StreamEvent::Start { id, usage });
        }
        // Tyr requests one item of `choices`, but some servers put the tool calls into a second item.
        for choice in view::items(choices) {
            self.choice(choice, message, events);
        }
    }

    /// Reads the content and the finish reason of one item of `choices`.
    fn choice(&mut self, choice: &[u8], message: &[u8], events: &mut Vec<StreamEvent>) {
        let (mut reason, mut sequence) = (None, None);
        for (name, value) in view::fields(choice) {
            match name {
                _ if name == message => self.message(value, events),
                b"finish_reason" => reason = view::owned_text(value),
                // vLLM reports the matched stop sequence in `stop_reason`.
                b"stop_reason" => sequence = view::owned_text(value),
                _ => {}
            }
        }
        // A finish reason does not close the open part: some servers send one in the middle of a call.
        let Some(reason) = reason else { return };
        self.stop = Some(match StopReason::read(&reason) {
            None => return self.error("the provider stopped the response", &reason, events),
            Some(StopReason::End) if sequence.is_some() => StopReason::StopSequence(sequence),
            Some(stop) => stop,
        });
    }

    /// Reads the `message` of a complete response, or the `delta` of a chunk.
    fn message(&mut self, message: &[u8], events: &mut Vec<StreamEvent>) {
        let (mut reasoning, mut other, mut details) = (None, None, None);
        let (mut content, mut refusal, mut calls) = (None, None, Vec::new());
        let (mut legacy_call, mut images) = (None, Json::default());
        for (name, value) in view::fields(message) {
            match name {
                b"reasoning_content" => reasoning = view::owned_text(value),
                b"reasoning" => other = view::owned_text(value),
                b"reasoning_details" => details = Some(value),
                b"content" => content = Some(value),
                b"refusal" => refusal = view::owned_text(value),
                b"tool_calls" => calls = call_deltas(value),
                b"function_call" => legacy_call = CallDelta::function(value),
                b"images" => images = Json(value),
                b"annotations" => self.citations.annotate(Json(value)),
                _ => {}
            }
        }
        // Some servers send the same reasoning in several fields, so only one field is used.
        let reasoning = reasoning.or(other).or_else(|| {
            let texts = Json(details?)
                .items()
                .flat_map(|it| it.pick(["text", "summary"]));
            Some(texts.filter_map(Json::text).collect())
        });
        if let Some(text) = reasoning {
            self.parts.add(Kind::Reasoning, &text, events);
        }
        if let Some(content) = content {
            self.content(content, events);
        }
        if let Some(text) = refusal {
            self.has_refused = true;
            self.parts.add(Kind::Refusal, &text, events);
        }
        // OpenRouter returns generated images in the message's `images` field.
        let urls = images
            .items()
            .filter_map(|it| it.at("image_url").at("url").text());
        for source in urls.flat_map(media_source::from_url) {
            self.parts.image(Media::image(source), events);
        }
        if calls.is_empty() {
            calls.extend(legacy_call);
        }
        for call in calls {
            self.parts.call(call, events);
        }
    }

    /// Reads `content`, which is a string or, from Mistral's reasoning models, a list of parts.
    fn content(&mut self, content: &[u8], events: &mut Vec<StreamEvent>) {
        let text_of = |part: Json<'_>| part.text().or_else(|| part.at("text").text());
        for part in Json(content).one_or_many() {
            if let Some(text) = text_of(part) {
                self.parts.add(Kind::Text, &text, events);
            }
            for text in part.at("thinking").one_or_many().filter_map(text_of) {
                self.parts.add(Kind::Reasoning, &text, events);
            }
            if let Some(text) = part.at("refusal").text() {
                self.has_refused = true;
                self.parts.add(Kind::Refusal, &text, events);
            }
        }
    }

    fn finish(&mut self, events: &mut Vec<StreamEvent>) {
        self.is_done = true;
        self.parts.end(events);
        let citations = std::mem::take(&mut self.citations).into_list();
        events.extend(citations.into_iter().map(StreamEvent::Cite));
        let stop = match self.stop.take().unwrap_or_default() {
            // Many servers report `stop` even after tool calls or a refusal.
            StopReason::End if self.parts.has_calls() => StopReason::ToolCalls,
            StopReason::End if self.has_refused => StopReason::Refusal,
            stop => stop,
        };
        let usage = self.usage;
        events.push(StreamEvent::Finish { stop, usage });
    }

    /// Ends the response with the provider's error, which is a JSON object or a string.
    fn fail(&mut self, error: &[u8], events: &mut Vec<StreamEvent>) {
        let field = |name| view::field(error, name);
        let message = field(b"message").and_then(view::owned_text);
        let message = message.or_else(|| view::owned_text(error));
        let kind = ["type", "code"].iter().find_map(|name| {
            let value = field(name.as_bytes()).filter(|value| view::is_set(value))?;
            view::owned_text(value).or_else(|| view::count(value).map(|code| code.to_string()))
        });
        let (message, kind) = (message.unwrap_or_default(), kind.unwrap_or_default());
        self.error(&message, &kind, events);
    }

    fn error(&mut self, message: &str, kind: &str, events: &mut Vec<StreamEvent>) {
        self.is_done = true;
        events.push(StreamEvent::Error(StreamError {
            message: message.to_owned(),
            kind: kind.to_owned(),
        }));
    }
}

#[cfg(test)]
mod tests;
