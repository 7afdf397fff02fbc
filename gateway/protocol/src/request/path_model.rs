//! Requests whose path names the model: those of Azure's and Google's SDKs.

use bytes::Bytes;
use policy::Dialect;
use serde::Deserialize;
use serde::de::{DeserializeOwned, IgnoredAny};
use serde_json::value::RawValue;

use super::fields::unique;
use super::{
    ModelText, OutputModality, RequestBodyError, RequestFacts, UsageSplice, named, not_json,
    parse_known, prompt_size, read_facts, units, upstream_body,
};
use crate::{ApiOperation, JsonObject, PriceTerms, json_view};

/// The model and the streaming mode that a request's URL path selects.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PathModel {
    /// The model's name as the client wrote it in the path.
    pub name: String,
    /// True if the path requests a stream, which only Google's paths can do.
    pub stream: bool,
}

/// Returns the body with its `model` field set to the model that the path names.
pub(super) fn with_model(
    body: &Bytes,
    endpoint: ApiOperation,
    model: &str,
    max_depth: usize,
) -> Result<Bytes, RequestBodyError> {
    match read_facts(body, endpoint, max_depth) {
        Ok(facts) => Ok(upstream_body(body, &facts, model, false)),
        Err(RequestBodyError::MissingModel) => {
            let text = std::str::from_utf8(body).map_err(|_| RequestBodyError::NotUtf8)?;
            // The body may have an empty `model` field, which is removed to avoid a duplicate.
            let without = JsonObject::edited(text, |object| drop(object.take("model")));
            let text = without.as_deref().unwrap_or(text);
            let (at, field) = units::missing_model(text, model);
            Ok([&text[..at], &field, &text[at..]].concat().into())
        }
        Err(other) => Err(other),
    }
}

/// The fields of Gemini's `generationConfig` that Tyr reads, in both spellings that Google accepts. Values
/// stay raw JSON, because parsing or quoting them can take many times their size in memory.
#[derive(Default, Deserialize)]
struct GenerationConfig<'a> {
    #[serde(borrow, alias = "max_output_tokens", rename = "maxOutputTokens")]
    max_output_tokens: Option<&'a RawValue>,
    #[serde(borrow, alias = "candidate_count", rename = "candidateCount")]
    candidates: Option<&'a RawValue>,
    #[serde(borrow, alias = "response_modalities", rename = "responseModalities")]
    modalities: Option<&'a RawValue>,
    #[serde(borrow, alias = "routing_config", rename = "routingConfig")]
    routing: Option<&'a RawValue>,
}

/// Gemini's `routingConfig`, which lets Vertex AI respond with a model other than the path's model.
#[derive(Deserialize)]
struct RoutingConfig {
    #[serde(default, alias = "manual_mode", rename = "manualMode")]
    manual: Option<ManualRouting>,
    #[serde(default, alias = "auto_mode", rename = "autoMode")]
    automatic: Option<IgnoredAny>,
}

#[derive(Deserialize)]
struct ManualRouting {
    #[serde(default, alias = "model_name", rename = "modelName")]
    model: Option<String>,
}

impl GenerationConfig<'_> {
    fn named_models(&self) -> Result<Vec<Box<str>>, RequestBodyError> {
        let routing: Option<RoutingConfig> =
            parse_short("routingConfig", "an object", self.routing)?;
        let mut names = Vec::new();
        let Some(routing) = routing else {
            return Ok(names);
        };
        let model = routing.manual.and_then(|manual| manual.model);
        // The model may be a full resource name, whose last segment is the model's name.
        if let Some(name) = model.as_deref().and_then(|it| it.rsplit('/').next()) {
            named::add_name(&mut names, name);
        }
        if routing.automatic.is_some() {
            named::add_name(&mut names, named::ANY_MODEL);
        }
        Ok(names)
    }
}

/// Checks the body of a request in Google's protocol and reads what the gateway needs from it.
pub(crate) fn generate_content_facts(
    body: &[u8],
    path: &PathModel,
    max_depth: usize,
) -> Result<RequestFacts, RequestBodyError> {
    let text = simdutf8::basic::from_utf8(body).map_err(|_| RequestBodyError::NotUtf8)?;
    let size = prompt_size::measure(text, max_depth)?;
    let root = size.index.root_of_text(text);
    let known = parse_known(root)?;
    let config = unique(
        root,
        "generationConfig",
        &["generationConfig", "generation_config"],
    )?;
    let tier = unique(root, "serviceTier", &["serviceTier", "service_tier"])?;
    let config: GenerationConfig<'_> = match config.map(|it| it.get()).filter(|it| *it != "null") {
        Some(config) if config.starts_with('{') => {
            serde_json::from_str(config).map_err(|error| not_json(&error))?
        }
        Some(_) => return Err(wrong_type("generationConfig", "an object")),
        None => GenerationConfig::default(),
    };
    let kinds: Option<Vec<String>> =
        parse_short("responseModalities", "a list of names", config.modalities)?;
    let asks_for = |kind: &str| {
        kinds
            .iter()
            .flatten()
            .any(|it| it.eq_ignore_ascii_case(kind))
    };
    let most: Option<i64> = parse_short("maxOutputTokens", "an integer", config.max_output_tokens)?;
    let mut terms = PriceTerms::default();
    if let Some(tier) = tier.and_then(|tier| json_view::owned_text(tier.get().as_bytes())) {
        terms.read_requested_tier(&tier.to_ascii_lowercase(), Dialect::Gemini);
    }
    Ok(RequestFacts {
        model: path.name.to_string(),
        stream: path.stream,
        max_output_tokens: most.and_then(|it| u64::try_from(it).ok()),
        choices_n: parse_short("candidateCount", "an integer", config.candidates)?
            .unwrap_or(1)
            .max(1),
        include_usage: true,
        prompt_bytes: size.prompt_bytes,
        has_media: size.has_media,
        media: size.media,
        chain: size.chain(root, ApiOperation::GenerateContent),
        reasoning: known.reasoning,
        answer: match () {
            () if asks_for("audio") => OutputModality::Audio,
            () if asks_for("image") => OutputModality::Image,
            () => OutputModality::Text,
        },
        terms,
        named_models: config.named_models()?,
        named_terms: super::NamedTerms::default(),
        units: policy::Usage::default(),
        stored: super::StoredState::default(),
        may_have_marks: size.may_have_marks,
        index: size.index.clone(),
        model_span: 0..0,
        model_text: ModelText::Json,
        usage_splice: UsageSplice::Nothing,
    })
}

/// Parses a JSON value of at most 1,024 bytes. A longer value is refused as having the wrong type.
fn parse_short<T: DeserializeOwned>(
    field: &'static str,
    expected: &'static str,
    value: Option<&RawValue>,
) -> Result<Option<T>, RequestBodyError> {
    let parse = |text: &str| (text.len() <= 1_024).then(|| serde_json::from_str(text).ok())?;
    let parsed = value.map(|value| parse(value.get()).ok_or(wrong_type(field, expected)));
    parsed.transpose()
}

fn wrong_type(field: &'static str, expected: &'static str) -> RequestBodyError {
    RequestBodyError::WrongType { field, expected }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_path_decides_the_model() {
        for (body, expected) in [
            (r#"{"n":1}"#, r#"{"model":"a/b","n":1}"#),
            (r#" { }"#, r#" {"model":"a/b" }"#),
            (r#"{"model":"x","n":1}"#, r#"{"model":"a/b","n":1}"#),
            (r#"{"model":"a/b"}"#, r#"{"model":"a/b"}"#),
            (r#"{"model":"","n":1}"#, r#"{"model":"a/b","n":1}"#),
        ] {
            let body = Bytes::from_static(body.as_bytes());
            let written = with_model(&body, ApiOperation::ChatCompletions, "a/b", 64).unwrap();
            assert_eq!(written, expected.as_bytes());
        }
        let wrong = with_model(
            &Bytes::from_static(b"[]"),
            ApiOperation::Embeddings,
            "m",
            64,
        );
        assert_eq!(wrong, Err(RequestBodyError::NotAnObject));
    }

    #[test]
    fn generate_content_states_its_bounds() {
        let path = PathModel {
            name: "gemini-3-flash".to_owned(),
            stream: true,
        };
        let body = br#"{"contents": [{"parts": [{"text": "hello"}]}],
            "generation_config": {"maxOutputTokens": 50, "candidateCount": 2}}"#;
        let facts = generate_content_facts(body, &path, 64).unwrap();
        assert_eq!((facts.max_output_tokens, facts.choices_n), (Some(50), 2));
        assert!(facts.stream && facts.prompt_bytes >= 5);
        let body = Bytes::from_static(body);
        assert_eq!(upstream_body(&body, &facts, "other", true), body);
        assert!(generate_content_facts(b"{", &path, 64).is_err());
    }

    #[test]
    fn generate_content_names_the_model_of_its_routing() {
        let (name, stream) = ("m".to_owned(), false);
        let path = PathModel { name, stream };
        for (routing, expected) in [
            (r#""routingConfig":{"manualMode":{"modelName":"a"}}"#, "a"),
            (
                r#""routing_config":{"manual_mode":{"model_name":"models/a"}}"#,
                "a",
            ),
            (r#""routingConfig":{"autoMode":{}}"#, "default"),
            (r#""routingConfig":null"#, ""),
        ] {
            let body = format!(r#"{{"generationConfig":{{{routing}}}}}"#);
            let facts = generate_content_facts(body.as_bytes(), &path, 64).unwrap();
            assert_eq!(facts.named_models.concat(), expected, "{routing}");
        }
    }

    #[test]
    fn generate_content_states_its_tier_and_its_media() {
        let (name, stream) = ("m".to_owned(), false);
        let path = PathModel { name, stream };
        let photo = format!("_9j_4AAQSkZJRgAB{}", "Zm9v".repeat(100_000));
        let body = serde_json::json!({"serviceTier": "priority",
            "contents": [{"parts": [{"inlineData": {"mimeType": "image/jpeg", "data": photo}}]}]});
        let facts = generate_content_facts(body.to_string().as_bytes(), &path, 64).unwrap();
        assert_eq!(facts.terms.tier.as_deref(), Some("priority"));
        assert!(facts.has_media && facts.prompt_bytes < 7_000);
    }
}
