//! Reads request bodies, and edits the copies that providers receive.
//!
//! The whole body is checked (UTF-8, nesting, valid JSON with nothing after it)
//! and never re-serialised. The copy made here equals it byte for byte except
//! for the top-level `model` value, and for `stream_options.include_usage` on
//! streams of chat and completions. Of forms only the fields are found (`form`),
//! and files stay as they are.

use std::borrow::Cow;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use policy::{BillingUnit, Dialect, Usage};

use crate::json_index::{JsonIndex, RawJson};
use crate::parameter_rules::Splices;
use crate::{ApiOperation, PriceTerms, json_view};

pub mod batch;
mod bound;
mod cache_markers;
mod error;
mod fields;
mod form;
mod interaction;
mod letter_case;
mod media;
mod named;
mod path_model;
mod prompt_chain;
mod prompt_outline;
mod prompt_parts;
mod prompt_size;
mod prompt_text;
mod reader;
mod reasoning;
mod references;
mod stored;
#[cfg(test)]
mod tests;
mod units;

pub use bound::{RESPONSES_LEAST, min_output_tokens};
pub use error::RequestBodyError;
pub use form::Separator;
pub use letter_case::miscased_in;
pub use media::MediaSize;
pub use named::{ANY_MODEL, DEFAULT_IMAGE_MODEL, NamedTerms};
pub use path_model::PathModel;
pub use prompt_chain::PromptChain;
pub use prompt_outline::PromptOutline;
pub use prompt_text::PromptText;
pub use reader::BodyReader;
pub use reasoning::RequestedReasoning;
pub use references::{Reference, ReferenceKind};
pub use stored::StoredState;

/// What the gateway needs to know about one request body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RequestFacts {
    /// The top-level `model`, escapes resolved; never empty.
    pub model: String,
    /// True if the client has requested server-sent events.
    pub stream: bool,
    /// The most tokens that each generated completion may have: the largest bound that the endpoint's fields
    /// state. `None` when absent, null or negative (some servers read -1 as "no bound").
    pub max_output_tokens: Option<u64>,
    /// How many completions (items of `choices`) the provider will generate: the larger of `n` and `best_of`
    /// for each prompt, at least 1.
    pub choices_n: u64,
    /// True if the client itself has requested the usage chunk of a stream.
    pub include_usage: bool,
    /// Bytes that stand for the prompt when its tokens are estimated: the text
    /// of all strings with runs of spaces merged, and four bytes for each
    /// number or word, but neither white space nor punctuation of the JSON.
    /// An inlined image in a message counts as `INLINE_MEDIA_BYTES`.
    pub prompt_bytes: u64,
    /// The inlined audio, video and documents, which `prompt_bytes` leaves out.
    pub media: MediaSize,
    /// The prompt contains inlined media, whose bytes say little about its
    /// tokens.
    pub has_media: bool,
    /// The hashes of the prompt's prefixes; `None` if it is too short for a provider's cache.
    pub chain: Option<Arc<PromptChain>>,
    pub reasoning: RequestedReasoning,
    /// The requested kind of output.
    pub answer: OutputModality,
    /// The service tier, speed and region asked for.
    pub terms: PriceTerms,
    /// Additional models that the provider runs for this request.
    pub named_models: Vec<Box<str>>,
    /// The output bounds, speeds and tool limits that the request sets for its additional models.
    pub named_terms: NamedTerms,
    /// The images, seconds of audio, characters and rerank searches that the request is billed for.
    pub units: Usage,
    /// The request's references to objects stored at the provider, and whether it creates any.
    pub stored: StoredState,
    /// False if the body certainly has no signature or citation from another provider.
    pub may_have_marks: bool,
    /// The index of the JSON body, which lets later steps read it without another scan. Empty for a form.
    pub index: JsonIndex,
    model_span: Range<usize>,
    model_text: ModelText,
    usage_splice: UsageSplice,
}

/// What one inlined image counts as in `prompt_bytes`: about what the largest
/// image costs in tokens, at four bytes a token.
pub(crate) const INLINE_MEDIA_BYTES: u64 = 6_400;

/// The kind of output, as far as its price depends on it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum OutputModality {
    /// Text, and any other output that is priced like text.
    #[default]
    Text,
    /// Spoken audio, which has its own price per token.
    Audio,
    /// Generated images, which have their own price per token.
    Image,
}

impl OutputModality {
    /// Returns usage with `input` prompt tokens, and `output` tokens counted as this kind of output.
    pub fn usage(self, input: u64, output: u64) -> Usage {
        let mut usage = Usage {
            input,
            ..Usage::default()
        };
        match self {
            OutputModality::Text => usage.output = output,
            OutputModality::Audio => usage.audio_output = output,
            OutputModality::Image => usage.image_output = output,
        }
        usage
    }
}

/// How a body spells the model's name.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ModelText {
    /// The model's name is a JSON string.
    #[default]
    Json,
    /// The model's name is the unescaped text of a form field.
    Form,
    /// The body names no model, because the endpoint has a default.
    Missing,
}

/// What must change in a body so that its stream ends with usage.
#[derive(Clone, Debug, PartialEq, Eq)]
enum UsageSplice {
    /// No change: the client has requested usage itself, or the request has no `stream_options` to set.
    Nothing,
    /// Insert `stream_options` before the body's closing brace, which is at this offset.
    Field(usize),
    /// Replace the `null` value of `stream_options`, which is at this range.
    Options(Range<usize>),
    /// Insert `include_usage` before the closing brace of `stream_options`, which is at `at`.
    OptionsField { at: usize, first: bool },
    /// Replace the `false` or `null` value of `include_usage`, which is at this range.
    Flag(Range<usize>),
}

macro_rules! known_fields {
    ($($name:ident)*) => {
        /// The top-level fields that the gateway reads. Each value stays raw, so that its place in
        /// the body is known and a wrong type can be named. A `null` is present.
        #[derive(Default)]
        struct KnownFields<'a> {
            $($name: Option<RawJson<'a>>,)*
            reasoning: RequestedReasoning,
        }

        const KNOWN: &[&str] = &[$(stringify!($name)),*];

        impl<'a> KnownFields<'a> {
            fn set(&mut self, name: &str, value: RawJson<'a>) -> Result<(), RequestBodyError> {
                match name {
                    $(stringify!($name) => fields::set_once(stringify!($name), &mut self.$name, value),)*
                    _ => {
                        self.reasoning.read(name, value);
                        Ok(())
                    }
                }
            }
        }
    };
}

known_fields! {
    model stream max_tokens max_completion_tokens max_output_tokens n best_of stream_options
    modalities service_tier speed inference_geo background background_options conversation prompt
    previous_response_id prompt_cache_options store thread container
}

/// Checks a decoded request body and reads what the gateway needs from it.
///
/// `max_depth` is the deepest nesting accepted; the top-level object is 1.
/// Fields that `endpoint` does not use are not checked, except that no known
/// field may be given twice.
pub fn read_facts(
    body: &[u8],
    endpoint: ApiOperation,
    max_depth: usize,
) -> Result<RequestFacts, RequestBodyError> {
    let text = simdutf8::basic::from_utf8(body).map_err(|_| RequestBodyError::NotUtf8)?;
    let size = prompt_size::measure(text, max_depth)?;
    let root = size.index.root_of_text(text);
    let known = parse_known(root)?;
    let stored = stored::read(root, &known, endpoint, size.names)?;
    let default = units::default_model(endpoint).filter(|_| known.model.is_none());
    let (model, model_span, model_text) = match default {
        Some(model) => (Cow::Borrowed(model), 0..0, ModelText::Missing),
        None => {
            let (model, span) = fields::model(known.model)?;
            (model, span, ModelText::Json)
        }
    };
    let streams = !endpoint.is_input_only()
        && !matches!(
            endpoint,
            ApiOperation::Compact
                | ApiOperation::Search
                | ApiOperation::Speech
                | ApiOperation::Rerank
        );
    let stream = streams && fields::flag("stream", known.stream)?.unwrap_or(false);
    let max_output_tokens = bound::read(endpoint, &known)?;
    let mut choices_n = 1;
    if has_choices(endpoint) {
        choices_n = fields::count("n", known.n)?.unwrap_or(1).max(1);
    }
    if endpoint == ApiOperation::Completions {
        choices_n = choices_n.max(fields::count("best_of", known.best_of)?.unwrap_or(1));
        choices_n = choices_n.saturating_mul(fields::prompts(known.prompt));
    }
    let mut include_usage = false;
    let mut usage_splice = UsageSplice::Nothing;
    if has_choices(endpoint) {
        (include_usage, usage_splice) = usage_request(body, known.stream_options)?;
    }
    if !stream {
        usage_splice = UsageSplice::Nothing;
    }
    let mut named = named::models(root, endpoint, size.names, known.model.is_some())?;
    named.terms.searches = named
        .terms
        .searches
        .max((endpoint == ApiOperation::Search).into());
    let mut facts = RequestFacts {
        model: model.into_owned(),
        stream,
        max_output_tokens,
        choices_n,
        include_usage,
        prompt_bytes: size.prompt_bytes,
        has_media: size.has_media,
        media: size.media,
        chain: size.chain(root, endpoint),
        reasoning: known.reasoning,
        answer: answer_kind(known.modalities),
        terms: terms(&known, endpoint.dialect()),
        named_models: named.names,
        named_terms: named.terms,
        units: Usage::default(),
        stored,
        may_have_marks: size.may_have_marks,
        index: size.index.clone(),
        model_span,
        model_text,
        usage_splice,
    };
    if endpoint.unit() != BillingUnit::Token {
        let n = fields::count("n", known.n)?.unwrap_or(1).max(1);
        units::read(text, endpoint, n, &mut facts)?;
    }
    Ok(facts)
}

/// The most expensive of the requested kinds of output.
fn answer_kind(modalities: Option<RawJson<'_>>) -> OutputModality {
    /// A longer `modalities` list counts as audio without a search, because decoding it would be slow.
    const LIST_MAX: usize = 1_024;
    let list = modalities.map_or("", RawJson::get);
    let escaped = || {
        let items = json_view::items(list.as_bytes()).filter(|item| item.contains(&b'\\'));
        items.filter_map(json_view::owned_text)
    };
    let asks_for =
        |quoted: &str| list.contains(quoted) || escaped().any(|it| it == quoted.trim_matches('"'));
    if list.len() > LIST_MAX || asks_for("\"audio\"") {
        OutputModality::Audio
    } else if asks_for("\"image\"") {
        OutputModality::Image
    } else {
        OutputModality::Text
    }
}

/// Returns the requested service tier, speed and region. A value that is not a string is ignored.
fn terms(known: &KnownFields<'_>, dialect: Dialect) -> PriceTerms {
    let word = |value: Option<RawJson<'_>>| {
        value.and_then(|value| serde_json::from_str::<String>(value.get()).ok())
    };
    let mut terms = PriceTerms::default();
    if let Some(tier) = word(known.service_tier) {
        terms.read_requested_tier(&tier, dialect);
    }
    if let Some(speed) = word(known.speed) {
        terms.read_speed(&speed);
    }
    if let Some(region) = word(known.inference_geo) {
        terms.read_region(&region);
    }
    terms
}

/// Returns true for chat and completions, the endpoints with `n` and `stream_options`.
fn has_choices(endpoint: ApiOperation) -> bool {
    matches!(
        endpoint,
        ApiOperation::ChatCompletions | ApiOperation::Completions
    )
}

fn parse_known(body: RawJson<'_>) -> Result<KnownFields<'_>, RequestBodyError> {
    if !fields::is_object(body.get()) {
        return Err(RequestBodyError::NotAnObject);
    }
    let mut known = KnownFields::default();
    for (name, value) in body.fields() {
        known.set(&fields::text(name)?, value)?;
    }
    Ok(known)
}

fn not_json(error: &serde_json::Error) -> RequestBodyError {
    RequestBodyError::NotJson {
        message: error.to_string(),
    }
}

/// Returns whether the client has requested the stream's usage, and otherwise the edit that requests it.
fn usage_request(
    body: &[u8],
    options: Option<RawJson<'_>>,
) -> Result<(bool, UsageSplice), RequestBodyError> {
    const FLAG: &str = "stream_options.include_usage";
    let Some(options) = options else {
        let end = body
            .iter()
            .rposition(|byte| *byte == b'}')
            .map_or(UsageSplice::Nothing, UsageSplice::Field);
        return Ok((false, end));
    };
    let span = options.range();
    if options.get() == "null" {
        return Ok((false, UsageSplice::Options(span)));
    }
    if !fields::is_object(options.get()) {
        return Err(RequestBodyError::WrongType {
            field: "stream_options",
            expected: "an object",
        });
    }
    let flag = fields::unique(options, FLAG, &["include_usage"])?;
    if letter_case::miscased_in(options.get(), &["include_usage"]).is_some() {
        return Err(RequestBodyError::LetterCase { field: FLAG });
    }
    let Some(flag) = flag else {
        let inside = &options.get()[1..options.get().len() - 1];
        return Ok((
            false,
            UsageSplice::OptionsField {
                at: span.end - 1,
                first: inside.trim_ascii().is_empty(),
            },
        ));
    };
    if fields::flag(FLAG, Some(flag))? == Some(true) {
        return Ok((true, UsageSplice::Nothing));
    }
    Ok((false, UsageSplice::Flag(flag.range())))
}

impl RequestFacts {
    /// Returns the edit that replaces the body's model name by `model`.
    fn model_edit(&self, body: &[u8], model: &str) -> Option<Edit> {
        let span = self.model_span.clone();
        match self.model_text {
            ModelText::Missing => {
                let text = std::str::from_utf8(body).ok()?;
                let (at, field) = units::missing_model(text, model);
                Some((at..at, field.into()))
            }
            // An empty span means that the URL path names the model, so the body needs no edit.
            _ if span.is_empty() => None,
            ModelText::Json => Some((span, crate::json_text(model).into())),
            ModelText::Form => Some((span, model.to_owned().into())),
        }
    }

    /// Returns true if an upstream that is asked for usage (`ask_usage` of
    /// [`upstream_body`]) will send a usage chunk that must be hidden from the
    /// client, because the client did not ask for it.
    pub fn hides_usage(&self, ask_usage: bool) -> bool {
        ask_usage && self.usage_splice != UsageSplice::Nothing
    }
}

/// Builds the body for an upstream from the client's. The model becomes
/// `upstream_model`. With `ask_usage`, streams of chat and completions ask for
/// usage. Returns the same `Bytes` (no copy) if nothing changes.
///
/// # Panics
/// When `facts` were read from another, longer body.
pub fn upstream_body(
    body: &Bytes,
    facts: &RequestFacts,
    upstream_model: &str,
    ask_usage: bool,
) -> Bytes {
    upstream_body_with(body, facts, upstream_model, ask_usage, Splices::default())
}

/// Like [`upstream_body`], but also applies `splices`, which fit the body's parameters to its model.
pub fn upstream_body_with(
    body: &Bytes,
    facts: &RequestFacts,
    upstream_model: &str,
    ask_usage: bool,
    mut splices: Splices,
) -> Bytes {
    let model = (facts.model != upstream_model).then(|| facts.model_edit(body, upstream_model));
    let model = model.flatten();
    let usage = ask_usage.then(|| facts.usage_splice.as_edit()).flatten();
    let usage = usage.map(|(span, text)| (span, Cow::Borrowed(text)));
    splices.edits.splice(..0, model.into_iter().chain(usage));
    splices.apply(body)
}

/// A byte range of a body and its replacement. An empty range is an insertion.
type Edit = (Range<usize>, Cow<'static, str>);

impl UsageSplice {
    /// Returns the byte range to replace and its new text. An empty range is an insertion.
    fn as_edit(&self) -> Option<(Range<usize>, &'static str)> {
        Some(match self {
            UsageSplice::Nothing => return None,
            UsageSplice::Field(at) => (*at..*at, r#","stream_options":{"include_usage":true}"#),
            UsageSplice::Options(span) => (span.clone(), r#"{"include_usage":true}"#),
            UsageSplice::OptionsField { at, first: true } => (*at..*at, r#""include_usage":true"#),
            UsageSplice::OptionsField { at, first: false } => {
                (*at..*at, r#","include_usage":true"#)
            }
            UsageSplice::Flag(span) => (span.clone(), "true"),
        })
    }
}
