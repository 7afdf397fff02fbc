//! The paths that clients have in their base URL: Tyr's own, and those of LiteLLM and Bifrost.
//!
//! A base path never selects a provider. It only decides the protocol of shared paths and errors.

use crate::ClientProtocol;

/// Most segments of a base path, as in `/azure/openai` and `/litellm/anthropic`.
const SEGMENTS_MAX: usize = 2;

fn protocol_of(segment: &str) -> Option<ClientProtocol> {
    Some(match segment {
        "anthropic" | "anthropic_passthrough" => ClientProtocol::Anthropic,
        "genai" | "genai_passthrough" | "gemini" | "vertex_ai" | "vertex-ai" => {
            ClientProtocol::Gemini
        }
        "openai" | "openai_passthrough" | "azure" | "azure_ai" | "azure_passthrough" | "cohere"
        | "cursor" | "langchain" | "litellm" | "mistral" | "nvidia_nim" | "openrouter"
        | "pydanticai" | "vllm" => ClientProtocol::OpenAi,
        _ => return None,
    })
}

/// Removes the base path. Returns its protocol, which is OpenAI's by default, and the rest.
pub fn strip_base_path(mut path: &str) -> (ClientProtocol, &str) {
    let mut protocol = ClientProtocol::OpenAi;
    if path.starts_with("/v1/") {
        return (protocol, path);
    }
    for _ in 0..SEGMENTS_MAX {
        let below = path.strip_prefix('/').unwrap_or_default();
        let (segment, rest) = below.split_at(below.find('/').unwrap_or(below.len()));
        let Some(found) = protocol_of(segment) else {
            break;
        };
        (protocol, path) = (found, rest);
    }
    (protocol, path)
}
