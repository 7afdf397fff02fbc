//! Reads the content of messages.

use super::read_tools::Tools;
use crate::conversation::{
    CacheLifetime, Content, Fields, Items, Media, MediaKind, MediaSource, Notes, Part,
    ReasoningText, Signature, SignatureOrigin, ToolCall, ToolResult, TranslationError,
};

/// The deepest nesting of content: a passage in a document in a tool's result in a message.
const DEPTH_MAX: usize = 4;

/// Reads content blocks. Some of them make tools available.
#[derive(Debug)]
pub(super) struct ContentReader<'a> {
    pub(super) tools: &'a mut Tools,
    pub(super) notes: &'a mut Notes,
    /// How many lists of blocks are open.
    depth: usize,
}

/// Reads and removes `cache_control`.
pub(super) fn cache_lifetime(
    fields: &mut Fields<'_>,
) -> Result<Option<CacheLifetime>, TranslationError> {
    let Some(mut control) = fields.object("cache_control")? else {
        return Ok(None);
    };
    let ttl: Option<String> = control.take("ttl")?;
    Ok(Some(match ttl.as_deref() {
        Some("1h") => CacheLifetime::Hour,
        _ => CacheLifetime::Short,
    }))
}

impl<'a> ContentReader<'a> {
    pub(super) fn new(tools: &'a mut Tools, notes: &'a mut Notes) -> Self {
        ContentReader {
            tools,
            notes,
            depth: 0,
        }
    }

    /// Reads the field `name`, a text or a list of blocks.
    pub(super) fn parts(
        &mut self,
        fields: &mut Fields<'_>,
        name: &str,
    ) -> Result<Vec<Part>, TranslationError> {
        let mut parts = Vec::new();
        match fields.items(name)? {
            None => {}
            Some(Items::Text(text)) => parts.push(Content::Text(text).into()),
            Some(Items::Objects(_)) if self.depth == DEPTH_MAX => {
                let reason = "it is nested too deeply";
                return Err(TranslationError::invalid(fields.path(name), reason));
            }
            Some(Items::Objects(blocks)) => {
                self.depth += 1;
                for block in blocks {
                    self.block(block, &mut parts)?;
                }
                self.depth -= 1;
            }
        }
        Ok(parts)
    }

    /// Appends what a block means to `parts`.
    fn block(
        &mut self,
        mut block: Fields<'_>,
        parts: &mut Vec<Part>,
    ) -> Result<(), TranslationError> {
        let cache = cache_lifetime(&mut block)?;
        let before = parts.len();
        let kind = block.require_str("type")?;
        match &*kind {
            "text" => parts.push(Content::Text(block.require("text")?).into()),
            "thinking" | "redacted_thinking" => parts.extend(reasoning(&mut block)?),
            "image" => self.image(&mut block, parts)?,
            "document" => self.document(&mut block, parts)?,
            "search_result" => self.search_result(&mut block, parts)?,
            "tool_use" => parts.push(tool_call(&mut block)?.into()),
            "tool_result" => {
                let result = self.tool_result(&mut block)?;
                parts.push(Content::ToolResult(result).into());
            }
            // The result of a client's own search for tools.
            "tool_reference" => {
                let name: String = block.require("tool_name")?;
                self.tools.offer(&name, true);
                let text = format!("The tool {name} can be called now.");
                parts.push(Content::Text(text.into()).into());
            }
            "tool_addition" | "tool_removal" => {
                self.change_tools(&mut block, kind == "tool_addition")?;
            }
            // The summary of earlier messages.
            "compaction" => {
                let summary: Option<String> = block.take("content")?;
                parts.extend(summary.map(|text| Content::Text(text.into()).into()));
                return Ok(());
            }
            "container_upload" => return Err(unsupported(&block, "there is no container")),
            // Marks the place where another Claude model took over.
            "fallback" => return Ok(()),
            // What earlier responses say of these results remains.
            "server_tool_use" | "mcp_tool_use" | "mcp_tool_listing" | "browser_state" => {
                self.notes.ignore(&format!("messages[].content[].{kind}"));
                return Ok(());
            }
            result if result.ends_with("_tool_result") => {
                self.notes.ignore(&format!("messages[].content[].{kind}"));
                return Ok(());
            }
            _ => {
                let reason = format!("content of the type '{kind}' cannot be translated");
                return Err(unsupported(&block, &reason));
            }
        }
        block.ignore_rest(self.notes);
        if let Some(last) = parts[before..].last_mut() {
            last.cache = last.cache.or(cache);
        }
        Ok(())
    }

    fn image(
        &mut self,
        block: &mut Fields<'_>,
        parts: &mut Vec<Part>,
    ) -> Result<(), TranslationError> {
        let mut source = block.require_object("source")?;
        let kind: String = source.require("type")?;
        let media = Media {
            kind: MediaKind::Image,
            source: media_source(&mut source, &kind)?,
            name: None,
            detail: None,
        };
        parts.push(Content::Media(media).into());
        Ok(())
    }

    fn document(
        &mut self,
        block: &mut Fields<'_>,
        parts: &mut Vec<Part>,
    ) -> Result<(), TranslationError> {
        let title: Option<String> = block.take("title")?;
        let context: Option<String> = block.take("context")?;
        parts.extend(context.map(|text| Content::Text(text.into()).into()));
        if let Some(mut citations) = block.object("citations")?
            && citations.take("enabled")? == Some(true)
        {
            self.notes.ignore("messages[].content[].citations");
        }
        let mut source = block.require_object("source")?;
        let kind: String = source.require("type")?;
        if kind == "content" {
            parts.extend(title.map(|text| Content::Text(text.into()).into()));
            parts.extend(self.parts(&mut source, "content")?);
            return Ok(());
        }
        let media = Media {
            kind: MediaKind::Document,
            source: media_source(&mut source, &kind)?,
            name: title,
            detail: None,
        };
        parts.push(Content::Media(media).into());
        Ok(())
    }

    /// A passage that the client found, with its origin.
    fn search_result(
        &mut self,
        block: &mut Fields<'_>,
        parts: &mut Vec<Part>,
    ) -> Result<(), TranslationError> {
        let title: String = block.require("title")?;
        let source: String = block.require("source")?;
        block.raw("citations");
        parts.push(Content::Text(format!("{title}\n{source}").into()).into());
        parts.extend(self.parts(block, "content")?);
        Ok(())
    }

    fn tool_result(&mut self, block: &mut Fields<'_>) -> Result<ToolResult, TranslationError> {
        let status: Option<String> = block.take("status")?;
        if status.as_deref() == Some("running") {
            return Err(unsupported(block, "tools cannot go on in the background"));
        }
        let is_error: Option<bool> = block.take("is_error")?;
        let mut content = self.parts(block, "content")?;
        content.retain(|part| matches!(part.content, Content::Text(_) | Content::Media(_)));
        Ok(ToolResult {
            call_id: block.require_str("tool_use_id")?.into_owned(),
            content,
            is_error: is_error.unwrap_or(false) || status.as_deref() == Some("failed"),
        })
    }

    /// Adds or removes a tool in the middle of the conversation.
    fn change_tools(
        &mut self,
        block: &mut Fields<'_>,
        is_offered: bool,
    ) -> Result<(), TranslationError> {
        let mut tool = block.require_object("tool")?;
        if let Some(definition) = tool.object("definition")? {
            return self.tools.declare(definition, self.notes);
        }
        let name: Option<String> = tool.take("name")?;
        self.tools.offer(&name.unwrap_or_default(), is_offered);
        Ok(())
    }
}

fn unsupported(block: &Fields<'_>, reason: &str) -> TranslationError {
    TranslationError::unsupported(block.path("type"), reason)
}

fn media_source(source: &mut Fields<'_>, kind: &str) -> Result<MediaSource, TranslationError> {
    match kind {
        "base64" => Ok(MediaSource::Inline {
            media_type: source.require("media_type")?,
            data: source.require("data")?,
        }),
        "text" => Ok(MediaSource::Text(source.require("data")?)),
        "url" => Ok(MediaSource::Url(source.require("url")?)),
        "file" => Ok(MediaSource::File(source.require("file_id")?)),
        _ => Err(TranslationError::invalid(
            source.path("type"),
            format!("unknown type '{kind}'"),
        )),
    }
}

/// Thinking that has neither text nor a signature says nothing.
fn reasoning(block: &mut Fields<'_>) -> Result<Option<Part>, TranslationError> {
    let text: Option<String> = block.take("thinking")?;
    let signature: Option<String> = block.take("signature")?;
    let redacted: Option<String> = block.take("data")?;
    let signatures = [
        (signature, SignatureOrigin::Thinking),
        (redacted, SignatureOrigin::RedactedThinking),
    ];
    let mut signatures = signatures.into_iter().filter_map(|(text, own)| {
        let text = text.filter(|text| !text.is_empty())?;
        Some(Signature::from_text(&text, own))
    });
    let read = ReasoningText {
        text: text.unwrap_or_default(),
        signature: signatures.next(),
    };
    let says_something = read != ReasoningText::default();
    Ok(says_something.then(|| Content::Reasoning(read).into()))
}

fn tool_call(block: &mut Fields<'_>) -> Result<Content, TranslationError> {
    // Says that the model made the call itself, not its code.
    block.raw("caller");
    let arguments = block.raw("input").map(|input| input.get().to_owned());
    Ok(Content::ToolCall(ToolCall {
        id: block.require_str("id")?.into_owned(),
        name: block.require_str("name")?.into_owned(),
        arguments: arguments.unwrap_or_else(|| "{}".to_owned()),
        is_custom: false,
    }))
}
