//! The text of prompts and responses, for traces.

use policy::Dialect;
use serde_json::Value;

use crate::{Endpoint, anthropic, bedrock, gemini, openai};

/// The messages of a request, with their roles.
pub fn prompt_text(endpoint: Endpoint, body: &Value) -> Vec<(String, String)> {
    match endpoint.dialect() {
        Dialect::OpenAi => openai::prompt(body),
        Dialect::Anthropic => anthropic::prompt(body),
        Dialect::Gemini => gemini::prompt(body),
        Dialect::Bedrock => bedrock::prompt(body),
    }
}

/// The text of a whole response, or of one event of a stream.
pub fn response_text(endpoint: Endpoint, event: &Value) -> String {
    match endpoint.dialect() {
        Dialect::OpenAi => openai::response(event),
        Dialect::Anthropic => anthropic::response(event),
        Dialect::Gemini => gemini::response(event),
        Dialect::Bedrock => bedrock::response(event),
    }
}

/// The text of a content field, which is a string or a list of parts.
pub(crate) fn text_of(content: &Value) -> String {
    match content {
        Value::String(text) => text.clone(),
        Value::Array(parts) => {
            let texts = parts.iter().filter_map(|part| part["text"].as_str());
            texts.collect()
        }
        _ => String::new(),
    }
}
