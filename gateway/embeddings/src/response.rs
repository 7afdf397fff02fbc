//! Reads the responses of the parts, and writes the one that the client gets.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway_protocol::vendor::EmbeddingApi;
use gateway_protocol::{json_text, json_view};
use http::HeaderMap;

use crate::request::Encoding;

/// The header in which Bedrock reports input tokens. Cohere's response bodies have no usage.
const BEDROCK_TOKENS: &str = "x-amzn-bedrock-input-token-count";

/// The length of the longest vectors of the known models.
const DIMENSIONS_MAX: u32 = 3_072;

/// Reads the provider's responses to the requests (parts) that one client request was split into.
#[derive(Clone, Copy, Debug)]
pub struct PartReader {
    pub(crate) api: EmbeddingApi,
    pub(crate) encoding: Encoding,
    /// The length of each vector, if the request or the model's profile states it.
    pub(crate) dimensions: Option<u32>,
}

/// The vectors and the usage that a provider has returned for one batch of the client's texts.
#[derive(Debug)]
pub struct PartResponse {
    /// Each vector as JSON, in the client's encoding.
    pub vectors: Vec<String>,
    /// `None` if the provider reports no usage.
    pub tokens: Option<u64>,
}

impl PartReader {
    /// Estimates the peak memory, in bytes, for the vectors of `texts` texts, while responses for
    /// `in_flight` texts are being read.
    pub fn likely_peak_bytes(self, texts: usize, in_flight: usize) -> u64 {
        // Bytes per number in a provider's response. Google indents each number on a line of its own.
        const RECEIVED: u64 = 24;
        let encoded = match self.encoding {
            Encoding::Float => 13,
            Encoding::Base64 => 6,
        };
        let dimensions = u64::from(self.dimensions.unwrap_or(DIMENSIONS_MAX));
        dimensions * (2 * encoded * texts as u64 + RECEIVED * in_flight as u64)
    }

    /// Returns `None` unless the response has one vector for each text.
    pub fn read(self, headers: &HeaderMap, body: &[u8], text_count: usize) -> Option<PartResponse> {
        let body = body.trim_ascii();
        let vectors = self
            .vectors(body)
            .filter(|vectors| vectors.len() == text_count)?;
        let vectors = vectors.into_iter().map(|vector| self.encode(vector));
        Some(PartResponse {
            vectors: vectors.collect::<Option<_>>()?,
            tokens: self
                .tokens(body)
                .or_else(|| count(headers.get(BEDROCK_TOKENS)?.as_bytes())),
        })
    }

    fn vectors(self, body: &[u8]) -> Option<Vec<&[u8]>> {
        match self.api {
            EmbeddingApi::Titan | EmbeddingApi::TitanMultimodal => {
                Some(vec![value_at(body, "embedding")?])
            }
            EmbeddingApi::VertexContent => Some(vec![value_at(body, "embedding.values")?]),
            EmbeddingApi::Cohere => {
                let list =
                    value_at(body, "embeddings.float").or_else(|| value_at(body, "embeddings"))?;
                Some(json_view::items(list).collect())
            }
            EmbeddingApi::Gemini | EmbeddingApi::VertexBatch => {
                json_view::items(value_at(body, "embeddings")?)
                    .map(|item| value_at(item, "values"))
                    .collect()
            }
            EmbeddingApi::VertexPredict => json_view::items(value_at(body, "predictions")?)
                .map(|item| value_at(item, "embeddings.values"))
                .collect(),
        }
    }

    fn tokens(self, body: &[u8]) -> Option<u64> {
        match self.api {
            EmbeddingApi::Titan | EmbeddingApi::TitanMultimodal => {
                count(value_at(body, "inputTextTokenCount")?)
            }
            EmbeddingApi::Cohere => None,
            EmbeddingApi::Gemini | EmbeddingApi::VertexContent | EmbeddingApi::VertexBatch => {
                count(value_at(body, "usageMetadata.promptTokenCount")?)
            }
            EmbeddingApi::VertexPredict => json_view::items(value_at(body, "predictions")?)
                .map(|item| count(value_at(item, "embeddings.statistics.token_count")?))
                .sum(),
        }
    }

    fn encode(self, vector: &[u8]) -> Option<String> {
        let numbers: Vec<f32> = serde_json::from_slice(vector).ok()?;
        if numbers.is_empty() {
            return None;
        }
        Some(match self.encoding {
            // The provider's digits stay as they are, without Google's indentation.
            Encoding::Float => {
                Vec::from_iter(str::from_utf8(vector).ok()?.split_ascii_whitespace()).concat()
            }
            Encoding::Base64 => to_base64(numbers),
        })
    }
}

/// Returns a vector as a JSON string.
pub(crate) fn to_base64(numbers: Vec<f32>) -> String {
    let bytes: Vec<u8> = numbers.into_iter().flat_map(f32::to_le_bytes).collect();
    ["\"", &STANDARD.encode(bytes), "\""].concat()
}

fn value_at<'a>(object: &'a [u8], path: &str) -> Option<&'a [u8]> {
    path.split('.').try_fold(object, |value, name| {
        json_view::field(value, name.as_bytes())
    })
}

/// Reads a count of at most 32 bits, so that sums cannot overflow. Vertex AI may write `4.0`.
fn count(number: &[u8]) -> Option<u64> {
    let digits = number.strip_suffix(b".0").unwrap_or(number);
    serde_json::from_slice::<u32>(digits).ok().map(u64::from)
}

/// Writes OpenAI's response. `vectors` are those of [`PartResponse`], in the order of the texts.
pub fn write_response(model: &str, vectors: Vec<String>, tokens: u64) -> String {
    // Allocate once, because a growing string briefly needs up to three times its size.
    let size: usize = vectors.iter().map(|vector| vector.len() + 64).sum();
    let mut response = String::with_capacity(size + 6 * model.len() + 256);
    response += r#"{"object":"list","data":["#;
    for (index, vector) in vectors.into_iter().enumerate() {
        if index > 0 {
            response.push(',');
        }
        response += &format!(r#"{{"object":"embedding","index":{index},"embedding":{vector}}}"#);
    }
    let usage = format!(r#"{{"prompt_tokens":{tokens},"total_tokens":{tokens}}}"#);
    response += &format!(r#"],"model":{},"usage":{usage}}}"#, json_text(model));
    response
}
