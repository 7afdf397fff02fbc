//! Replaces the prompt that a request names by its messages and parameters.
//!
//! This happens before anything else reads the body, so estimates, routing and limits see the whole
//! request. A header or the field `prompt` of the body names the prompt, and the field has the values
//! of its variables.

use std::sync::Arc;

use gateway_config::live::LiveConfig;
use gateway_config::prompts::{PromptError, PromptReference};
use gateway_protocol::json_index::JsonIndex;
use gateway_protocol::request::RequestBodyError;
use gateway_protocol::{ApiOperation, JsonObject};
use http::HeaderMap;
use memchr::memmem;
use pingora_core::protocols::http::ServerSession;
use rand::RngExt;
use sha2::{Digest, Sha256};

use crate::hooks::{Flow, HookResult};
use crate::intake::headers::PROMPT;
use crate::reply::error_reply::{ErrorReason, ErrorReply, invalid_body};
use crate::routing::affinity::{conversation, session};
use crate::state::request::ProxyRequest;

/// The field of the body, and the tag in usage records.
const FIELD: &str = "prompt";

/// How the ids of prompts that OpenAI keeps begin.
const OPENAI_ID: &str = "pmpt_";

/// Adds the prompt that the request names to its body.
pub(super) async fn expand(session: &mut ServerSession, request: &mut ProxyRequest) -> HookResult {
    let endpoint = request.endpoint()?;
    let ctx = &mut request.ctx;
    let body = &mut request.model.body;
    let headers = &session.req_header().headers;
    let header = headers.get(PROMPT);
    let may_name = || {
        let has_prompts = !ctx.live.prompts.is_empty() && endpoint.takes_prompts();
        has_prompts && memmem::find(body, b"\"prompt\"").is_some()
    };
    if header.is_none() && !may_name() {
        return Ok(Flow::Continue);
    }
    if !endpoint.takes_prompts() {
        let message = format!("header {PROMPT}: this endpoint has no prompts");
        return Err(ErrorReply::invalid(message).into());
    }
    let named = header.map(|name| String::from_utf8_lossy(name.as_bytes()));
    let caller = ctx.caller.as_mut().ok_or_else(ErrorReply::internal)?;
    let request = PromptRequest {
        live: &ctx.live,
        headers,
        endpoint,
        user: caller.user.as_deref(),
        team: caller.key.team.as_deref(),
    };
    let Some((name, changed)) = request.run(named.as_deref(), body)? else {
        return Ok(Flow::Continue);
    };
    caller.tags.insert(FIELD.to_owned(), name.to_string());
    ctx.hold_bytes(changed.len().saturating_sub(body.len()))?;
    ctx.prompt = Some(name);
    *body = changed.into();
    Ok(Flow::Continue)
}

struct PromptRequest<'a> {
    live: &'a LiveConfig,
    headers: &'a HeaderMap,
    endpoint: ApiOperation,
    user: Option<&'a str>,
    team: Option<&'a str>,
}

impl PromptRequest<'_> {
    /// Returns the name of the prompt with its version, and the new body. `None` if the request names
    /// no prompt.
    fn run(
        &self,
        header: Option<&str>,
        body: &[u8],
    ) -> Result<Option<(Arc<str>, String)>, ErrorReply> {
        let text =
            std::str::from_utf8(body).map_err(|_| invalid_body(RequestBodyError::NotUtf8))?;
        let text = match text.trim_ascii() {
            "" => "{}",
            text => text,
        };
        let mut object = match JsonObject::parse(text) {
            Ok(object) => object,
            // The next steps report it.
            Err(_) if header.is_none() => return Ok(None),
            Err(error) => return Err(not_json(&error)),
        };
        let is_object = |field: &str| field.starts_with('{');
        if header.is_none() && !object.value(FIELD).is_some_and(is_object) {
            return Ok(None);
        }
        let field = object.take(FIELD);
        let field = field.as_deref().unwrap_or("{}");
        let field = JsonObject::parse(field).map_err(|error| not_json(&error))?;
        if header.is_none() && field.text("id").is_some_and(|id| id.starts_with(OPENAI_ID)) {
            return Ok(None);
        }
        let name = name(header, &field)?;
        let variables = match field.value("variables").map(JsonObject::parse) {
            None => JsonObject::default(),
            Some(Ok(variables)) => variables,
            Some(Err(_)) => return Err(wrong_type("prompt.variables", "an object")),
        };
        let reference = PromptReference::parse(&name).map_err(refusal)?;
        let found = self
            .live
            .prompts
            .find(reference, self.team, || self.point(reference.name, &object));
        let prompt = found.map_err(refusal)?;
        let bytes_max = usize::try_from(self.live.bounds.max_body).unwrap_or(usize::MAX);
        let left = bytes_max.saturating_sub(body.len());
        let added = prompt.add_to(self.endpoint, &mut object, &variables, left);
        added.map_err(refusal)?;
        Ok(Some((prompt.name.clone(), object.to_string())))
    }

    /// Returns a number that is the same for all requests of a conversation, on every node.
    fn point(&self, prompt: &str, body: &JsonObject<'_>) -> u64 {
        let body = body.to_string();
        let session = session(self.live, |name| self.headers.get(name));
        let index = JsonIndex::new(body.as_bytes()).unwrap_or_default();
        let Some(conversation) = conversation(body.as_bytes(), &index, session) else {
            return rand::rng().random();
        };
        let mut hash = Sha256::new();
        hash.update(conversation.to_be_bytes());
        // Conversations that begin alike are spread over the users.
        hash.update(self.user.unwrap_or_default());
        hash.update([0]);
        hash.update(prompt);
        let hash = hash.finalize();
        let first = hash.iter().take(8);
        first.fold(0, |number, byte| number << 8 | u64::from(*byte))
    }
}

/// Returns the name of the prompt: the header's, else that of the field.
fn name(header: Option<&str>, field: &JsonObject<'_>) -> Result<String, ErrorReply> {
    let known = ["id", "version", "variables"];
    if let Some((unknown, _)) = field.iter().find(|(name, _)| !known.contains(name)) {
        let unknown: String = unknown.chars().take(64).collect();
        let message = format!(
            "unknown field 'prompt.{unknown}'; known fields: {}",
            known.join(", ")
        );
        return Err(invalid(message));
    }
    let id = field.text("id");
    if id.is_none() && field.value("id").is_some() {
        return Err(wrong_type("prompt.id", "a string"));
    }
    let mut name = match (header, id) {
        (Some(header), Some(id)) if header != id => {
            let message = format!("header {PROMPT} and 'prompt.id' name different prompts");
            return Err(invalid(message));
        }
        (Some(name), _) => name.to_owned(),
        (None, Some(id)) => id,
        (None, None) => return Err(invalid("'prompt.id' is missing: the name of a prompt")),
    };
    // OpenAI's SDKs send the version as text.
    if let Some(version) = field.value("version") {
        let version = field.text("version").unwrap_or_else(|| version.to_owned());
        name = format!("{name}@{version}");
    }
    Ok(name)
}

fn invalid(message: impl Into<String>) -> ErrorReply {
    ErrorReply::invalid(message).param(Some(FIELD))
}

fn wrong_type(field: &'static str, expected: &'static str) -> ErrorReply {
    invalid_body(RequestBodyError::WrongType { field, expected })
}

fn not_json(error: &serde_json::Error) -> ErrorReply {
    invalid_body(RequestBodyError::NotJson {
        message: error.to_string(),
    })
}

fn refusal(error: PromptError) -> ErrorReply {
    let reason = match error {
        PromptError::TooLarge => ErrorReason::BodyTooLarge,
        _ => ErrorReason::InvalidRequest,
    };
    let field = match &error {
        PromptError::Field(error) => error.field,
        _ => FIELD,
    };
    ErrorReply::new(reason, error.to_string()).param(Some(field))
}
