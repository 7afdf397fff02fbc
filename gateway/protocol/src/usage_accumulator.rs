//! Accumulates the usage and state of one response.
//!
//! Each protocol reads its own events into it: `openai/events.rs` and
//! `anthropic/events.rs`.
//!
//! An event that cannot be read changes nothing.

use policy::{BillingUnit, Dialect, Usage};

use crate::anthropic::{AnthropicUsage, Refusals};
use crate::call_arguments::Arguments;
use crate::json_scanner::JsonScanner;
use crate::openai::svg::SvgCalls;
use crate::reported_cost::ReportedCost;
use crate::request::{Reference, ReferenceKind};
use crate::vendor::FinishClass;
use crate::{ApiOperation, PriceTerms, json_view as view, openai};

/// The longest name of a served model that is kept, in bytes.
const MAX_MODEL: usize = 256;

/// The longest id of a response that is kept, in bytes.
const MAX_ID: usize = 256;

/// The most items of one response whose ids are kept.
pub(crate) const ITEMS_MAX: usize = 1_000;

/// The longest finish reason that is kept, in bytes.
const MAX_REASON: usize = 64;

/// What is known of one response so far.
#[derive(Clone, Debug, Default)]
pub(crate) struct UsageAccumulator {
    /// The last reported usage, final or not.
    pub(crate) usage: Option<Usage>,
    /// `usage` covers the whole response.
    pub(crate) usage_is_final: bool,
    pub(crate) missing: MissingCounts,
    pub(crate) terminal: bool,
    pub(crate) error: bool,
    /// The event or the field that has the error.
    pub(crate) error_data: Vec<u8>,
    /// The response has failed without a reason, which a later event may have.
    pub(crate) awaits_reason: bool,
    /// The document is not a response of its protocol.
    pub(crate) is_invalid: bool,
    /// The arguments of the latest tool call.
    pub(crate) call: Option<Arguments>,
    /// The text of the latest event belongs to those arguments.
    pub(crate) is_in_call: bool,
    /// The text of the response is complete, in every choice seen so far.
    pub(crate) finish: bool,
    /// Bytes of generated text as written in the events, escapes included.
    pub(crate) output_bytes: u64,
    /// Images or audio have passed.
    pub(crate) has_media: bool,
    pub(crate) model: Option<String>,
    /// Why the model stopped, in the provider's word.
    pub(crate) finish_reason: Option<String>,
    pub(crate) finish_class: Option<FinishClass>,
    /// The position of a Responses stream; `None` before its first event.
    pub(crate) position: Option<Position>,
    /// What decides the price besides tokens, as the provider reports it.
    pub(crate) terms: PriceTerms,
    pub(crate) hosted: Hosted,
    /// The items and the container that the response shows, which a later request can name.
    pub(crate) created: Vec<Reference>,
    pub(crate) cost: Option<ReportedCost>,
    pub(crate) message: AnthropicUsage,
    pub(crate) refusals: Refusals,
    pub(crate) choices: Choices,
}

/// The counts that a provider has left out of its usage, where they stand as zero.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct MissingCounts {
    pub(crate) prompt: bool,
    pub(crate) answer: bool,
}

/// Tools that the provider ran, billed in addition to the model's tokens.
#[derive(Clone, Debug, Default)]
pub(crate) struct Hosted {
    /// Web searches seen in the response.
    pub(crate) searches_seen: u64,
    /// Web searches by the provider's count, which leaves out those that are
    /// free.
    pub(crate) searches_billed: Option<u64>,
    pub(crate) file_searches: u64,
    /// The id of the container in which OpenAI has run code, until its sessions are counted.
    pub(crate) container: Option<String>,
    /// The sessions of containers that this response pays for.
    pub(crate) container_sessions: u64,
    /// What the image tool's own model used.
    pub(crate) images: Usage,
    /// What the authors of SVG used. It is no part of [`UsageAccumulator::total`].
    pub(crate) svg: SvgCalls,
    /// Gemini's usage without the results of its tools, if there are any.
    pub(crate) without_results: Option<Box<Usage>>,
    /// Gemini has run another tool than a search.
    pub(crate) has_billed_results: bool,
}

/// The position of a Responses stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct Position {
    /// The `sequence_number` for an event after those seen.
    pub(crate) next: u64,
    /// The id of the response.
    pub(crate) id: Option<String>,
}

/// Which choices of a chat stream were seen, and which of them have finished:
/// one bit an index.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Choices {
    seen: u128,
    finished: u128,
    /// An index without a bit was seen, so it is not known when all are done.
    beyond: bool,
}

impl Choices {
    pub(crate) fn see(&mut self, index: u64, finished: bool) {
        match u32::try_from(index)
            .ok()
            .and_then(|i| 1_u128.checked_shl(i))
        {
            Some(bit) => {
                self.seen |= bit;
                self.finished |= if finished { bit } else { 0 };
            }
            None => self.beyond = true,
        }
    }

    pub(crate) fn have_finished(self) -> bool {
        !self.beyond && self.finished != 0 && self.finished == self.seen
    }
}

impl UsageAccumulator {
    /// Keeps the first model named. Azure's first chunk names an empty one.
    pub(crate) fn serve_model(&mut self, value: &[u8]) {
        if self.model.is_some() || value.len() > MAX_MODEL {
            return;
        }
        self.model = view::owned_text(value);
    }

    /// Keeps the id of a response.
    pub(crate) fn identify(&mut self, value: &[u8]) {
        if value.len() <= MAX_ID {
            let position = self.position.get_or_insert_default();
            position.id = position.id.take().or_else(|| view::owned_text(value));
        }
    }

    /// Notes the container in which a tool has run. A response has at most one.
    pub(crate) fn use_container(&mut self, id: Option<String>) {
        self.note_created(ReferenceKind::Container, id.as_deref());
        if id.is_some() && self.hosted.container_sessions == 0 {
            (self.hosted.container, self.hosted.container_sessions) = (id, 1);
        }
    }

    /// Notes the id of an object that the response shows.
    pub(crate) fn note_created(&mut self, kind: ReferenceKind, id: Option<&str>) {
        if let Some(id) = id.filter(|id| (1..=MAX_ID).contains(&id.len()))
            && self.created.len() <= ITEMS_MAX
            && self.created.iter().all(|known| *known.id != *id)
        {
            self.created.push(Reference {
                kind,
                id: id.into(),
            });
        }
    }

    /// Notes the `id` of a JSON object.
    pub(crate) fn note_created_object(&mut self, kind: ReferenceKind, object: Option<&[u8]>) {
        if let Some(id) = object.and_then(|object| view::field(object, b"id")) {
            self.note_created(kind, view::owned_text(id).as_deref());
        }
    }

    /// Keeps a finish reason. The last one counts, unless another choice has failed.
    pub(crate) fn stop_for(&mut self, value: &[u8]) {
        if value.len() <= MAX_REASON {
            self.set_finish_reason(view::owned_text(value));
        }
    }

    fn set_finish_reason(&mut self, reason: Option<String>) {
        if reason.is_some() && self.finish_class != Some(FinishClass::Failure) {
            self.finish_class = reason.as_deref().map(FinishClass::of);
            self.finish_reason = reason;
        }
    }

    pub(crate) fn fail(&mut self) {
        self.error = true;
        self.terminal = true;
        self.awaits_reason = false;
    }

    /// Notes the name of a tool call. Some servers repeat it with each piece of the arguments.
    pub(crate) fn begin_call(&mut self) {
        if self.call.is_none_or(|call| call.is_complete) {
            self.call = Some(Arguments::default());
        }
    }

    /// Reads a JSON string with a piece of the latest call's arguments.
    pub(crate) fn add_arguments(&mut self, piece: view::Json<'_>) {
        if let Some((call, piece)) = self.call.as_mut().zip(piece.arguments()) {
            call.take(&piece);
            self.is_in_call |= !piece.is_empty();
        }
    }

    /// Reads `service_tier`.
    pub(crate) fn read_tier(&mut self, value: &[u8], dialect: Dialect) {
        if let Some(tier) = word(value) {
            self.terms.read_tier(tier, dialect);
        }
    }

    /// Reads a complete response that is one JSON document.
    pub(crate) fn document(&mut self, json: &JsonScanner, endpoint: ApiOperation) {
        let usage = json.field(b"usage").unwrap_or_default();
        match endpoint {
            ApiOperation::GenerateContent
            | ApiOperation::EmbedContent
            | ApiOperation::BatchEmbedContents => {
                self.gemini_usage(json.field(b"usageMetadata").unwrap_or_default());
                self.hosted.searches_seen = json.searches();
                self.hosted.has_billed_results = json.has_billed_results();
            }
            ApiOperation::Converse => self.converse_document(|name| json.field(name)),
            _ if endpoint.counts_tokens() => {}
            // OpenAI does not bill the responses.
            ApiOperation::Decisions => {
                self.usage = openai::usage(usage).map(|usage| Usage {
                    output: 0,
                    reasoning: 0,
                    ..usage
                });
            }
            ApiOperation::Embeddings | ApiOperation::Moderations => {
                self.usage = openai::embeddings(usage);
            }
            _ if endpoint.unit() != BillingUnit::Token => {
                let field = |name: &[u8]| json.field(name).unwrap_or_default();
                self.usage = openai::media_usage(endpoint, field);
            }
            ApiOperation::Messages => {
                self.message_usage(usage);
                self.refusals = json.refusals();
                self.note_created_object(ReferenceKind::Container, json.field(b"container"));
                let id = json.field(b"id").and_then(view::owned_text);
                self.note_created(ReferenceKind::Item, id.as_deref());
            }
            _ => {
                let groq = json.field(b"x_groq").and_then(|x| view::field(x, b"usage"));
                self.usage = self
                    .openai_usage(usage)
                    .or_else(|| self.openai_usage(groq?));
                // Some servers fill the field with zeros, because they do not count.
                let is_chat = matches!(
                    endpoint,
                    ApiOperation::ChatCompletions | ApiOperation::Completions
                );
                self.usage.take_if(|usage| is_chat && usage.is_zero());
                let cited = endpoint == ApiOperation::ChatCompletions && json.cites();
                self.hosted.searches_seen = json.searches().max(u64::from(cited));
                self.hosted.file_searches = json.file_searches();
                self.use_container(json.container());
            }
        }
        self.usage_is_final = self.usage.is_some();
        let field = |name: &[u8]| json.field(name).unwrap_or_default();
        match endpoint {
            ApiOperation::Messages => self.stop_for(field(b"stop_reason")),
            ApiOperation::Responses => {
                self.stop_for(field(b"status"));
                self.identify(field(b"id"));
                for id in json.item_ids() {
                    self.note_created(ReferenceKind::Item, Some(id));
                }
            }
            ApiOperation::Converse => {}
            _ => self.set_finish_reason(json.finish_reason()),
        }
        if endpoint.dialect() == Dialect::OpenAi {
            self.read_tier(field(b"service_tier"), Dialect::OpenAi);
            self.read_tool_usage(field(b"tool_usage"));
            self.hosted.svg = json.svg_usages().collect();
        }
        self.serve_model(field(b"model"));
        self.serve_model(field(b"modelVersion"));
        self.validate(json, endpoint);
    }

    /// A proxy may answer 200 with any JSON. Only output, a known finish reason or a count of tokens
    /// shows that a model has responded.
    fn validate(&mut self, json: &JsonScanner, endpoint: ApiOperation) {
        let has_reason = self
            .finish_class
            .is_some_and(|it| it != FinishClass::Unknown);
        let has_finished = has_reason && self.finish_class != Some(FinishClass::Failure);
        // Some servers have an empty error beside a response.
        self.error &= !(json.has_items() && has_finished);
        if self.error {
            self.error_data = json.field(b"error").unwrap_or_default().to_vec();
        }
        let is_response = json.has_items()
            || has_reason
            || json.field(b"promptFeedback").is_some()
            || self.usage.is_some_and(|usage| !usage.is_zero());
        self.is_invalid = endpoint.has_fixed_form() && !is_response;
    }

    /// All that was used, hosted tools included.
    pub(crate) fn total(&self) -> Option<Usage> {
        let usage = self.with_tools(self.billed()?);
        Some(usage.plus(&self.hosted.images))
    }

    /// The part of `usage` that is billed. Google bills a search, but not what it finds.
    pub(crate) fn billed(&self) -> Option<Usage> {
        let hosted = &self.hosted;
        let has_only_searched = hosted.searches_seen > 0 && !hosted.has_billed_results;
        let without_results = hosted.without_results.as_deref().copied();
        without_results.filter(|_| has_only_searched).or(self.usage)
    }

    /// Usage of the model itself, with the tools that it ran for a fee.
    pub(crate) fn with_tools(&self, usage: Usage) -> Usage {
        let seen = self
            .hosted
            .searches_billed
            .unwrap_or(self.hosted.searches_seen);
        Usage {
            web_search: usage.web_search.max(seen),
            file_search: self.hosted.file_searches,
            containers: usage.containers.max(self.hosted.container_sessions),
            ..usage
        }
    }
}

/// A plain word between quotes.
pub(crate) fn word(value: &[u8]) -> Option<&str> {
    std::str::from_utf8(view::text(value)?).ok()
}
