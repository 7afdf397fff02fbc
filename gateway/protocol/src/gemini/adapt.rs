//! Changes requests of other protocols to what Google's models accept.

use std::borrow::Cow;

use super::capabilities::Capabilities;
use super::write_contents::NO_SIGNATURE;
use crate::conversation::{
    Content, Effort, Part, ReasoningText, Request, Role, Signature, SignatureOrigin,
};

/// Makes system messages those of the user for Gemma 3, which refuses a system instruction.
pub(crate) fn fold_instructions(request: &mut Request, model: &str) {
    if model.contains("gemma-3") {
        let messages = request.messages.iter_mut();
        let system = messages.filter(|message| message.role == Role::System);
        system.for_each(|message| message.role = Role::User);
    }
}

/// Puts a placeholder before the first call of each message that Gemini has not signed. Its
/// endpoint for chat completions refuses such calls as its own API does.
pub(crate) fn sign_foreign_calls(request: &mut Request, model: &str) {
    if !checks_signatures(model) {
        return;
    }
    let is_call = |part: &Part| matches!(part.content, Content::ToolCall(_));
    let is_signed = |part: &Part| match &part.content {
        Content::Reasoning(it) => {
            it.signature.as_ref().map(|it| it.origin) == Some(SignatureOrigin::Gemini)
        }
        _ => false,
    };
    for message in &mut request.messages {
        let Some(first) = message.parts.iter().position(is_call) else {
            continue;
        };
        if !message.parts[..first].last().is_some_and(is_signed) {
            let placeholder = Content::Reasoning(ReasoningText {
                text: String::new(),
                signature: Some(placeholder_signature()),
            });
            message.parts.insert(first, placeholder.into());
        }
    }
}

/// Returns true if a model refuses calls without its signature.
pub(crate) fn checks_signatures(model: &str) -> bool {
    Capabilities::of(model).is_third_generation()
}

/// Returns true if a model refuses a conversation that ends with its own response.
pub(crate) fn needs_user_last(model: &str) -> bool {
    !Capabilities::of(model).can_continue()
}

/// Returns the lowest effort that a model takes in chat completions.
pub(crate) fn lowest_effort(model: &str) -> Effort {
    if Capabilities::of(model).has_minimal() {
        Effort::Minimal
    } else {
        Effort::Low
    }
}

/// What Gemini takes in place of a signature for the call of another model.
pub(crate) fn placeholder_signature() -> Signature {
    Signature {
        origin: SignatureOrigin::Gemini,
        data: NO_SIGNATURE.to_owned(),
    }
}

/// Returns the name of a model at a base URL with this path. Vertex AI's endpoint for OpenAI's protocol
/// needs the publisher in it.
pub fn name_at<'a>(path: &str, model: &'a str) -> Cow<'a, str> {
    if (model.starts_with("gemini-") || model.starts_with("gemma-"))
        && path.trim_end_matches('/').ends_with("/endpoints/openapi")
    {
        format!("google/{model}").into()
    } else {
        model.into()
    }
}
