//! Splits a request into the requests that its provider accepts, and writes them.

use std::num::NonZeroU32;

use bytes::Bytes;
use gateway_protocol::conversation::{Notes, TranslationError};
use gateway_protocol::vendor::{EmbeddingApi, Profile};
use gateway_protocol::{JsonObject, gemini, json_view, lossy_text, percent_encoded, surrogates};
use serde_json::{Value, json};

use crate::request::{take_option, take_texts};
use crate::response::PartReader;

/// A client's request in the provider's protocol.
#[derive(Debug)]
pub struct SplitRequest {
    /// The URL path to which all requests in `parts` are sent, below the provider's `base_url`.
    pub path: String,
    /// The requests to send, in the order of the client's texts.
    pub parts: Vec<Part>,
    pub reader: PartReader,
    /// The fields of the client's request that the provider does not get.
    pub notes: Notes,
}

/// One request to the provider.
#[derive(Debug)]
pub struct Part {
    pub body: Bytes,
    pub text_count: usize,
    pub text_bytes: usize,
}

/// Translates the body of `POST /v1/embeddings` for the model that its provider calls `model`.
pub fn split(
    body: &[u8],
    model: &str,
    profile: &Profile,
) -> Result<SplitRequest, TranslationError> {
    let api = profile.embedding_api.ok_or_else(|| {
        TranslationError::unsupported("input", "it is not a known embedding model")
    })?;
    let body = surrogates::replace_unpaired(body);
    let text = lossy_text(&body);
    let mut request = JsonObject::parse(&text)
        .map_err(|error| TranslationError::invalid("body", error.to_string()))?;
    request.take("model");
    let texts = take_texts(&mut request)?;
    let api = match api {
        EmbeddingApi::VertexContent if texts.len() > 1 => EmbeddingApi::VertexBatch,
        api => api,
    };
    let encoding = take_option(&mut request, "encoding_format", "`float` or `base64`")?;
    let dimensions = take_dimensions(&mut request, profile)?;
    let mut options = json!({"dimensions": dimensions});
    for name in vendor_options(api) {
        options[*name] =
            take_option::<Value>(&mut request, name, "a JSON value")?.unwrap_or_default();
    }
    let mut notes = Notes::default();
    for (name, _) in json_view::fields(request.to_string().as_bytes()) {
        notes.ignore(&String::from_utf8_lossy(name));
    }

    let mut parts = Vec::new();
    let mut rest = &texts[..];
    while !rest.is_empty() {
        let (batch, later) = rest.split_at(batch_length(rest, profile));
        let mut body = write_part(api, model, batch, &options);
        remove_unset(&mut body);
        parts.push(Part {
            body: body.to_string().into(),
            text_count: batch.len(),
            text_bytes: batch.iter().map(String::len).sum(),
        });
        rest = later;
    }
    Ok(SplitRequest {
        path: path(api, model),
        parts,
        reader: PartReader {
            api,
            encoding: encoding.unwrap_or_default(),
            dimensions: dimensions.map(NonZeroU32::get).or(profile.fixed_dimensions),
        },
        notes,
    })
}

/// Removes `dimensions` from the request, and fails if the model cannot honor it. Vectors of another
/// length would not fit the client's vector index.
fn take_dimensions(
    request: &mut JsonObject<'_>,
    profile: &Profile,
) -> Result<Option<NonZeroU32>, TranslationError> {
    let dimensions = take_option::<NonZeroU32>(request, "dimensions", "a positive integer")?;
    match (dimensions, profile.fixed_dimensions) {
        (Some(requested), Some(fixed)) if requested.get() != fixed => {
            let reason = format!("its vectors always have {fixed} dimensions");
            Err(TranslationError::unsupported("dimensions", reason))
        }
        (_, Some(_)) => Ok(None),
        (requested, None) => Ok(requested),
    }
}

/// Returns the vendor-specific fields that a client may add to an OpenAI request.
fn vendor_options(api: EmbeddingApi) -> &'static [&'static str] {
    match api {
        EmbeddingApi::Titan => &["normalize"],
        EmbeddingApi::TitanMultimodal => &[],
        EmbeddingApi::Cohere => &["input_type", "truncate"],
        EmbeddingApi::Gemini => &["task_type", "title"],
        EmbeddingApi::VertexPredict | EmbeddingApi::VertexContent | EmbeddingApi::VertexBatch => {
            &["task_type", "title", "auto_truncate"]
        }
    }
}

/// Returns how many of the first texts fit into one request to the provider, at least 1.
fn batch_length(texts: &[String], profile: &Profile) -> usize {
    let mut bytes = 0;
    let fitting = texts
        .iter()
        .take(profile.embedding_batch)
        .take_while(|text| {
            bytes += text.len();
            bytes <= profile.embedding_batch_bytes
        });
    fitting.count().max(1)
}

fn path(api: EmbeddingApi, model: &str) -> String {
    match api {
        EmbeddingApi::Titan | EmbeddingApi::TitanMultimodal | EmbeddingApi::Cohere => {
            format!("/model/{}/invoke", percent_encoded(model))
        }
        EmbeddingApi::Gemini | EmbeddingApi::VertexBatch => {
            gemini::model_path(model, "batchEmbedContents")
        }
        EmbeddingApi::VertexPredict => gemini::model_path(model, "predict"),
        EmbeddingApi::VertexContent => gemini::model_path(model, "embedContent"),
    }
}

/// Writes the body of one request to the provider. Options that the client has not set are null in it.
fn write_part(api: EmbeddingApi, model: &str, texts: &[String], options: &Value) -> Value {
    let dimensions = &options["dimensions"];
    match api {
        EmbeddingApi::Titan => json!({
            "inputText": texts.first(),
            "dimensions": dimensions,
            "normalize": options["normalize"],
        }),
        EmbeddingApi::TitanMultimodal => json!({
            "inputText": texts.first(),
            "embeddingConfig": {"outputEmbeddingLength": dimensions},
        }),
        EmbeddingApi::Cohere => json!({
            "texts": texts,
            // Cohere requires `input_type`. The default is LiteLLM's, so vector indexes built with it stay
            // valid.
            "input_type": options["input_type"].as_str().unwrap_or("search_document"),
            "embedding_types": ["float"],
            "output_dimension": dimensions,
            "truncate": options["truncate"],
        }),
        EmbeddingApi::Gemini => {
            let requests = texts.iter().map(|text| {
                json!({
                    "model": gemini::resource_name(model),
                    "content": {"parts": [{"text": text}]},
                    "outputDimensionality": dimensions,
                    "taskType": options["task_type"],
                    "title": options["title"],
                })
            });
            json!({"requests": Value::from_iter(requests)})
        }
        EmbeddingApi::VertexPredict => {
            let instances = texts.iter().map(|text| {
                json!({
                    "content": text,
                    "task_type": options["task_type"],
                    "title": options["title"],
                })
            });
            json!({
                "instances": Value::from_iter(instances),
                "parameters": {
                    "outputDimensionality": dimensions,
                    "autoTruncate": options["auto_truncate"],
                },
            })
        }
        EmbeddingApi::VertexBatch => {
            let requests = texts
                .chunks(1)
                .map(|text| write_part(EmbeddingApi::VertexContent, model, text, options));
            json!({"requests": Value::from_iter(requests)})
        }
        EmbeddingApi::VertexContent => json!({
            "content": {"parts": [{"text": texts.first()}]},
            "embedContentConfig": {
                "outputDimensionality": dimensions,
                "taskType": options["task_type"],
                "title": options["title"],
                "autoTruncate": options["auto_truncate"],
            },
        }),
    }
}

/// Removes null fields, which Bedrock refuses, and any object that is empty afterwards.
fn remove_unset(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(remove_unset),
        Value::Object(fields) => fields.retain(|_, field| {
            remove_unset(field);
            !field.is_null() && field.as_object().is_none_or(|inner| !inner.is_empty())
        }),
        _ => {}
    }
}
