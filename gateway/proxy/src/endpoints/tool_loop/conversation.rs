//! The request of each round: the client's own, with more tools and the messages so far.

#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use gateway_protocol::conversation::merge::HiddenTools;
use gateway_protocol::conversation::{
    Content, Message, Notes, Part, Request, Role, Target, Tool, ToolCall, ToolKind, ToolResult,
    TranslationError, schema,
};
use gateway_protocol::translation::{self, tool_choice};
use gateway_protocol::{ApiOperation, JsonObject, anthropic, openai};
use serde_json::Value;

/// The model of the parts that are written here; they do not contain it.
const NO_TARGET: Target<'static> = Target {
    model: "",
    base_model: "",
    profile: gateway_protocol::vendor::Profile::DEFAULT,
    max_output_tokens: None,
};

/// A request that goes on with the results of tools.
#[derive(Debug)]
pub(super) struct Conversation {
    endpoint: ApiOperation,
    body: String,
    /// The tools that were added.
    added: HiddenTools,
    has_own_tools: bool,
    continues_thread: bool,
}

impl Conversation {
    /// Adds tools to a request. `None` if its response cannot be continued here: it is not for one
    /// answer that the client waits for, or not valid, which the provider's request reports.
    pub(super) fn new(endpoint: ApiOperation, body: &str, tools: &[Tool]) -> Option<Self> {
        let mut request = JsonObject::parse(body).ok()?;
        let is = |field: &str, value: &str| request.value(field).is_some_and(|it| it == value);
        if is("background", "true") || request.value("n").is_some_and(|n| n != "1") {
            return None;
        }
        let known: Vec<Value> = match request.value("tools") {
            Some(tools) => serde_json::from_str(tools).ok()?,
            None => Vec::new(),
        };
        let has_own_tools = !known.is_empty();
        let continues_thread = anthropic::continues_thread(request.value(anthropic::THREAD));
        let known: BTreeSet<&str> = known.iter().filter_map(name).collect();
        let new = tools.iter().filter(|tool| !known.contains(&*tool.name));
        let tools: Vec<Tool> = new.cloned().collect();
        if tools.is_empty() {
            return None;
        }
        let added = HiddenTools::new(tools.iter().map(|tool| tool.name.clone()).collect());
        let written = write_list(endpoint, &offer(endpoint, tools), "tools").ok()?;
        append(&mut request, "tools", written);
        let body = request.to_string();
        Some(Conversation {
            endpoint,
            body,
            added,
            has_own_tools,
            continues_thread,
        })
    }

    /// The body of the next request.
    pub(super) fn body(&self) -> &str {
        &self.body
    }

    /// Returns true if the provider has the earlier messages. They can be continued only once.
    pub(super) fn continues_thread(&self) -> bool {
        self.continues_thread
    }

    /// Returns true if this tool was added to the client's.
    pub(super) fn is_added(&self, call: &ToolCall) -> bool {
        self.added.contains(&call.name)
    }

    /// The names of the tools that were added.
    pub(super) fn added(&self) -> HiddenTools {
        self.added.clone()
    }

    /// Adds the model's message and the results of its calls. `restore` puts back what the neutral
    /// model has lost of the message.
    pub(super) fn push(
        &mut self,
        response: Vec<Part>,
        results: Vec<ToolResult>,
        restore: impl FnOnce(&mut JsonObject<'_>, &mut Vec<Value>),
    ) -> Result<(), TranslationError> {
        let results = results.into_iter().map(Content::ToolResult).map(Part::from);
        let mut results: Vec<Part> = results.collect();
        results.iter_mut().for_each(Part::correct_image_type);
        let turns = Request {
            messages: vec![
                // A conversation begins with the user. This message is not used.
                Message {
                    role: Role::User,
                    parts: vec![Content::Text("-".into()).into()],
                },
                Message {
                    role: Role::Assistant,
                    parts: response,
                },
                Message {
                    role: Role::User,
                    parts: results,
                },
            ],
            ..Request::default()
        };
        let field = match self.endpoint {
            ApiOperation::Responses => "input",
            _ => "messages",
        };
        let mut history = write_list(self.endpoint, &turns, field)?;
        history.drain(..history.len().min(1));
        // A client with tools that demands a call expects one of its own in the end.
        let keep_any = self.has_own_tools;
        self.change(|endpoint, request| {
            tool_choice::end_forced_call(endpoint, request, keep_any);
            restore(request, &mut history);
            append(request, field, history);
        })
    }

    /// Asks for a response without further calls. The tools stay, because the messages refer to them.
    pub(super) fn forbid_calls(&mut self) -> Result<(), TranslationError> {
        self.change(tool_choice::forbid_calls)
    }

    fn change(
        &mut self,
        change: impl FnOnce(ApiOperation, &mut JsonObject<'_>),
    ) -> Result<(), TranslationError> {
        let mut request = JsonObject::parse(&self.body).map_err(|_| invalid("body"))?;
        change(self.endpoint, &mut request);
        let body = request.to_string();
        self.body = body;
        Ok(())
    }
}

/// Returns a request with these tools. A provider with the client's protocol gets them without a
/// translation, and refuses the whole request for one schema that it does not accept.
fn offer(endpoint: ApiOperation, tools: Vec<Tool>) -> Request {
    let mut request = Request {
        tools,
        ..Request::default()
    };
    schema::repair_tools(&mut request);
    for tool in &mut request.tools {
        if let ToolKind::Function { parameters, .. } = &mut tool.kind {
            *parameters = parameters.as_deref().map(schema::portable);
        }
    }
    if endpoint != ApiOperation::Messages {
        openai::remove_foreign_patterns(&mut request, &mut Notes::default());
    }
    request
}

/// The name of a tool in any of the protocols.
fn name(tool: &Value) -> Option<&str> {
    let function = tool.get("function").unwrap_or(tool);
    function["name"].as_str()
}

/// Writes `parts` in the protocol of `endpoint`, and returns one of its lists.
fn write_list(
    endpoint: ApiOperation,
    parts: &Request,
    field: &'static str,
) -> Result<Vec<Value>, TranslationError> {
    let written = translation::write_request(endpoint, parts, NO_TARGET, &mut Notes::default())?;
    let mut written: Value = serde_json::from_slice(&written).map_err(|_| invalid(field))?;
    Ok(written[field]
        .as_array_mut()
        .map(std::mem::take)
        .unwrap_or_default())
}

fn append(request: &mut JsonObject<'_>, field: &'static str, new: Vec<Value>) {
    let mut items = request.items(field);
    items.extend(new.into_iter().map(without_cache_marks));
    request.set_items(field, &items);
}

/// Anthropic allows four marks in a request. The client decides where they are.
fn without_cache_marks(mut item: Value) -> String {
    let remove = |block: &mut Value| {
        if let Some(block) = block.as_object_mut() {
            block.remove("cache_control");
        }
    };
    remove(&mut item);
    let content = item.get_mut("content").and_then(Value::as_array_mut);
    content.into_iter().flatten().for_each(remove);
    item.to_string()
}

fn invalid(field: &'static str) -> TranslationError {
    TranslationError::unsupported(field, "it is not valid JSON")
}
