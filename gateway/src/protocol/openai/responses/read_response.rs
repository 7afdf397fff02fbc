//! Reads complete responses.

use serde::Deserialize;
use serde_json::value::RawValue;

use crate::protocol::conversation::{
    Content, Part, ReasoningText, Response, Signature, SignatureOrigin, StopReason, ToolCall,
};
use crate::protocol::json_view as view;
use crate::protocol::openai::usage;

/// Returns true for a response that has failed and reports no usage, so that repeating it costs nothing.
pub(crate) fn has_failed_unbilled(body: &[u8]) -> bool {
    view::field(body, b"status") == Some(b"\"failed\"")
        && view::field(body, b"usage").and_then(usage).is_none()
}

/// A response, as far as it is read.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct Body<'a> {
    pub(super) id: Option<String>,
    status: Option<String>,
    #[serde(borrow)]
    output: Option<&'a RawValue>,
    incomplete_details: Option<IncompleteDetails>,
    #[serde(borrow)]
    usage: Option<&'a RawValue>,
    /// The request's settings for text.
    #[serde(borrow)]
    text: Option<&'a RawValue>,
}

/// Why a response is not complete.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
struct IncompleteDetails {
    reason: Option<String>,
}

/// An item of the output.
#[derive(Debug, Deserialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Item {
    Message {
        #[serde(default)]
        content: Option<Vec<TextPart>>,
        #[serde(default)]
        phase: Option<String>,
    },
    Reasoning {
        #[serde(default)]
        id: Option<String>,
        #[serde(default)]
        summary: Option<Vec<TextPart>>,
        #[serde(default)]
        content: Option<Vec<TextPart>>,
        #[serde(default)]
        encrypted_content: Option<String>,
    },
    FunctionCall {
        call_id: String,
        name: String,
        #[serde(default)]
        arguments: String,
    },
    CustomToolCall {
        call_id: String,
        name: String,
        #[serde(default)]
        input: String,
    },
    /// A call of a tool that the provider ran.
    #[serde(other)]
    Hosted,
}

/// A text of any kind.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub(super) struct TextPart {
    text: Option<String>,
    refusal: Option<String>,
}

/// Reads a response. `None` if it is not a finished one.
pub(crate) fn read_response(body: &[u8]) -> Option<Response> {
    let body: Body<'_> = serde_json::from_slice(body).ok()?;
    if !matches!(
        body.status.as_deref(),
        None | Some("completed" | "incomplete")
    ) {
        return None;
    }
    let parts = body.parts()?;
    let has = |is: fn(&Content) -> bool| parts.iter().any(|part| is(&part.content));
    let has_refusal = has(|content| matches!(content, Content::Refusal(_)));
    let has_call = has(|content| matches!(content, Content::ToolCall(_)));
    Some(Response {
        stop: body.stop_reason(has_refusal, has_call),
        usage: body.usage(),
        id: body.id.unwrap_or_default(),
        parts,
    })
}

impl Body<'_> {
    /// The content of the output. `None` if it is absent or not valid.
    pub(super) fn parts(&self) -> Option<Vec<Part>> {
        let mut items: Vec<Item> = serde_json::from_str(self.output?.get()).ok()?;
        items.retain(|item| !(item.is_commentary() && self.is_json()));
        let contents = items.into_iter().flat_map(Item::into_parts);
        Some(contents.map(Part::from).collect())
    }

    /// Returns true if JSON was requested.
    pub(super) fn is_json(&self) -> bool {
        let kind = || {
            view::field(
                view::field(self.text?.get().as_bytes(), b"format")?,
                b"type",
            )
        };
        kind().is_some_and(|kind| kind.starts_with(b"\"json_"))
    }

    pub(super) fn usage(&self) -> policy::Usage {
        let read = self.usage.and_then(|it| usage(it.get().as_bytes()));
        read.unwrap_or_default()
    }

    /// Why the model stopped. The API only gives reasons for incomplete responses.
    pub(super) fn stop_reason(&self, has_refusal: bool, has_call: bool) -> StopReason {
        let details = self.incomplete_details.as_ref();
        match details.and_then(|details| details.reason.as_deref()) {
            Some("content_filter") => StopReason::Refusal,
            Some(_) => StopReason::MaxTokens,
            None if self.status.as_deref() == Some("incomplete") => StopReason::MaxTokens,
            None if has_refusal => StopReason::Refusal,
            None if has_call => StopReason::ToolCalls,
            None => StopReason::End,
        }
    }
}

impl Item {
    /// Returns true for a message before the final answer. Other protocols cannot mark it, so it
    /// would spoil an answer in JSON.
    pub(super) fn is_commentary(&self) -> bool {
        matches!(self, Item::Message { phase: Some(phase), .. } if phase == "commentary")
    }

    pub(super) fn into_parts(self) -> Vec<Content> {
        match self {
            Item::Message { content, .. } => {
                let parts = content.into_iter().flatten();
                let parts = parts.filter_map(|part| match part.refusal {
                    Some(refusal) => Some(Content::Refusal(refusal)),
                    None => part.text.map(Content::Text),
                });
                parts.collect()
            }
            Item::Reasoning {
                id,
                summary,
                content,
                encrypted_content,
            } => {
                let summary = summary.filter(|summary| !summary.is_empty());
                let texts = summary.or(content).unwrap_or_default().into_iter();
                let texts: Vec<String> = texts.filter_map(|part| part.text).collect();
                let text = texts.join("\n\n");
                let signature = signature(id.as_deref(), encrypted_content.as_deref());
                if text.is_empty() && signature.is_none() {
                    return Vec::new();
                }
                vec![Content::Reasoning(ReasoningText { text, signature })]
            }
            Item::FunctionCall {
                call_id,
                name,
                arguments,
            } => vec![Content::ToolCall(ToolCall {
                id: call_id,
                name,
                arguments: match arguments.trim().is_empty() {
                    true => "{}".to_owned(),
                    false => arguments,
                },
                is_custom: false,
            })],
            Item::CustomToolCall {
                call_id,
                name,
                input,
            } => vec![Content::ToolCall(ToolCall {
                id: call_id,
                name,
                arguments: input,
                is_custom: true,
            })],
            Item::Hosted => Vec::new(),
        }
    }
}

/// What the provider needs to continue from its reasoning.
fn signature(id: Option<&str>, encrypted: Option<&str>) -> Option<Signature> {
    let encrypted = encrypted.filter(|data| !data.is_empty())?;
    Some(Signature {
        origin: SignatureOrigin::Responses,
        data: format!("{}:{encrypted}", id.unwrap_or_default()),
    })
}
