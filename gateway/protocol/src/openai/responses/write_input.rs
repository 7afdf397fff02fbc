//! Writes the conversation of a request as items.

use std::borrow::Cow;
use std::collections::BTreeMap;

use serde::Serialize;

use crate::conversation::{
    Content, Media, MediaKind, MediaSource, Message, Part, ReasoningText, Role, SignatureOrigin,
    Text, ToolCall, ToolResult, TranslationError, identifier,
};

/// The longest id, user or name of a schema that the API takes, in bytes.
pub(super) const ID_MAX: usize = 64;

/// An item of `input`.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum Item<'a> {
    Message {
        role: &'static str,
        content: Vec<InputPart<'a>>,
    },
    Reasoning {
        id: &'a str,
        summary: Vec<Summary<'a>>,
        encrypted_content: &'a str,
    },
    FunctionCall {
        call_id: Cow<'a, str>,
        name: &'a str,
        arguments: &'a str,
    },
    FunctionCallOutput {
        call_id: Cow<'a, str>,
        output: Output<'a>,
    },
    CustomToolCall {
        call_id: Cow<'a, str>,
        name: &'a str,
        input: &'a str,
    },
    CustomToolCallOutput {
        call_id: Cow<'a, str>,
        output: Output<'a>,
    },
}

/// A part of a message or of a tool's result.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
pub(super) enum InputPart<'a> {
    InputText {
        text: Text,
    },
    OutputText {
        text: &'a Text,
    },
    Refusal {
        refusal: &'a str,
    },
    InputImage {
        image_url: Cow<'a, str>,
        detail: &'a str,
    },
    InputFile {
        #[serde(skip_serializing_if = "Option::is_none")]
        filename: Option<&'a str>,
        #[serde(skip_serializing_if = "Option::is_none")]
        file_data: Option<String>,
        #[serde(skip_serializing_if = "Option::is_none")]
        file_url: Option<&'a str>,
    },
    #[serde(rename = "input_file")]
    StoredFile {
        file_id: &'a str,
    },
    InputAudio {
        audio_url: String,
    },
}

/// A part of the summary of reasoning.
#[derive(Debug, Serialize)]
#[serde(tag = "type", rename = "summary_text")]
pub(super) struct Summary<'a> {
    text: &'a str,
}

/// The result of a tool.
#[derive(Debug, Serialize)]
#[serde(untagged)]
pub(super) enum Output<'a> {
    Text(Text),
    Parts(Vec<InputPart<'a>>),
}

/// Writes messages.
pub(super) fn write_input(messages: &[Message]) -> Result<Vec<Item<'_>>, TranslationError> {
    let mut items = Vec::new();
    // Whether the tools that were called are custom ones.
    let mut calls = BTreeMap::new();
    for message in messages {
        match message.role {
            Role::System => write_parts(&message.parts, "developer", &calls, &mut items)?,
            Role::User => write_parts(&message.parts, "user", &calls, &mut items)?,
            Role::Assistant => write_answer(&message.parts, &mut calls, &mut items)?,
        }
    }
    Ok(items)
}

/// An id that the API takes: a longer one is replaced by its hash.
pub(super) fn short_id(id: &str) -> Cow<'_, str> {
    if id.len() <= ID_MAX {
        return id.into();
    }
    format!("id_{:016x}", identifier::fingerprint(id)).into()
}

/// Adds a part to the last item if it is a message of that role.
fn push<'a>(items: &mut Vec<Item<'a>>, role: &'static str, part: InputPart<'a>) {
    match items.last_mut() {
        Some(Item::Message {
            role: last,
            content,
        }) if *last == role => content.push(part),
        _ => items.push(Item::Message {
            role,
            content: vec![part],
        }),
    }
}

fn write_parts<'a>(
    parts: &'a [Part],
    role: &'static str,
    calls: &BTreeMap<&str, bool>,
    items: &mut Vec<Item<'a>>,
) -> Result<(), TranslationError> {
    for part in parts {
        let Content::ToolResult(result) = &part.content else {
            if let Some(part) = write_part(&part.content)? {
                push(items, role, part);
            }
            continue;
        };
        let call_id = short_id(&result.call_id);
        match calls.get(&*result.call_id) {
            Some(true) => items.push(Item::CustomToolCallOutput {
                call_id,
                output: write_output(result)?,
            }),
            Some(false) => items.push(Item::FunctionCallOutput {
                call_id,
                output: write_output(result)?,
            }),
            // The API refuses results without a call.
            None => {
                for part in &result.content {
                    if let Some(part) = write_part(&part.content)? {
                        push(items, role, part);
                    }
                }
            }
        }
    }
    Ok(())
}

fn write_output(result: &ToolResult) -> Result<Output<'_>, TranslationError> {
    Ok(match &*result.content {
        [] if result.is_error => Output::Text("The tool failed.".into()),
        [] => Output::Text("".into()),
        [
            Part {
                content: Content::Text(text),
                ..
            },
        ] => Output::Text(text.into()),
        parts => {
            let parts = parts.iter().map(|part| write_part(&part.content));
            Output::Parts(
                parts
                    .filter_map(Result::transpose)
                    .collect::<Result<_, _>>()?,
            )
        }
    })
}

fn write_answer<'a>(
    parts: &'a [Part],
    calls: &mut BTreeMap<&'a str, bool>,
    items: &mut Vec<Item<'a>>,
) -> Result<(), TranslationError> {
    // The API refuses reasoning that nothing follows.
    let is_reasoning = |part: &Part| matches!(part.content, Content::Reasoning(_));
    let end = parts.iter().rposition(|part| !is_reasoning(part));
    for part in &parts[..end.map_or(0, |last| last + 1)] {
        match &part.content {
            Content::Text(text) if text.is_empty() => {}
            Content::Text(text) => push(items, "assistant", InputPart::OutputText { text }),
            Content::Refusal(refusal) => push(items, "assistant", InputPart::Refusal { refusal }),
            Content::Reasoning(reasoning) => items.extend(write_reasoning(reasoning)),
            Content::ToolCall(call) => {
                calls.insert(&call.id, call.is_custom);
                items.push(write_call(call));
            }
            Content::Media(_) | Content::ToolResult(_) => {
                let why = "the model's messages can only have text and calls";
                return Err(TranslationError::unsupported("messages[].content", why));
            }
        }
    }
    Ok(())
}

/// `None` if another provider signed it.
fn write_reasoning(reasoning: &ReasoningText) -> Option<Item<'_>> {
    let signature = reasoning.signature.as_ref();
    let own = signature.filter(|it| it.origin == SignatureOrigin::Responses)?;
    let (id, encrypted_content) = own.data.split_once(':')?;
    let summary = (!reasoning.text.is_empty()).then_some(Summary {
        text: &reasoning.text,
    });
    Some(Item::Reasoning {
        id,
        summary: summary.into_iter().collect(),
        encrypted_content,
    })
}

fn write_call(call: &ToolCall) -> Item<'_> {
    let call_id = short_id(&call.id);
    if call.is_custom {
        Item::CustomToolCall {
            call_id,
            name: &call.name,
            input: &call.arguments,
        }
    } else {
        Item::FunctionCall {
            call_id,
            name: &call.name,
            arguments: &call.arguments,
        }
    }
}

/// `None` if there is nothing to say.
fn write_part(content: &Content) -> Result<Option<InputPart<'_>>, TranslationError> {
    Ok(match content {
        Content::Text(text) | Content::Refusal(text) if text.is_empty() => None,
        Content::Text(text) | Content::Refusal(text) => {
            Some(InputPart::InputText { text: text.into() })
        }
        Content::Media(media) => Some(write_media(media)?),
        Content::Reasoning(_) | Content::ToolCall(_) | Content::ToolResult(_) => None,
    })
}

fn write_media(media: &Media) -> Result<InputPart<'_>, TranslationError> {
    let name = media.name.as_deref();
    let url = match &media.source {
        MediaSource::Inline { media_type, data } => {
            Cow::Owned(format!("data:{media_type};base64,{data}"))
        }
        MediaSource::Url(url) => Cow::Borrowed(&**url),
        MediaSource::Text(text) => {
            return Ok(InputPart::InputText {
                text: match name {
                    Some(name) => format!("{name}:\n{text}").into(),
                    None => text.as_str().into(),
                },
            });
        }
        // The ids that OpenAI gives, also in its other protocol.
        MediaSource::File(id) if media.kind == MediaKind::Document && id.starts_with("file-") => {
            return Ok(InputPart::StoredFile { file_id: id });
        }
        MediaSource::File(_) => {
            let why = "files that another provider stores cannot be read";
            return Err(TranslationError::unsupported("messages[].content", why));
        }
    };
    Ok(match (media.kind, url) {
        (MediaKind::Image, image_url) => InputPart::InputImage {
            image_url,
            detail: media.detail.as_deref().unwrap_or("auto"),
        },
        (MediaKind::Document, Cow::Borrowed(url)) => InputPart::InputFile {
            filename: None,
            file_data: None,
            file_url: Some(url),
        },
        (MediaKind::Document, Cow::Owned(data)) => InputPart::InputFile {
            filename: Some(name.unwrap_or("document.pdf")),
            file_data: Some(data),
            file_url: None,
        },
        (MediaKind::Audio, Cow::Owned(audio_url)) => InputPart::InputAudio { audio_url },
        (MediaKind::Audio | MediaKind::Video, _) => {
            let why = "it accepts neither video nor audio URLs";
            return Err(TranslationError::unsupported("messages[].content", why));
        }
    })
}
