//! Finds the additional models that a request names, and the searches that it allows.
//!
//! Providers run more than one model for some requests: an advisor tool,
//! fallbacks after a refusal, an image tool. These fields always name a model.
//! A `model` in an unknown field may be a new feature of a provider, or data of
//! the application: it is collected separately, and its value decides. Content is
//! not searched: messages, schemas and arguments may contain any word. Only the
//! tools that messages add are searched.

use std::collections::BTreeSet;

use memchr::memmem;

use super::prompt_size::FieldNames;
use super::{RequestBodyError, RequestFacts, fields};
use crate::json_index::RawJson;
use crate::{ApiOperation, PriceTerms, json_view};

/// The maximum number of additional models that a request may name.
const NAMES_MAX: usize = 16;

/// The maximum number of distinct values of `model` in unknown fields.
const MENTIONS_MAX: usize = 1_024;

/// A model's name is cut after this many bytes before it is checked.
const NAME_MAX: usize = 256;

/// The placeholder name for a model that the provider chooses. Anthropic uses this word in `fallbacks`.
pub const ANY_MODEL: &str = "default";

/// The type of OpenAI's image tool.
const IMAGE_TOOL: &str = "image_generation";

/// The model that OpenAI's image tool runs if the request names none.
pub const DEFAULT_IMAGE_MODEL: &str = "gpt-image-2.6-sunburst";

/// Fields with content or schemas, which are not searched for model names.
const CONTENT: [&str; 19] = [
    "annotations",
    "arguments",
    "audio",
    "content",
    "description",
    "input",
    "input_examples",
    "input_schema",
    "instructions",
    "json_schema",
    "messages",
    "metadata",
    "output_format",
    "output_schema",
    "parameters",
    "prompt",
    "response_format",
    "schema",
    "system",
];

/// The settings in a request that affect the cost of provider-run tools and of models besides its `model`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedTerms {
    /// The largest `max_tokens` for an additional model, or zero if the request sets none.
    pub max_tokens: u64,
    /// Each additional model with a requested speed. A speed of `None` is the standard speed.
    pub speeds: Vec<(Box<str>, Option<Box<str>>)>,
    /// The maximum number of web searches, or zero if there is no search tool or no bound.
    pub searches: u64,
    /// The container memory that the request asks for in GB, or zero.
    pub container_gb: u64,
    /// The models that OpenAI's image tool may run: those that the request names, or the default.
    pub image_models: Vec<Box<str>>,
    /// The values of `model` in unknown fields, which may or may not make the provider run a model.
    pub mentioned: BTreeSet<Box<str>>,
}

impl NamedTerms {
    /// Keeps only the mentioned values that are names of models.
    ///
    /// # Errors
    /// More than `NAMES_MAX` models remain.
    pub fn retain_mentioned(
        &mut self,
        is_model: impl Fn(&str) -> bool,
    ) -> Result<(), RequestBodyError> {
        self.mentioned.retain(|name| is_model(name));
        check_count(self.mentioned.len(), NAMES_MAX)
    }

    /// Records a `model` from an unknown field. One beyond the limit is kept, so that [`check_count`] fails.
    fn mention(&mut self, name: &str) {
        if self.mentioned.len() <= MENTIONS_MAX {
            self.mentioned.insert(cut(name).into());
        }
    }
}

/// The models that a request names besides its top-level `model`, such as fallbacks and models of tools.
#[derive(Debug, Default)]
pub(super) struct NamedModels {
    pub(super) names: Vec<Box<str>>,
    pub(super) terms: NamedTerms,
    has_search_tool: bool,
    /// The fields seen so far of the tool definition that is being read.
    tool: ToolFields,
    /// The model name that was read last, which a `speed` in the same object refers to.
    last_name: Option<Box<str>>,
}

#[derive(Debug, Default)]
struct ToolFields {
    makes_images: bool,
    /// True if the client runs the tool, and not the provider.
    is_of_client: bool,
    models: Vec<Box<str>>,
}

/// Returns the models that a body names besides its top-level `model`. `names` shows whether a search is
/// needed at all. `has_model` is true if the body has a top-level `model`.
///
/// `body` must be a JSON object.
pub(super) fn models(
    body: RawJson<'_>,
    endpoint: ApiOperation,
    names: FieldNames,
    has_model: bool,
) -> Result<NamedModels, RequestBodyError> {
    let may_have_tool =
        || endpoint == ApiOperation::Responses && may_have_image_tool(body.get().as_bytes());
    if names.may_name_models(has_model) || may_have_tool() {
        search_from(body, FieldRole::Top)
    } else {
        Ok(NamedModels::default())
    }
}

/// Returns true if the body contains `image_generation`, or a Unicode escape that could hide that word.
fn may_have_image_tool(body: &[u8]) -> bool {
    let mut escapes = memmem::find_iter(body, br"\u00");
    memmem::find(body, IMAGE_TOOL.as_bytes()).is_some()
        || escapes.any(|at| matches!(body.get(at + 4), Some(b'5'..=b'7')))
}

/// Returns true if the `items` for a conversation add a tool that runs a model.
pub(super) fn is_in_items(body: RawJson<'_>) -> Result<bool, RequestBodyError> {
    let found = search_from(body, FieldRole::Conversation)?;
    Ok(!found.names.is_empty()
        || !found.terms.image_models.is_empty()
        || !found.terms.mentioned.is_empty())
}

fn search_from(body: RawJson<'_>, place: FieldRole) -> Result<NamedModels, RequestBodyError> {
    let mut found = NamedModels::default();
    found.search(body, place, 0)?;
    if !found.has_search_tool {
        found.terms.searches = 0;
    }
    check_count(found.terms.mentioned.len(), MENTIONS_MAX)?;
    check_count(found.names.len(), NAMES_MAX).map(|()| found)
}

impl RequestFacts {
    /// Adds image tool models that are named outside the request's body. Does nothing if the request has no
    /// image tool.
    ///
    /// # Errors
    /// The request then names more than `NAMES_MAX` models.
    pub fn add_image_models(
        &mut self,
        names: impl Iterator<Item = impl AsRef<str>>,
    ) -> Result<(), RequestBodyError> {
        if self.named_terms.image_models.is_empty() {
            return Ok(());
        }
        for name in names {
            add_name(&mut self.named_models, name.as_ref());
            add_name(&mut self.named_terms.image_models, name.as_ref());
        }
        check_count(self.named_models.len(), NAMES_MAX)
    }
}

fn cut(name: &str) -> &str {
    &name[..name.floor_char_boundary(NAME_MAX)]
}

/// Adds a name unless it is known. One name beyond the limit is kept, so that [`check_count`] fails.
pub(super) fn add_name(names: &mut Vec<Box<str>>, name: &str) {
    let name = cut(name);
    let known = names.iter().any(|found| **found == *name);
    if !name.is_empty() && !known && names.len() <= NAMES_MAX {
        names.push(name.into());
    }
}

fn check_count(count: usize, limit: usize) -> Result<(), RequestBodyError> {
    if count > limit {
        Err(RequestBodyError::TooManyModels { limit })
    } else {
        Ok(())
    }
}

/// What a JSON value means for the search for models, given its place in the body.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldRole {
    /// The top-level object, whose `model` is the requested model and not an additional one.
    Top,
    /// The body of a request that adds `items` to a conversation.
    Conversation,
    /// The value of `model`, or an item of a list of models.
    Name,
    /// The value of `model` in an unknown field, which may be only data of the application.
    Mention,
    /// A part of a tool, whose `model` the provider runs.
    ToolPart,
    /// The value of `max_tokens` below the top level.
    MaxTokens,
    /// The value of `speed` below the top level.
    Speed,
    /// The value of `type`, such as that of a tool.
    Type,
    /// A tool, or a list of them.
    Tool,
    /// The value of `type` of a tool.
    ToolType,
    /// The value of a tool's `model`.
    ToolModel,
    /// A bound on the calls of the provider's tools.
    MaxCalls,
    /// The memory of a container, such as `4g`.
    Memory,
    /// A message, or an item of `input`.
    Message,
    /// A block in the `content` of a message.
    Block,
    /// Anything else that configures the request.
    Inside,
}

impl FieldRole {
    /// Returns the role of the field `name` within a value of this role, or `None` to skip the field.
    fn of_field(self, name: &str) -> Option<Self> {
        let top = self == FieldRole::Top;
        let is_tool = self == FieldRole::Tool;
        let is_content = matches!(self, FieldRole::Message | FieldRole::Block);
        let runs_models = top || is_tool || matches!(self, FieldRole::Name | FieldRole::ToolPart);
        match name {
            _ if self == FieldRole::Conversation => (name == "items").then_some(FieldRole::Message),
            "input" | "messages" if top => Some(FieldRole::Message),
            "content" if self == FieldRole::Message => Some(FieldRole::Block),
            "tools" if top || is_content => Some(FieldRole::Tool),
            "tool" | "tool_changes" if is_content => Some(FieldRole::ToolPart),
            _ if is_content => None,
            "model" | "max_tokens" | "speed" if top => None,
            "type" if is_tool => Some(FieldRole::ToolType),
            "model" if is_tool => Some(FieldRole::ToolModel),
            "max_tokens" => Some(FieldRole::MaxTokens),
            "speed" => Some(FieldRole::Speed),
            "type" => Some(FieldRole::Type),
            "max_uses" | "max_tool_calls" => Some(FieldRole::MaxCalls),
            "memory_limit" => Some(FieldRole::Memory),
            "model" | "models" | "fallbacks" if runs_models => Some(FieldRole::Name),
            "model" | "models" | "fallbacks" => Some(FieldRole::Mention),
            "svg" if runs_models => Some(FieldRole::ToolPart),
            "tool" | "tools" | "definition" if runs_models && !top => Some(FieldRole::ToolPart),
            name if CONTENT.contains(&name) => None,
            _ => Some(FieldRole::Inside),
        }
    }
}

impl NamedModels {
    fn search(
        &mut self,
        value: RawJson<'_>,
        place: FieldRole,
        depth: usize,
    ) -> Result<(), RequestBodyError> {
        let depth = fields::deeper(depth)?;
        let number = || value.get().parse().unwrap_or(0);
        match (value.get().bytes().next(), place) {
            (Some(b'{'), _) => self.search_object(value, place, depth)?,
            (Some(b'['), _) => value
                .items()
                .try_for_each(|it| self.search(it, place, depth))?,
            (Some(b'"'), _) => self.read_text(&fields::text(value)?, place),
            (_, FieldRole::MaxTokens) => {
                self.terms.max_tokens = self.terms.max_tokens.max(number())
            }
            (_, FieldRole::MaxCalls) => {
                self.terms.searches = self.terms.searches.saturating_add(number())
            }
            _ => {}
        }
        Ok(())
    }

    fn search_object(
        &mut self,
        object: RawJson<'_>,
        role: FieldRole,
        depth: usize,
    ) -> Result<(), RequestBodyError> {
        let (mut model, mut speed) = (None, None);
        for (name, value) in object.fields() {
            let name = fields::text(name)?;
            match role.of_field(&name) {
                // Only the objects in a message list are searched. Strings are not decoded, because they may
                // be long or have half a surrogate pair.
                Some(place @ (FieldRole::Message | FieldRole::Block)) => {
                    value
                        .items()
                        .try_for_each(|it| self.search_object(it, place, depth))?;
                }
                Some(FieldRole::Speed) => speed = Some(value),
                Some(place) if name == "model" => {
                    self.last_name = None;
                    self.search(value, place, depth)?;
                    model = self.last_name.take();
                }
                Some(place) => self.search(value, place, depth)?,
                None => {}
            }
        }
        if let Some((model, speed)) = model.zip(speed) {
            self.add_speed(model, speed);
        }
        if role == FieldRole::Tool {
            self.end_tool();
        }
        Ok(())
    }

    fn read_text(&mut self, text: &str, place: FieldRole) {
        match place {
            FieldRole::Type | FieldRole::ToolType => {
                self.has_search_tool |= text.starts_with("web_search");
                self.tool.makes_images |= place == FieldRole::ToolType && text == IMAGE_TOOL;
                if place == FieldRole::ToolType {
                    self.tool.is_of_client = matches!(text, "function" | "custom");
                }
            }
            FieldRole::Memory => {
                let size = text.trim_end_matches('g').parse().unwrap_or(0);
                self.terms.container_gb = self.terms.container_gb.max(size);
            }
            FieldRole::Name | FieldRole::ToolModel | FieldRole::Mention => {
                self.last_name = Some(cut(text).into());
                match place {
                    FieldRole::Name => add_name(&mut self.names, text),
                    FieldRole::ToolModel => add_name(&mut self.tool.models, text),
                    _ => self.terms.mention(text),
                }
            }
            _ => {}
        }
    }

    /// Records the speed of a model. If the model is named twice, a speed that costs extra wins.
    fn add_speed(&mut self, model: Box<str>, speed: RawJson<'_>) {
        let mut terms = PriceTerms::default();
        terms.read_speed(&json_view::owned_text(speed.get().as_bytes()).unwrap_or_default());
        let speeds = &mut self.terms.speeds;
        let has_room = speeds.len() < NAMES_MAX;
        match speeds.iter_mut().find(|(name, _)| *name == model) {
            Some((_, known)) => *known = known.take().or(terms.speed),
            None if has_room => speeds.push((model, terms.speed)),
            None => {}
        }
    }

    fn end_tool(&mut self) {
        let tool = std::mem::take(&mut self.tool);
        for name in &tool.models {
            // Beyond `NAMES_MAX` the tool's list is incomplete, so add its names and let `check_count` fail.
            if tool.is_of_client && tool.models.len() <= NAMES_MAX {
                self.terms.mention(name)
            } else {
                add_name(&mut self.names, name)
            }
        }
        if !tool.makes_images {
            return;
        }
        if tool.models.is_empty() {
            add_name(&mut self.terms.image_models, DEFAULT_IMAGE_MODEL);
        }
        for name in tool.models {
            add_name(&mut self.terms.image_models, &name);
        }
    }
}

#[cfg(test)]
mod tests;
