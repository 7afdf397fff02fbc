//! Writes the conversation: the system prompt and alternating messages of the user and the model.

use std::collections::{BTreeMap, BTreeSet};

use super::calls::{call_id, past_name, write_input};
use super::media::{DocumentNames, write_media};
use super::model::Model;
use super::wire::{Block, CachePoint, Message, Reasoning, Role, ToolResult, ToolUse};
use crate::conversation::{
    self, CacheLifetime, Content, Notes, Part, ReasoningText, Request, SignatureOrigin, ToolCall,
    TranslationError,
};

/// Where media and other content is in the caller's protocol.
const CONTENT: &str = "messages[].content";

/// Stands for a message that Converse needs and the caller does not have.
const PLACEHOLDER: &str = ".";

/// The conversation as Converse takes it.
#[derive(Debug)]
pub(super) struct Prompt<'a> {
    pub(super) system: Vec<Block<'a>>,
    pub(super) messages: Vec<Message<'a>>,
}

/// Writes the conversation. `has_tools`: the request has a `toolConfig`. Without one, Converse
/// refuses calls and their results, so they become text.
pub(super) fn write_messages<'a>(
    request: &'a Request,
    model: &Model<'_>,
    has_tools: bool,
    notes: &mut Notes,
) -> Result<Prompt<'a>, TranslationError> {
    let mut writer = Writer {
        model,
        has_tools,
        notes,
        system: Vec::new(),
        turns: Vec::new(),
        calls: BTreeMap::new(),
        open_calls: BTreeSet::new(),
        documents: DocumentNames::default(),
    };
    for message in &request.messages {
        for part in &message.parts {
            match message.role {
                conversation::Role::System => writer.write_system(part)?,
                conversation::Role::User => writer.write_part(Role::User, part)?,
                conversation::Role::Assistant => writer.write_part(Role::Assistant, part)?,
            }
        }
    }
    writer.close_calls();
    let mut messages = Vec::with_capacity(writer.turns.len());
    for turn in writer.turns {
        turn.write(model, &mut messages);
    }
    end(&mut messages, model);
    Ok(Prompt {
        system: writer.system,
        messages,
    })
}

/// Makes the conversation end with the user. Early Claude models continue a message of their own,
/// but refuse white space at its end.
fn end(messages: &mut Vec<Message<'_>>, model: &Model<'_>) {
    let Some(last) = messages.last_mut() else {
        return messages.push(Message::new(Role::User, PLACEHOLDER));
    };
    if last.role == Role::User {
        return;
    }
    match last.content.last_mut() {
        Some(Block::Text(text)) if model.continues_messages() => {
            *text = text.trim_end().to_owned().into();
        }
        _ => messages.push(Message::new(Role::User, "Continue.")),
    }
}

/// The reasoning that the model can continue from: only what a model on Bedrock signed.
pub(super) fn own_reasoning<'a>(
    reasoning: &'a ReasoningText,
    model: &Model<'_>,
) -> Option<Reasoning<'a>> {
    let signature = reasoning.signature.as_ref()?;
    let is_encrypted = match signature.origin {
        SignatureOrigin::Converse => false,
        SignatureOrigin::RedactedConverse => true,
        _ => return None,
    };
    let written = if is_encrypted {
        Reasoning::RedactedContent(&signature.data)
    } else {
        Reasoning::ReasoningText {
            text: &reasoning.text,
            signature: &signature.data,
        }
    };
    model.takes_reasoning(is_encrypted).then_some(written)
}

/// Asks for the prompt up to here to be cached.
pub(super) fn cache_point(lifetime: CacheLifetime, model: &Model<'_>) -> CachePoint {
    let is_long = lifetime == CacheLifetime::Hour && model.caches_for_an_hour();
    CachePoint {
        r#type: "default",
        ttl: is_long.then_some("1h"),
    }
}

/// All that the user or the model says until it is the other's turn.
struct Turn<'a> {
    role: Role,
    /// Results of tools. They must come first.
    results: Vec<Block<'a>>,
    others: Vec<Block<'a>>,
}

impl<'a> Turn<'a> {
    /// Appends the turn to the messages.
    fn write(self, model: &Model<'_>, messages: &mut Vec<Message<'a>>) {
        let Turn {
            role,
            results: mut content,
            mut others,
        } = self;
        if messages.is_empty() && role == Role::Assistant {
            messages.push(Message::new(Role::User, PLACEHOLDER));
        }
        let has_documents = others.iter().any(|it| matches!(it, Block::Document(_)));
        let has_text = others.iter().any(|it| matches!(it, Block::Text(_)));
        if has_documents && !has_text {
            // Converse requires text beside documents.
            others.push(Block::Text("See the document.".into()));
        }
        // Some models refuse other content beside results, and Claude refuses documents.
        let is_refused = model.profile.needs_results_alone || model.is_claude() && has_documents;
        if is_refused && !content.is_empty() && !others.is_empty() {
            messages.push(Message { role, content });
            messages.push(Message::new(Role::Assistant, PLACEHOLDER));
            content = Vec::new();
        }
        content.append(&mut others);
        messages.push(Message { role, content });
    }
}

impl Message<'_> {
    fn new(role: Role, text: &'static str) -> Self {
        let content = vec![Block::Text(text.into())];
        Message { role, content }
    }
}

struct Writer<'a, 'n> {
    model: &'n Model<'n>,
    has_tools: bool,
    notes: &'n mut Notes,
    system: Vec<Block<'a>>,
    turns: Vec<Turn<'a>>,
    /// The names of the tools that were called, by the ids of the calls.
    calls: BTreeMap<&'a str, &'a str>,
    /// The calls of the model's last turn that have no result yet.
    open_calls: BTreeSet<&'a str>,
    documents: DocumentNames,
}

impl<'a> Writer<'a, '_> {
    /// Converse has one system prompt. Later instructions stay in their place as text of the user,
    /// so that the cached prompt before them does not change.
    fn write_system(&mut self, part: &'a Part) -> Result<(), TranslationError> {
        let Content::Text(text) = &part.content else {
            let reason = "instructions can only be text";
            return Err(TranslationError::unsupported(CONTENT, reason));
        };
        if !self.turns.is_empty() && !text.is_blank() {
            self.notes.ignore("messages[].role");
            self.push(Role::User, Block::Text(conversation::reminder(text).into()));
            if let Some(point) = self.cache_point(part.cache, self.model.takes_cache_points()) {
                self.write_cache_point(point, false);
            }
            return Ok(());
        }
        let block = Block::Text(text.into());
        if !is_blank(&block) {
            self.system.push(block);
        }
        let is_taken = self.model.takes_cache_points() || self.model.profile.takes_nova_extensions;
        let point = self.cache_point(part.cache, is_taken);
        if let Some(Block::Text(_)) = self.system.last() {
            self.system.extend(point);
        }
        Ok(())
    }

    fn write_part(&mut self, role: Role, part: &'a Part) -> Result<(), TranslationError> {
        let mut cache = part.cache;
        let mut is_result = false;
        match &part.content {
            Content::Text(text) | Content::Refusal(text) => {
                self.push(role, Block::Text(text.into()));
            }
            Content::Reasoning(reasoning) => {
                if let Some(reasoning) = own_reasoning(reasoning, self.model) {
                    self.push(role, Block::ReasoningContent(reasoning));
                }
            }
            Content::Media(_) if role == Role::Assistant => {
                let reason = "messages of the model can only have text";
                return Err(TranslationError::unsupported(CONTENT, reason));
            }
            Content::Media(media) => {
                let block = write_media(media, self.model, &mut self.documents, CONTENT)?;
                self.push(role, block);
            }
            Content::ToolCall(call) => self.write_call(call),
            Content::ToolResult(result) => {
                cache = cache.or(result.content.iter().find_map(|part| part.cache));
                is_result = self.write_result(result)?;
            }
        }
        if let Some(point) = self.cache_point(cache, self.model.takes_cache_points()) {
            self.write_cache_point(point, is_result);
        }
        Ok(())
    }

    fn write_call(&mut self, call: &'a ToolCall) {
        self.calls.insert(&call.id, &call.name);
        if !self.has_tools {
            let text = format!("[Called {} with {}]", call.name, call.arguments);
            return self.push(Role::Assistant, Block::Text(text.into()));
        }
        let tool_use = ToolUse {
            tool_use_id: call_id(&call.id, self.model),
            name: past_name(&call.name),
            input: write_input(call),
        };
        self.push(Role::Assistant, Block::ToolUse(tool_use));
        self.open_calls.insert(&call.id);
    }

    /// Returns true if the result was written as one. Without its call before it, it is only text.
    fn write_result(
        &mut self,
        result: &'a conversation::ToolResult,
    ) -> Result<bool, TranslationError> {
        let (mut inside, mut beside) = (Vec::new(), Vec::new());
        for part in &result.content {
            let block = match &part.content {
                Content::Text(text) => Block::Text(text.into()),
                Content::Media(media) => {
                    write_media(media, self.model, &mut self.documents, CONTENT)?
                }
                _ => continue,
            };
            match block {
                Block::Text(_) => inside.push(block),
                _ if self.model.profile.takes_media_in_results && !result.is_error => {
                    inside.push(block)
                }
                _ => beside.push(block),
            }
        }
        inside.retain(|block| !is_blank(block));
        let has_call = self.open_calls.remove(&*result.call_id);
        if has_call {
            let status = result.is_error.then_some("error");
            self.push_result(&result.call_id, inside, status);
        } else {
            let name = self.calls.get(&*result.call_id).unwrap_or(&"a tool");
            let title = format!("[Result of {name}]");
            self.push(Role::User, Block::Text(title.into()));
            beside.splice(0..0, inside);
        }
        for block in beside {
            self.push(Role::User, block);
        }
        Ok(has_call)
    }

    fn push_result(
        &mut self,
        id: &'a str,
        mut content: Vec<Block<'a>>,
        mut status: Option<&'static str>,
    ) {
        if content.is_empty() {
            content.push(Block::Text("(no output)".into()));
        }
        if status.is_some() && !self.model.takes_result_status() {
            status = None;
            content.insert(0, Block::Text("The tool failed.".into()));
        }
        let result = ToolResult {
            tool_use_id: call_id(id, self.model),
            content,
            status,
        };
        let turn = self.turn(Role::User);
        turn.results.push(Block::ToolResult(result));
    }

    /// Adds a result to each call that has none, because Converse refuses a call without one.
    fn close_calls(&mut self) {
        for id in std::mem::take(&mut self.open_calls) {
            let text = Block::Text("(no result)".into());
            self.push_result(id, vec![text], Some("error"));
        }
    }

    /// The current turn if it is of that role, or else a new one.
    fn turn(&mut self, role: Role) -> &mut Turn<'a> {
        if self.turns.last().is_none_or(|turn| turn.role != role) {
            if role == Role::Assistant {
                self.close_calls();
            }
            self.turns.push(Turn {
                role,
                results: Vec::new(),
                others: Vec::new(),
            });
        }
        let last = self.turns.len() - 1;
        &mut self.turns[last]
    }

    fn push(&mut self, role: Role, block: Block<'a>) {
        if !is_blank(&block) {
            self.turn(role).others.push(block);
        }
    }

    fn cache_point(
        &mut self,
        lifetime: Option<CacheLifetime>,
        is_taken: bool,
    ) -> Option<Block<'a>> {
        let point = cache_point(lifetime?, self.model);
        if !is_taken {
            self.notes.ignore("cache_control");
        }
        is_taken.then_some(Block::CachePoint(point))
    }

    /// Adds a cache point after the last block. Claude refuses one after documents other than PDFs,
    /// so it goes before those. Bedrock finds nothing to cache in a message of only documents.
    fn write_cache_point(&mut self, point: Block<'a>, is_result: bool) {
        let Some(turn) = self.turns.last_mut() else {
            return;
        };
        let blocks = if is_result {
            &mut turn.results
        } else {
            &mut turn.others
        };
        let has_other = blocks.iter().any(|it| !matches!(it, Block::Document(_)));
        let may_precede = |block: &Block<'_>| match block {
            Block::Document(file) => has_other && file.format == "pdf",
            _ => true,
        };
        match blocks.iter().rposition(may_precede) {
            Some(at) if matches!(blocks[at], Block::CachePoint(_)) => {}
            Some(at) => blocks.insert(at + 1, point),
            None => self.notes.ignore("cache_control"),
        }
    }
}

/// Returns true for text of white space, which models refuse.
fn is_blank(block: &Block<'_>) -> bool {
    matches!(block, Block::Text(text) if text.is_blank())
}
