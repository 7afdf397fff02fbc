//! Token counts at a provider with another protocol.
//!
//! The prompt is first translated like a conversation, so the provider counts what it would later
//! receive. This module then removes the settings for the output, which the counting APIs refuse,
//! and wraps the rest as each of them requires.

use policy::Model;
use serde_json::{Value, json};

use crate::conversation::TranslationError;
use crate::{
    ApiOperation, JsonObject, bedrock, gemini, json_text, json_view, lossy_text, percent_encoded,
};

/// A provider's API that counts the tokens of a prompt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CountApi {
    OpenAi,
    Anthropic,
    Gemini,
    Vertex,
    Bedrock,
}

impl CountApi {
    /// The fields of a conversation that it accepts.
    fn fields(self) -> &'static [&'static str] {
        match self {
            Self::OpenAi => &[
                "model",
                "input",
                "instructions",
                "tools",
                "tool_choice",
                "parallel_tool_calls",
                "reasoning",
                "text",
            ],
            Self::Anthropic => &[
                "model",
                "messages",
                "system",
                "tools",
                "tool_choice",
                "thinking",
                "output_config",
            ],
            Self::Gemini | Self::Vertex => &[
                "contents",
                "systemInstruction",
                "system_instruction",
                "tools",
                "generationConfig",
                "generation_config",
            ],
            Self::Bedrock => &[
                "messages",
                "system",
                "toolConfig",
                "additionalModelRequestFields",
            ],
        }
    }

    /// The path below the provider's `base_url`.
    pub fn path(self, model: &Model) -> String {
        let endpoint = match self {
            Self::OpenAi => ApiOperation::InputTokens,
            Self::Anthropic => ApiOperation::CountTokens,
            Self::Gemini | Self::Vertex => ApiOperation::CountContentTokens,
            Self::Bedrock => {
                // This operation takes no inference profile.
                let is_hidden = bedrock::hides_model(&model.upstream_name);
                let id = if is_hidden {
                    &model.base_model
                } else {
                    &model.upstream_name
                };
                let id = percent_encoded(bedrock::foundation_model(id));
                return format!("/model/{id}/count-tokens");
            }
        };
        endpoint
            .upstream_path(&model.upstream_name, false)
            .into_owned()
    }

    /// Turns the body of a conversation in the provider's protocol into that of its count.
    pub fn write_request(
        self,
        model: &Model,
        conversation: &[u8],
    ) -> Result<String, TranslationError> {
        let text = lossy_text(conversation);
        let mut prompt = JsonObject::parse(&text)
            .map_err(|error| TranslationError::invalid("body", error.to_string()))?;
        prompt.retain(|name| self.fields().contains(&name));
        Ok(match self {
            Self::OpenAi | Self::Anthropic | Self::Vertex => prompt.to_string(),
            Self::Gemini => {
                prompt.set(
                    "model",
                    json_text(&gemini::resource_name(&model.upstream_name)),
                );
                format!(r#"{{"generateContentRequest":{prompt}}}"#)
            }
            Self::Bedrock => format!(r#"{{"input":{{"converse":{prompt}}}}}"#),
        })
    }

    /// Returns the count in a response.
    pub fn read_response(self, body: &[u8]) -> Option<u64> {
        let field = match self {
            Self::OpenAi | Self::Anthropic => "input_tokens",
            Self::Gemini | Self::Vertex => "totalTokens",
            Self::Bedrock => "inputTokens",
        };
        serde_json::from_slice::<Value>(body).ok()?[field].as_u64()
    }
}

/// Returns the body of Google's `countTokens` without the wrapper that only the Gemini API knows.
pub fn unwrapped_for_vertex(
    model: &Model,
    body: &[u8],
) -> Result<Option<String>, TranslationError> {
    let inner = gemini::COUNTED
        .iter()
        .find_map(|name| json_view::field(body, name.as_bytes()));
    inner
        .map(|inner| CountApi::Vertex.write_request(model, inner))
        .transpose()
}

/// Writes the response for a client of `endpoint`.
pub fn write_response(endpoint: ApiOperation, tokens: u64) -> String {
    let response = match endpoint {
        ApiOperation::InputTokens => {
            json!({"object": "response.input_tokens", "input_tokens": tokens})
        }
        ApiOperation::CountContentTokens => json!({"totalTokens": tokens}),
        _ => json!({"input_tokens": tokens}),
    };
    response.to_string()
}
