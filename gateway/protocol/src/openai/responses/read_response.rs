//! Converts complete responses of the Responses API to the neutral conversation model.

use crate::conversation::{
    Citation, Content, Media, MediaSource, Part, ReasoningText, Response, Signature,
    SignatureOrigin, StopReason, ToolCall,
};
use crate::json_view::Json;
use crate::openai::{annotations, usage};

/// Words that mark an item's type as a tool call which the provider runs itself. Such items may have a name
/// and arguments, like calls for the client.
const HOSTED: [&str; 6] = ["search", "fetch", "mcp", "code", "image", "video"];

/// The JSON of a response object of the Responses API.
#[derive(Clone, Copy, Debug)]
pub(super) struct Body<'a>(pub(super) Json<'a>);

/// The content and citations of one or more output items.
#[derive(Debug, Default)]
pub(super) struct Output {
    pub(super) contents: Vec<Content>,
    pub(super) citations: Vec<Citation>,
    /// The total characters of text so far, which is the offset of the next text's citations.
    length: usize,
}

/// Reads a complete response. Returns `None` if the body is invalid, or the response is unfinished or failed.
pub fn read_response(body: &[u8]) -> Option<Response> {
    let body = Body(Json::validated(body)?);
    let Output {
        contents,
        citations,
        ..
    } = body.output(body.is_json())?;
    match body.0.at("status").word() {
        "" | "completed" | "incomplete" => {}
        "queued" | "in_progress" | "failed" | "cancelled" => return None,
        _ if contents.is_empty() || body.0.at("error").is_set() => return None,
        _ => {}
    }
    let has_refusal = contents.iter().any(|it| matches!(it, Content::Refusal(_)));
    let has_call = contents.iter().any(|it| matches!(it, Content::ToolCall(_)));
    Some(Response {
        stop: body.stop_reason(has_refusal, has_call),
        usage: body.usage(),
        id: body.id(),
        parts: contents.into_iter().map(Part::from).collect(),
        citations,
    })
}

impl Body<'_> {
    pub(super) fn id(self) -> String {
        self.0.at("id").text().unwrap_or_default()
    }

    /// Reads the response's `output` list. Returns `None` if the list is absent or invalid.
    pub(super) fn output(self, is_json: bool) -> Option<Output> {
        let items = self.0.at("output");
        Output::read(items, is_json).filter(|_| items.is_list())
    }

    /// Returns true if the response's `text.format` shows that the request asked for JSON output.
    pub(super) fn is_json(self) -> bool {
        self.0
            .at("text")
            .at("format")
            .at("type")
            .word()
            .starts_with("json_")
    }

    pub(super) fn usage(self) -> policy::Usage {
        usage(self.0.at("usage").0).unwrap_or_default()
    }

    /// Returns why the model stopped. The API gives a reason only for incomplete responses.
    pub(super) fn stop_reason(self, has_refusal: bool, has_call: bool) -> StopReason {
        match self.0.at("incomplete_details").at("reason").word() {
            "content_filter" => StopReason::Refusal,
            "" if self.0.at("status").word() == "incomplete" => StopReason::MaxTokens,
            "" if has_refusal => StopReason::Refusal,
            "" if has_call => StopReason::ToolCalls,
            "" => StopReason::End,
            _ => StopReason::MaxTokens,
        }
    }
}

/// Returns true for a commentary message, which precedes the final message. Other protocols cannot mark
/// commentary, so it would corrupt JSON output.
pub(super) fn is_commentary(item: Json<'_>) -> bool {
    item.at("type").word() == "message" && item.at("phase").word() == "commentary"
}

impl Output {
    /// Reads one output item or a list of items. An item of an unknown type is recognized by its fields.
    /// Returns `None` if a tool call has no name.
    pub(super) fn read(items: Json<'_>, is_json: bool) -> Option<Self> {
        let mut output = Output::default();
        for item in items.one_or_many() {
            let [kind, call_id, name] = item.pick(["type", "call_id", "name"]).map(Json::word);
            match kind {
                _ if is_json && is_commentary(item) => {}
                "message" => output.message(item),
                "reasoning" => output.contents.extend(reasoning(item)),
                "function_call" | "custom_tool_call" => output.contents.push(call(item)?),
                "image_generation_call" => output.contents.extend(image(item)),
                "compaction" => {}
                _ if kind.ends_with("_output")
                    || kind.split('_').any(|it| HOSTED.contains(&it)) => {}
                _ if !call_id.is_empty() && !name.is_empty() => output.contents.push(call(item)?),
                _ => output.message(item),
            }
        }
        Some(output)
    }

    fn message(&mut self, item: Json<'_>) {
        let content = Some(item.at("content")).filter(|it| it.is_set());
        for part in content.unwrap_or(item).one_or_many() {
            let [text, refusal, cited] = part.pick(["text", "refusal", "annotations"]);
            self.citations
                .extend(annotations::read(cited).map(|it| it.after(self.length)));
            if let Some(text) = text.text().or_else(|| part.text()) {
                self.length += text.chars().count();
                self.contents.push(Content::Text(text.into()));
            }
            self.contents
                .extend(refusal.text().map(|it| Content::Refusal(it.into())));
        }
    }
}

fn call(item: Json<'_>) -> Option<Content> {
    let [kind, call_id, id, name, arguments, input] =
        item.pick(["type", "call_id", "id", "name", "arguments", "input"]);
    let (id, name) = (call_id.text().or_else(|| id.text()), name.text()?);
    Some(Content::ToolCall(match kind.word() {
        "custom_tool_call" => ToolCall {
            arguments: input.arguments().unwrap_or_default(),
            is_custom: true,
            ..ToolCall::function(id, name, None)
        },
        _ => ToolCall::function(
            id,
            name,
            arguments.arguments().or_else(|| input.arguments()),
        ),
    }))
}

fn image(item: Json<'_>) -> Option<Content> {
    let [data, format] = item.pick(["result", "output_format"]).map(Json::text);
    Some(Content::Media(Media::image(MediaSource::Inline {
        media_type: format!("image/{}", format.as_deref().unwrap_or("png")),
        data: data?,
    })))
}

fn reasoning(item: Json<'_>) -> Option<Content> {
    let [id, summary, content, encrypted] =
        item.pick(["id", "summary", "content", "encrypted_content"]);
    let joined = |parts: Json<'_>| {
        let texts: Vec<_> = parts
            .items()
            .filter_map(|it| it.at("text").text())
            .collect();
        (!texts.is_empty()).then(|| texts.join("\n\n"))
    };
    let read = ReasoningText {
        text: joined(summary)
            .or_else(|| joined(content))
            .unwrap_or_default(),
        signature: signature(id.word(), encrypted.text()),
    };
    (read != ReasoningText::default()).then_some(Content::Reasoning(read))
}

/// Packs the id and the encrypted content of a reasoning item, which the provider needs in the next request.
fn signature(id: &str, encrypted: Option<String>) -> Option<Signature> {
    Some(Signature {
        origin: SignatureOrigin::Responses,
        data: format!("{id}:{}", encrypted?),
    })
}
