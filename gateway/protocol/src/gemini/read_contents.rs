//! Reads the messages of a conversation.
//!
//! SDKs keep each event of a stream as a message of its own, so that neighbours are put together.

use std::collections::{HashMap, HashSet, VecDeque};

use super::object::Object;
use super::{binary, content, media};
use crate::conversation::{
    Content, Media, Message, Notes, Part, ReasoningText, Role, Text, ToolCall, ToolResult,
    TranslationError,
};
use crate::json_index::RawJson;
use crate::message_parts::sign;

/// The keys under which clients put the whole result of a function.
const OUTPUT_KEYS: [&[u8]; 3] = [b"output", b"result", b"error"];

/// Reads `contents` into messages.
#[derive(Debug, Default)]
pub(super) struct Conversation {
    messages: Vec<Message>,
    /// The ids of calls without a result.
    open: HashSet<String>,
    /// The ids of calls by their function. Some may have a result.
    calls: HashMap<String, VecDeque<String>>,
    /// Calls and results without an id.
    unnamed: usize,
}

impl Conversation {
    /// Reads `systemInstruction`. Its role does not matter.
    pub(super) fn read_system(
        &mut self,
        mut instruction: Object<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        instruction.raw("role");
        self.read_parts(Role::System, instruction, notes)
    }

    /// Reads one of `contents`.
    pub(super) fn read(
        &mut self,
        mut content: Object<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let role = content.text("role")?;
        let role = match role.as_deref() {
            None | Some("user" | "function" | "tool") => Role::User,
            Some("model" | "assistant") => Role::Assistant,
            Some("system") => Role::System,
            Some(_) => {
                let reason = "expected 'user' or 'model'";
                return Err(TranslationError::invalid(content.path("role"), reason));
            }
        };
        self.read_parts(role, content, notes)
    }

    pub(super) fn into_messages(self) -> Vec<Message> {
        self.messages
    }

    fn read_parts(
        &mut self,
        role: Role,
        mut content: Object<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let parts = content.objects("parts")?;
        content.ignore_rest(notes);
        let last = self.messages.pop_if(|last| last.role == role);
        let mut message = last.unwrap_or(Message {
            role,
            parts: Vec::new(),
        });
        for part in parts {
            self.read_part(part, &mut message, notes)?;
        }
        if !message.parts.is_empty() {
            self.messages.push(message);
        }
        Ok(())
    }

    fn read_part(
        &mut self,
        mut part: Object<'_>,
        message: &mut Message,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let is_thought = part.take("thought")?.unwrap_or(false);
        let mut text = part.take::<Text>("text")?.filter(|it| !it.is_empty());
        if is_thought && let Some(thought) = text.take() {
            add_reasoning(&mut message.parts, thought.into());
        }
        if let Some(signature) = part.text("thoughtSignature")? {
            sign(&mut message.parts, binary::from_field(signature));
        }
        if let Some(text) = text {
            add_text(message, text);
        }
        let content = if let Some(call) = part.object("functionCall")? {
            Some(Content::ToolCall(self.call(call, notes)?))
        } else if let Some(response) = part.object("functionResponse")? {
            Some(Content::ToolResult(self.result(response, notes)?))
        } else if let Some(code) = part.object("executableCode")? {
            Some(fenced(code, "code", notes)?)
        } else if let Some(result) = part.object("codeExecutionResult")? {
            Some(fenced(result, "output", notes)?)
        } else if is_thought {
            None
        } else {
            medium(&mut part, notes)?.map(Content::Media)
        };
        message.parts.extend(content.map(Part::from));
        part.ignore_rest(notes);
        Ok(())
    }

    /// An id for a call or a result that has none. It stays the same in later requests.
    fn new_id(&mut self) -> String {
        self.unnamed += 1;
        format!("tyr_call_{}", self.unnamed)
    }

    fn call(
        &mut self,
        mut call: Object<'_>,
        notes: &mut Notes,
    ) -> Result<ToolCall, TranslationError> {
        let id = call.text("id")?.unwrap_or_else(|| self.new_id());
        let name = call.require("name")?;
        let arguments = call.raw("args").map(|it| content::compact(it.get()));
        call.ignore_rest(notes);
        self.open.insert(id.clone());
        let calls = self.calls.entry(name.clone()).or_default();
        calls.push_back(id.clone());
        Ok(ToolCall::function(Some(id), name, arguments))
    }

    fn result(
        &mut self,
        mut response: Object<'_>,
        notes: &mut Notes,
    ) -> Result<ToolResult, TranslationError> {
        let id = response.text("id")?;
        let name = response.text("name")?.unwrap_or_default();
        let (text, is_error) = output(&mut response);
        let mut content: Vec<Part> = Vec::new();
        content.extend(text.map(|text| Content::Text(text).into()));
        for mut part in response.objects("parts")? {
            let medium = medium(&mut part, notes)?;
            content.extend(medium.map(|medium| Content::Media(medium).into()));
            part.ignore_rest(notes);
        }
        response.ignore_rest(notes);
        Ok(ToolResult {
            call_id: self.answered(id, &name),
            content,
            is_error,
        })
    }

    /// The id of the call that a result is for. Without an id, it is the first to that function.
    fn answered(&mut self, id: Option<String>, name: &str) -> String {
        if let Some(id) = &id
            && self.open.remove(id)
        {
            return id.clone();
        }
        while let Some(next) = self.calls.get_mut(name).and_then(VecDeque::pop_front) {
            if self.open.remove(&next) {
                return next;
            }
        }
        id.unwrap_or_else(|| self.new_id())
    }
}

fn add_reasoning(parts: &mut Vec<Part>, text: String) {
    match parts.last_mut().map(|part| &mut part.content) {
        Some(Content::Reasoning(last)) if last.signature.is_none() => last.text.push_str(&text),
        _ => {
            let signature = None;
            parts.push(Content::Reasoning(ReasoningText { text, signature }).into());
        }
    }
}

fn add_text(message: &mut Message, text: Text) {
    let last = message.parts.last_mut().map(|part| &mut part.content);
    match last {
        Some(Content::Text(last)) if message.role == Role::Assistant => last.push_str(&text),
        _ => message.parts.push(Content::Text(text).into()),
    }
}

/// What a function returned, and whether that is an error.
fn output(response: &mut Object<'_>) -> (Option<Text>, bool) {
    let Some(value) = response.raw("response") else {
        return (None, false);
    };
    let mut fields = value.fields();
    if let (Some((name, output)), None) = (fields.next(), fields.next())
        && let Ok(name) = name.string()
        && OUTPUT_KEYS.contains(&name.as_bytes())
    {
        return (Some(plain(output)), name == "error");
    }
    (Some(plain(value)), false)
}

/// A text itself, and the JSON of other values.
fn plain(value: RawJson<'_>) -> Text {
    Text::undecoded(value).unwrap_or_else(|| content::compact(value.get()).into())
}

/// Code that the provider ran and its output: other providers know it as text.
fn fenced(
    mut object: Object<'_>,
    field: &str,
    notes: &mut Notes,
) -> Result<Content, TranslationError> {
    for described in ["id", "language", "outcome"] {
        object.raw(described);
    }
    let text = object.text(field)?.unwrap_or_default();
    object.ignore_rest(notes);
    Ok(Content::Text(
        format!("\n```\n{}\n```\n", text.trim_end()).into(),
    ))
}

/// Reads `inlineData` or `fileData` of a part.
fn medium(part: &mut Object<'_>, notes: &mut Notes) -> Result<Option<Media>, TranslationError> {
    if let Some(mut inline) = part.object("inlineData")? {
        let media_type = inline.require("mimeType")?;
        let data = inline.require("data")?;
        let name = inline.text("displayName")?;
        inline.ignore_rest(notes);
        return Ok(Some(media::inline(media_type, data, name)));
    }
    let Some(mut file) = part.object("fileData")? else {
        return Ok(None);
    };
    let uri = file.require("fileUri")?;
    let medium = media::file(uri, file.text("mimeType")?, file.text("displayName")?);
    file.ignore_rest(notes);
    Ok(Some(medium))
}
