//! Reads the messages of a request.

use std::collections::{HashMap, HashSet};

use super::{cache, parts};
use crate::conversation::{
    CacheLifetime, Content, Fields, Message, Notes, Part, Role, Signature, ToolCall, ToolResult,
    TranslationError, limits,
};
use crate::message_parts::sign;
use crate::openai::chat::reasoning;

/// Takes the field `messages`.
pub(super) fn read(
    fields: &mut Fields<'_>,
    notes: &mut Notes,
) -> Result<Vec<Message>, TranslationError> {
    let mut conversation = Conversation::default();
    for message in fields.objects("messages")? {
        conversation.read(message, notes)?;
    }
    if conversation.messages.is_empty() {
        Err(TranslationError::invalid("messages", "it has no content"))
    } else {
        Ok(conversation.messages)
    }
}

/// The messages so far.
#[derive(Default)]
struct Conversation {
    messages: Vec<Message>,
    /// The ids of all calls.
    ids: HashSet<String>,
    /// The numbers below it were tried for new ids.
    next_number: usize,
    /// The bytes of the ids and names that results were matched by.
    searched_bytes: usize,
    /// The calls of the last message with calls that have no result yet.
    open: Vec<OpenCall>,
}

struct OpenCall {
    /// The id in the request; empty if there is none.
    given: String,
    /// The id in the conversation.
    id: String,
    name: String,
}

impl Conversation {
    fn read(&mut self, mut message: Fields<'_>, notes: &mut Notes) -> Result<(), TranslationError> {
        let role = message.require_str("role")?;
        let cache = cache(&mut message)?;
        let (role, mut parts) = match &*role {
            "system" | "developer" => (Role::System, parts::read(&mut message, notes)?),
            "user" => (Role::User, parts::read(&mut message, notes)?),
            "assistant" => (Role::Assistant, self.answer(&mut message, notes)?),
            "tool" | "function" => (Role::User, vec![self.result(&mut message, notes)?]),
            _ => {
                let reason = format!("unknown role '{role}'");
                return Err(TranslationError::invalid(message.path("role"), reason));
            }
        };
        if let Some(last) = parts.last_mut() {
            last.cache = last.cache.or(cache);
        }
        message.ignore_rest(notes);
        match self.messages.last_mut() {
            Some(last) if is_result(last.parts.last()) && is_result(parts.first()) => {
                last.parts.append(&mut parts);
            }
            _ if parts.is_empty() => {}
            _ => self.messages.push(Message { role, parts }),
        }
        Ok(())
    }

    /// Reads a message of the model.
    fn answer(
        &mut self,
        message: &mut Fields<'_>,
        notes: &mut Notes,
    ) -> Result<Vec<Part>, TranslationError> {
        if message.raw("audio").is_some() {
            let reason = "it has no access to audio that another model made";
            return Err(TranslationError::unsupported(message.path("audio"), reason));
        }
        // Clients return the whole response, with what only informs them.
        for name in ["annotations", "provider_specific_fields"] {
            message.raw(name);
        }
        let thoughts = reasoning::read(message)?;
        let mut content = parts::read(message, notes)?;
        if let Some(text) = message.take::<String>("refusal")? {
            content.push(Content::Refusal(text.into()).into());
        }
        let mut calls = Vec::new();
        for mut call in message.objects("tool_calls")? {
            calls.push(read_call(&mut call)?);
            call.ignore_rest(notes);
        }
        if let Some(mut function) = message.object("function_call")? {
            // Some servers write an empty one into every response, and clients return it.
            let call = read_function(&mut function)?;
            calls.extend((!call.name.is_empty()).then_some((call, None)));
        }
        limits::check_calls("messages[].tool_calls", calls.len())?;
        // What belongs to a call stands directly before it.
        let ids: HashSet<&String> = calls.iter().map(|(call, _)| &call.id).collect();
        let mut of_calls: HashMap<String, Vec<Part>> = HashMap::new();
        let mut parts = Vec::new();
        for thought in thoughts {
            let list = match thought.call_id.filter(|id| ids.contains(id)) {
                Some(id) => of_calls.entry(id).or_default(),
                None => &mut parts,
            };
            list.push(Content::Reasoning(thought.text).into());
        }
        parts.extend(content);
        if !calls.is_empty() {
            self.open.clear();
        }
        for (mut call, signature) in calls {
            parts.extend(of_calls.remove(&call.id).unwrap_or_default());
            if let Some(signature) = signature {
                sign(&mut parts, signature);
            }
            call.id = self.open_call(&call);
            parts.push(Content::ToolCall(call).into());
        }
        Ok(parts)
    }

    /// Notes that a call waits for its result. Returns an id that no other call has: the old
    /// `function_call` has none, and some servers use the same ones again.
    fn open_call(&mut self, call: &ToolCall) -> String {
        let mut id = call.id.clone();
        let stem = if id.is_empty() { "call" } else { &call.id };
        self.next_number = self.next_number.max(self.ids.len());
        while id.is_empty() || self.ids.contains(&id) {
            id = format!("{stem}-{}", self.next_number);
            self.next_number += 1;
        }
        self.ids.insert(id.clone());
        self.open.push(OpenCall {
            given: call.id.clone(),
            id: id.clone(),
            name: call.name.clone(),
        });
        id
    }

    /// Reads the result of a call.
    fn result(
        &mut self,
        message: &mut Fields<'_>,
        notes: &mut Notes,
    ) -> Result<Part, TranslationError> {
        let id: Option<String> = message.take("tool_call_id")?;
        let name: Option<String> = message.take("name")?;
        let id = id.filter(|id| !id.is_empty());
        self.searched_bytes += id.as_ref().or(name.as_ref()).map_or(0, String::len);
        limits::check_call_bytes(self.searched_bytes)?;
        let open = self.open.iter().position(|call| match (&id, &name) {
            (Some(id), _) => call.given == *id,
            (None, Some(name)) => call.name == *name,
            (None, None) => true,
        });
        let call_id = open.map(|at| self.open.remove(at).id).or(id);
        let Some(call_id) = call_id else {
            let path = message.path("tool_call_id");
            return Err(TranslationError::invalid(path, "there is no call for it"));
        };
        let mut content = parts::read(message, notes)?;
        // Providers cache up to a whole result, not up to a part of it.
        let marks = content.iter_mut().filter_map(|part| part.cache.take());
        let cache: Option<CacheLifetime> = marks.last();
        let result = ToolResult {
            call_id,
            content,
            is_error: false,
        };
        Ok(Part {
            content: Content::ToolResult(result),
            cache,
        })
    }
}

fn is_result(part: Option<&Part>) -> bool {
    part.is_some_and(|part| matches!(part.content, Content::ToolResult(_)))
}

/// Reads an item of `tool_calls`, and Gemini's signature.
fn read_call(call: &mut Fields<'_>) -> Result<(ToolCall, Option<Signature>), TranslationError> {
    let id: Option<String> = call.take("id")?;
    let is_custom = call.raw("type").is_some_and(|it| it.get() == r#""custom""#);
    for name in ["index", "provider_specific_fields"] {
        call.raw(name);
    }
    let path = call.path("function");
    let mut read = match (call.object("function")?, call.object("custom")?) {
        (Some(mut function), Some(_)) if !is_custom => read_function(&mut function)?,
        (Some(mut function), None) => read_function(&mut function)?,
        (_, Some(mut custom)) => ToolCall {
            id: String::new(),
            name: custom.require("name")?,
            arguments: custom.take("input")?.unwrap_or_default(),
            is_custom: true,
        },
        (None, None) => return Err(TranslationError::invalid(path, "it is required")),
    };
    read.id = id.unwrap_or_default();
    let signature = reasoning::call_signature(call)?;
    Ok((read, signature))
}

fn read_function(function: &mut Fields<'_>) -> Result<ToolCall, TranslationError> {
    let name = function.require("name")?;
    // Some clients send the object itself.
    let arguments = function.raw("arguments").map(|value| {
        let text = serde_json::from_str::<String>(value.get());
        text.unwrap_or_else(|_| value.get().to_owned())
    });
    Ok(ToolCall::function(Some(String::new()), name, arguments))
}
