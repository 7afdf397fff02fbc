//! Reads the billable units of image, audio and rerank requests, from JSON bodies and from forms.

use std::ops::Range;

use bytes::Bytes;
use policy::{BillingUnit, Usage};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::form::{FormField, Separator, of_field};
use super::{
    INLINE_MEDIA_BYTES, ModelText, OutputModality, RequestBodyError, RequestFacts, UsageSplice,
    named, not_json,
};
use crate::{ApiOperation, PriceTerms, json_view};

/// Cohere bills one rerank search for each started batch of this many documents.
const DOCUMENTS_PER_SEARCH: u64 = 100;

/// The fields that decide what a request costs.
#[derive(Deserialize)]
struct Fields<'a> {
    #[serde(borrow, default)]
    input: Option<&'a RawValue>,
    #[serde(borrow, default)]
    prompt: Option<&'a RawValue>,
    #[serde(borrow, default)]
    size: Option<&'a RawValue>,
    /// xAI's name for the size: `1k` or `2k`.
    #[serde(borrow, default)]
    resolution: Option<&'a RawValue>,
    #[serde(borrow, default)]
    quality: Option<&'a RawValue>,
    #[serde(borrow, default)]
    documents: Option<&'a RawValue>,
    #[serde(borrow, default)]
    stream_format: Option<&'a RawValue>,
}

/// Adds the billable units of a JSON request to `facts`. `n` is the number of requested images.
pub(super) fn read(
    text: &str,
    endpoint: ApiOperation,
    n: u64,
    facts: &mut RequestFacts,
) -> Result<(), RequestBodyError> {
    let asked: Fields<'_> = serde_json::from_str(text).map_err(|error| not_json(&error))?;
    let word = |value: Option<&RawValue>| json_view::owned_text(value?.get().as_bytes());
    match endpoint {
        ApiOperation::ImageGenerations
        | ApiOperation::ImageEdits
        | ApiOperation::ImageVariations => {
            facts.units.images = n;
            let (quality, size) = (word(asked.quality), word(asked.size.or(asked.resolution)));
            facts
                .terms
                .read_image_kind(quality.as_deref(), size.as_deref());
            facts.prompt_bytes = word(asked.prompt).map_or(0, |prompt| prompt.len() as u64);
        }
        ApiOperation::Speech => {
            // A server may accept an `input` that is not a string, so its raw JSON counts as the spoken text.
            let other = asked
                .input
                .map(RawValue::get)
                .filter(|it| !it.starts_with('"'));
            let text = word(asked.input);
            let spoken = text.as_deref().or(other).unwrap_or_default();
            facts.units.characters = spoken.chars().count() as u64;
            facts.stream = word(asked.stream_format).as_deref() == Some("sse");
        }
        ApiOperation::Rerank => {
            let documents = asked.documents.map(RawValue::get).unwrap_or_default();
            let documents = json_view::items(documents.as_bytes()).count();
            let searches = (documents as u64).div_ceil(DOCUMENTS_PER_SEARCH);
            facts.units.rerank = searches.max(1);
        }
        _ => {}
    }
    Ok(())
}

/// Returns the multipart form with its `model` field set to `model`.
pub(super) fn form_with_model(
    body: &Bytes,
    form: &Separator,
    model: &str,
) -> Result<Bytes, RequestBodyError> {
    let fields = form.fields(body)?;
    let Some(field) = fields.iter().find(|field| field.name == "model") else {
        return Ok(form.with_first_field(body, "model", model).into());
    };
    let (before, after) = (&body[..field.value.start], &body[field.value.end..]);
    Ok([before, model.as_bytes(), after].concat().into())
}

/// The text fields of a form that the gateway reads.
#[derive(Default)]
struct KnownFormFields<'a> {
    model: Option<&'a str>,
    model_span: Range<usize>,
    prompt: Option<&'a str>,
    stream: Option<&'a str>,
    n: Option<&'a str>,
    size: Option<&'a str>,
    quality: Option<&'a str>,
    svg_model: Option<&'a str>,
    svg: Option<&'a str>,
}

impl<'a> KnownFormFields<'a> {
    fn take(&mut self, body: &'a [u8], field: FormField<'a>) -> Result<(), RequestBodyError> {
        let place = match field.name {
            "model" => &mut self.model,
            "prompt" => &mut self.prompt,
            "stream" => &mut self.stream,
            "n" => &mut self.n,
            "size" => &mut self.size,
            "quality" => &mut self.quality,
            "svg[model]" => &mut self.svg_model,
            "svg" => &mut self.svg,
            _ => return Ok(()),
        };
        if place.is_some() {
            return Err(of_field(field.name, "it is given twice"));
        }
        let text = std::str::from_utf8(&body[field.value.clone()]).ok();
        let Some(text) = text.filter(|_| !field.is_file) else {
            return Err(of_field(
                field.name,
                "it must be a text field in UTF-8, not a file",
            ));
        };
        *place = Some(text);
        if field.name == "model" {
            self.model_span = field.value;
        }
        Ok(())
    }

    /// Returns the text models that write SVG. Clients send `svg[model]`, or JSON in the field `svg`.
    fn svg_authors(&self) -> Result<Vec<Box<str>>, RequestBodyError> {
        #[derive(Deserialize)]
        struct Svg {
            model: Option<String>,
        }
        let svg = self.svg.filter(|svg| !svg.is_empty());
        let svg = serde_json::from_str::<Option<Svg>>(svg.unwrap_or("null"));
        let svg = svg.map_err(|_| of_field("svg", "it must be a JSON object"))?;
        let in_object = svg.and_then(|svg| svg.model);
        let mut names = Vec::new();
        for name in self.svg_model.into_iter().chain(in_object.as_deref()) {
            named::add_name(&mut names, name);
        }
        Ok(names)
    }
}

/// Checks a form and reads what the gateway needs from it. Files stay as they are.
pub(super) fn form_facts(
    body: &[u8],
    form: &Separator,
    endpoint: ApiOperation,
) -> Result<RequestFacts, RequestBodyError> {
    let mut known = KnownFormFields::default();
    let mut units = Usage::default();
    let mut prompt_bytes = 0;
    for field in form.fields(body)? {
        if field.is_file && endpoint.unit() == BillingUnit::AudioSecond {
            units.audio_seconds += gateway_audio::seconds(&body[field.value.clone()]);
        } else if field.is_file {
            prompt_bytes += INLINE_MEDIA_BYTES;
        }
        known.take(body, field)?;
    }
    let model = known.model.filter(|model| !model.is_empty());
    let model = model.ok_or(RequestBodyError::MissingModel)?;
    let stream = match known.stream.map(str::to_ascii_lowercase).as_deref() {
        None | Some("" | "false" | "0") => false,
        Some("true" | "1") => true,
        Some(_) => return Err(of_field("stream", "it must be true or false")),
    };
    let mut terms = PriceTerms::default();
    if endpoint.unit() == BillingUnit::Image {
        let n = known.n.filter(|n| !n.is_empty()).map(str::parse::<u64>);
        let n = n.transpose();
        let n = n.map_err(|_| of_field("n", "it must be an integer"))?;
        units.images = n.unwrap_or(1).max(1);
        terms.read_image_kind(known.quality, known.size);
    }
    Ok(RequestFacts {
        may_have_marks: false,
        index: Default::default(),
        model: model.to_owned(),
        stream,
        max_output_tokens: None,
        choices_n: 1,
        include_usage: false,
        prompt_bytes: prompt_bytes + known.prompt.map_or(0, str::len) as u64,
        has_media: true,
        media: super::MediaSize::default(),
        chain: None,
        reasoning: super::RequestedReasoning::default(),
        answer: OutputModality::Text,
        terms,
        named_models: known.svg_authors()?,
        named_terms: super::NamedTerms::default(),
        units,
        stored: super::StoredState::default(),
        model_span: known.model_span,
        model_text: ModelText::Form,
        usage_splice: UsageSplice::Nothing,
    })
}

/// The model that OpenAI runs if the request names none.
pub(super) fn default_model(endpoint: ApiOperation) -> Option<&'static str> {
    (endpoint == ApiOperation::Moderations).then_some("omni-moderation-latest")
}

/// Returns the offset and the text to insert, to add a `model` field to a JSON body that has none.
pub(super) fn missing_model(text: &str, model: &str) -> (usize, String) {
    let start = text.find('{').map_or(0, |at| at + 1);
    let is_empty = text[start..].trim_ascii_start().starts_with('}');
    let comma = if is_empty { "" } else { "," };
    let name = crate::json_text(model);
    (start, format!("\"model\":{name}{comma}"))
}

#[cfg(test)]
mod tests {
    use super::super::{read_facts, upstream_body};
    use super::*;

    #[test]
    fn bodies_tell_the_units() {
        let usage = |images, characters, rerank| Usage {
            images,
            characters,
            rerank,
            ..Usage::default()
        };
        let documents = format!(r#"{{"model":"m","documents":[{}0]}}"#, "0,".repeat(100));
        for (endpoint, body, units, stream) in [
            (
                ApiOperation::ImageGenerations,
                r#"{"model":"m","n":3,"stream":true}"#,
                usage(3, 0, 0),
                true,
            ),
            (
                ApiOperation::ImageGenerations,
                r#"{"model":"m"}"#,
                usage(1, 0, 0),
                false,
            ),
            (
                ApiOperation::Speech,
                r#"{"model":"m","input":"\u00e9 \n"}"#,
                usage(0, 3, 0),
                false,
            ),
            (
                ApiOperation::Speech,
                r#"{"model":"m","stream_format":"sse"}"#,
                usage(0, 0, 0),
                true,
            ),
            (
                ApiOperation::Rerank,
                r#"{"model":"m","documents":[]}"#,
                usage(0, 0, 1),
                false,
            ),
            (ApiOperation::Rerank, &documents, usage(0, 0, 2), false),
            (
                ApiOperation::Moderations,
                r#"{"model":"m","stream":true}"#,
                usage(0, 0, 0),
                false,
            ),
        ] {
            let facts = read_facts(body.as_bytes(), endpoint, 64).expect(body);
            assert_eq!((facts.units, facts.stream), (units, stream), "{body}");
        }
        let twice = br#"{"model":"m","input":"a","input":"long"}"#;
        assert!(read_facts(twice, ApiOperation::Speech, 64).is_err());
    }

    #[test]
    fn a_resolution_is_the_size_of_a_picture() {
        let body = br#"{"model":"m","quality":"low","resolution":"2K"}"#;
        let facts = read_facts(body, ApiOperation::ImageGenerations, 64).expect("valid");
        assert_eq!(facts.terms.picture.as_deref(), Some("low/2k"));
    }

    #[test]
    fn moderation_has_a_default_model() {
        let body = Bytes::from_static(br#" {"input":"hi"}"#);
        let facts = read_facts(&body, ApiOperation::Moderations, 64).expect("valid");
        assert_eq!(facts.model, "omni-moderation-latest");
        let same = upstream_body(&body, &facts, "omni-moderation-latest", true);
        assert_eq!(same, body);
        let other = upstream_body(&body, &facts, "mine", true);
        assert_eq!(other, br#" {"model":"mine","input":"hi"}"#.as_slice());
        assert!(read_facts(&body, ApiOperation::Speech, 64).is_err());
    }
}
