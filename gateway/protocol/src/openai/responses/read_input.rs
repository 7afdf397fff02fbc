//! Reads the items of `input`.

use serde::de::IgnoredAny;

use super::builtin_tools::{self, BuiltinTool};
use super::read_media;
use super::read_tools::ToolSet;
use super::tool_name::ToolName;
use crate::conversation::{
    CacheLifetime, Content, Effort, Fields, Items, Media, MediaSource, Message, Notes, Part,
    ReasoningText, Role, Signature, SignatureOrigin, ToolCall, ToolResult, TranslationError,
};
use crate::json_index::RawJson;

/// Fields that say nothing to a model.
const WITHOUT_EFFECT: [&str; 10] = [
    "id",
    "status",
    "phase",
    "annotations",
    "logprobs",
    "caller",
    "created_by",
    "execution",
    "author",
    "recipient",
];

/// The conversation that the items describe.
#[derive(Debug)]
pub(super) struct Input {
    pub(super) messages: Vec<Message>,
    pub(super) tools: ToolSet,
    /// The last change of the effort within the conversation.
    pub(super) effort: Option<Effort>,
    /// How long marked parts stay in the cache if they do not say.
    pub(super) lifetime: CacheLifetime,
}

impl Input {
    /// Adds to the last message if it has the same role: this API has an item for each call.
    pub(super) fn push(&mut self, role: Role, parts: impl IntoIterator<Item = Part>) {
        let mut parts = parts.into_iter().peekable();
        if parts.peek().is_none() {
            return;
        }
        match self.messages.last_mut() {
            Some(last) if last.role == role => last.parts.extend(parts),
            _ => self.messages.push(Message {
                role,
                parts: parts.collect(),
            }),
        }
    }

    pub(super) fn read_item(
        &mut self,
        mut item: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let kind: Option<String> = item.take("type")?;
        match kind.as_deref() {
            None | Some("message") => self.read_message(&mut item, notes)?,
            Some("agent_message") => {
                let parts = self.read_content(&mut item, "content", notes)?;
                self.push(Role::User, parts);
            }
            Some("reasoning") => self.push(Role::Assistant, read_reasoning(&mut item)?),
            Some("function_call") => {
                let call = read_call(&mut item, "arguments", false)?;
                self.push(Role::Assistant, [call]);
            }
            Some("custom_tool_call") => {
                let call = read_call(&mut item, "input", true)?;
                self.push(Role::Assistant, [call]);
            }
            Some("function_call_output" | "custom_tool_call_output") => {
                let call_id = item.take("call_id")?;
                let content = self.read_content(&mut item, "output", notes)?;
                match call_id {
                    Some(call_id) => self.push_result(call_id, content, false),
                    // Codex's automations and delegated threads send their prompts like this.
                    None => self.push(Role::User, content),
                }
            }
            Some("additional_tools") => {
                item.take::<IgnoredAny>("role")?;
                self.tools.read(item.objects("tools")?, notes)?;
            }
            Some("configuration_update") => self.read_update(&mut item, notes)?,
            Some("image_generation_call") => {
                self.push(Role::Assistant, read_generated_image(&mut item)?);
            }
            Some(kind) => return self.read_other(kind, item, notes),
        }
        for name in WITHOUT_EFFECT {
            item.raw(name);
        }
        item.ignore_rest(notes);
        Ok(())
    }

    /// Reads calls and results of tools that are defined by this API.
    fn read_other(
        &mut self,
        kind: &str,
        mut item: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        // A search for tools that OpenAI ran is no call of the client's.
        let is_local = item.take::<String>("execution")?.as_deref() != Some("server");
        if let Some(tool) = builtin_tools::by_call(kind) {
            if is_local {
                self.push(Role::Assistant, [read_builtin_call(tool, &mut item)?]);
            }
            return Ok(());
        }
        if let Some(tool) = builtin_tools::by_output(kind) {
            return self.read_builtin_result(tool, is_local, item, notes);
        }
        match kind {
            // What they found is in the message after them.
            "web_search_call"
            | "file_search_call"
            | "code_interpreter_call"
            | "mcp_list_tools"
            | "mcp_call" => {
                notes.ignore(&format!("input[{kind}]"));
                Ok(())
            }
            "item_reference" => Err(reference(&item)),
            _ => {
                let why = format!("items of type '{kind}' belong to OpenAI's models");
                Err(TranslationError::unsupported(item.path("type"), why))
            }
        }
    }

    fn read_message(
        &mut self,
        item: &mut Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let role = match item.take::<String>("role")?.as_deref() {
            Some("user") => Role::User,
            Some("assistant") => Role::Assistant,
            Some("system" | "developer") => Role::System,
            Some(_) => return Err(TranslationError::invalid(item.path("role"), "unknown role")),
            None if item.raw("content").is_none() => return Err(reference(item)),
            None => {
                return Err(TranslationError::invalid(
                    item.path("role"),
                    "it is required",
                ));
            }
        };
        let parts = self.read_content(item, "content", notes)?;
        self.push(role, parts);
        Ok(())
    }

    /// Reads a text or a list of parts. Empty texts are left out.
    fn read_content(
        &self,
        item: &mut Fields<'_>,
        field: &str,
        notes: &mut Notes,
    ) -> Result<Vec<Part>, TranslationError> {
        let mut parts = Vec::new();
        match item.items(field)? {
            None => {}
            Some(Items::Text(text)) => parts.push(Content::Text(text).into()),
            Some(Items::Objects(objects)) => {
                for mut object in objects {
                    let content = read_part(&mut object)?;
                    let cache = self.read_breakpoint(&mut object)?;
                    parts.push(Part { content, cache });
                    for name in WITHOUT_EFFECT {
                        object.raw(name);
                    }
                    object.ignore_rest(notes);
                }
            }
        }
        parts.retain(|part| !matches!(&part.content, Content::Text(text) if text.is_empty()));
        Ok(parts)
    }

    fn read_breakpoint(
        &self,
        part: &mut Fields<'_>,
    ) -> Result<Option<CacheLifetime>, TranslationError> {
        let Some(mut found) = part.object("prompt_cache_breakpoint")? else {
            return Ok(None);
        };
        let ttl: Option<String> = found.take("ttl")?;
        Ok(Some(ttl.map_or(self.lifetime, |ttl| lifetime(&ttl))))
    }

    fn push_result(&mut self, call_id: String, content: Vec<Part>, is_error: bool) {
        let result = ToolResult {
            call_id,
            content,
            is_error,
        };
        self.push(Role::User, [Content::ToolResult(result).into()]);
    }

    fn read_builtin_result(
        &mut self,
        tool: &BuiltinTool,
        is_local: bool,
        mut item: Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        let output = if tool.kind == "tool_search" {
            // The model may call these tools from now on.
            let found = self.tools.read(item.objects("tools")?, notes)?;
            if found.is_empty() {
                "No tools were found.".to_owned()
            } else {
                format!("These tools can be called now: {}", found.join(", "))
            }
        } else {
            item.raw("output").map(text_of).unwrap_or_default()
        };
        let status: Option<String> = item.take("status")?;
        if is_local {
            // The results of `local_shell` have the call's id in `id`.
            let call_id = match item.take("call_id")? {
                Some(id) => id,
                None => item.require("id")?,
            };
            let output = (!output.is_empty()).then(|| Content::Text(output.into()).into());
            let is_error = status.as_deref() == Some("failed");
            self.push_result(call_id, output.into_iter().collect(), is_error);
        }
        Ok(())
    }

    fn read_update(
        &mut self,
        item: &mut Fields<'_>,
        notes: &mut Notes,
    ) -> Result<(), TranslationError> {
        for name in ["text", "tools"] {
            if item.raw(name).is_some() {
                let why = "this model cannot change it within a conversation";
                return Err(TranslationError::unsupported(item.path(name), why));
            }
        }
        if let Some(mut reasoning) = item.object("reasoning")? {
            self.effort = read_effort(&mut reasoning, notes)?.or(self.effort);
        }
        Ok(())
    }
}

/// Reads `effort`. A word that only some models know leaves it to the provider.
pub(super) fn read_effort(
    reasoning: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Option<Effort>, TranslationError> {
    let word: Option<String> = reasoning.take("effort")?;
    let effort = word.as_deref().and_then(Effort::parse);
    if word.is_some() && effort.is_none() {
        notes.ignore("reasoning.effort");
    }
    Ok(effort)
}

/// Reads `30m`, `12h` and the older `in_memory` and `24h`.
pub(super) fn lifetime(ttl: &str) -> CacheLifetime {
    match ttl {
        "12h" | "24h" => CacheLifetime::Hour,
        _ => CacheLifetime::Short,
    }
}

fn reference(item: &Fields<'_>) -> TranslationError {
    let why = "no items are stored: send them whole, with `store: false`";
    TranslationError::unsupported(item.path("id"), why)
}

fn read_part(part: &mut Fields<'_>) -> Result<Content, TranslationError> {
    let kind: Option<String> = part.take("type")?;
    Ok(match kind.as_deref() {
        None | Some("input_text" | "output_text" | "text") => Content::Text(part.require("text")?),
        Some("refusal") => Content::Refusal(part.require("refusal")?),
        Some("input_image") => Content::Media(read_media::image(part)?),
        Some("input_file") => Content::Media(read_media::document(part)?),
        Some("input_audio") => Content::Media(read_media::audio(part)?),
        // A message to another agent. OpenAI's models encrypt it, others write plain text.
        Some("encrypted_content") => {
            let text: String = part.require("encrypted_content")?;
            if text.starts_with("gAAAA") {
                let why = "only OpenAI's models can read it";
                return Err(TranslationError::unsupported(
                    part.path("encrypted_content"),
                    why,
                ));
            }
            Content::Text(text.into())
        }
        Some(kind) => {
            let why = format!("content of type '{kind}' cannot be translated");
            return Err(TranslationError::unsupported(part.path("type"), why));
        }
    })
}

fn read_reasoning(item: &mut Fields<'_>) -> Result<Option<Part>, TranslationError> {
    let mut texts = Vec::new();
    for field in ["summary", "content"] {
        let parts = item.objects(field)?;
        if texts.is_empty() {
            for mut part in parts {
                texts.push(part.require::<String>("text")?);
            }
        }
    }
    let id: Option<String> = item.take("id")?;
    let encrypted: Option<String> = item.take("encrypted_content")?;
    let signature = encrypted.filter(|data| !data.is_empty()).map(|data| {
        let mut signature = Signature::from_text(&data, SignatureOrigin::Responses);
        if !Signature::is_marked(data.as_bytes()) {
            signature.data = format!("{}:{data}", id.unwrap_or_default());
        }
        signature
    });
    let text = texts.join("\n\n");
    let is_empty = text.is_empty() && signature.is_none();
    let content = Content::Reasoning(ReasoningText { text, signature });
    Ok((!is_empty).then(|| content.into()))
}

fn read_call(
    item: &mut Fields<'_>,
    field: &str,
    is_custom: bool,
) -> Result<Part, TranslationError> {
    let namespace: Option<String> = item.take("namespace")?;
    let name: String = item.require("name")?;
    let mut arguments = item.raw(field).map(text_of).unwrap_or_default();
    if !is_custom && arguments.trim().is_empty() {
        arguments = "{}".to_owned();
    }
    let call = ToolCall {
        id: item.require("call_id")?,
        name: ToolName::own(namespace.as_deref(), &name)
            .flatten()
            .unwrap_or(name),
        arguments,
        is_custom,
    };
    Ok(Content::ToolCall(call).into())
}

fn read_builtin_call(
    tool: &'static BuiltinTool,
    item: &mut Fields<'_>,
) -> Result<Part, TranslationError> {
    let arguments = item.raw(tool.field).map_or("{}", RawJson::get);
    let call = ToolCall {
        id: item.require("call_id")?,
        name: ToolName::Builtin(tool).flatten().unwrap_or_default(),
        arguments: arguments.to_owned(),
        is_custom: false,
    };
    Ok(Content::ToolCall(call).into())
}

fn read_generated_image(item: &mut Fields<'_>) -> Result<Option<Part>, TranslationError> {
    let format: Option<String> = item.take("output_format")?;
    let data: Option<String> = item.take("result")?;
    Ok(data.map(|data| {
        let media_type = format!("image/{}", format.as_deref().unwrap_or("png"));
        let image = Media::image(MediaSource::Inline { media_type, data });
        Content::Media(image).into()
    }))
}

/// The text of a string; other values as they were written.
fn text_of(value: RawJson<'_>) -> String {
    serde_json::from_str(value.get()).unwrap_or_else(|_| value.get().to_owned())
}
