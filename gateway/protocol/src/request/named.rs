//! Finds the additional models that a request names, and the searches that it allows.
//!
//! Providers run more than one model for some requests: an advisor tool,
//! fallbacks after a refusal, an image tool. These fields always name a model.
//! A `model` in an unknown field may be a new feature of a provider, or data of
//! the application: it is collected separately, and its value decides. Content is
//! not searched: messages, schemas and arguments may contain any word. Only the
//! tools that messages add are searched.

use std::collections::BTreeSet;
use std::fmt;

use memchr::memmem;
use serde::de::{DeserializeSeed, Deserializer, Error, IgnoredAny, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::prompt_size::FieldNames;
use super::{RequestBodyError, RequestFacts};
use crate::{Endpoint, PriceTerms, json_view};

/// Most additional models that a request may name.
const NAMES_MAX: usize = 16;

/// Most different values of `model` in unknown fields.
const MENTIONS_MAX: usize = 1_024;

/// Longest name of a model, in bytes. Of a longer one, only so much is checked.
const NAME_MAX: usize = 256;

/// Stands for a model that the provider chooses. It is Anthropic's value of `fallbacks` for that.
pub const ANY_MODEL: &str = "default";

/// The type of OpenAI's image tool.
const IMAGE_TOOL: &str = "image_generation";

/// The model of that tool where the request names none.
pub const DEFAULT_IMAGE_MODEL: &str = "gpt-image-2.6-sunburst";

/// Fields whose values are content or schemas.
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

/// What a request states for its additional models and for the tools of the provider.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NamedTerms {
    /// The largest output bound, or zero.
    pub max_tokens: u64,
    /// The models for which it states a speed, and that speed. `None` is the standard one.
    pub speeds: Vec<(Box<str>, Option<Box<str>>)>,
    /// Most web searches, or zero if there is no search tool or no bound.
    pub searches: u64,
    /// The models that OpenAI's image tool may run: named ones, and its default.
    pub image_models: Vec<Box<str>>,
    /// The values of `model` in fields that are not known to run one.
    pub mentioned: BTreeSet<Box<str>>,
}

impl NamedTerms {
    /// Keeps only the mentioned values that are names of models.
    ///
    /// # Errors
    /// There are too many.
    pub fn retain_mentioned(
        &mut self,
        is_model: impl Fn(&str) -> bool,
    ) -> Result<(), RequestBodyError> {
        self.mentioned.retain(|name| is_model(name));
        check_count(self.mentioned.len(), NAMES_MAX)
    }

    /// Keeps one value more than allowed, for [`check_count`].
    fn mention(&mut self, name: &str) {
        if self.mentioned.len() <= MENTIONS_MAX {
            self.mentioned.insert(cut(name).into());
        }
    }
}

/// The additional models of a request.
#[derive(Debug, Default)]
pub(super) struct NamedModels {
    pub(super) names: Vec<Box<str>>,
    pub(super) terms: NamedTerms,
    has_search_tool: bool,
    /// The tool that is being read.
    tool: ToolFields,
    /// The last name that was read.
    last_name: Option<Box<str>>,
}

#[derive(Debug, Default)]
struct ToolFields {
    makes_images: bool,
    /// The client runs it, not the provider.
    is_of_client: bool,
    models: Vec<Box<str>>,
}

/// The models named in a body, without its top-level `model`. `names`: what its fields may be.
/// `has_model`: it has that one.
///
/// `body` must be a JSON object.
pub(super) fn models(
    body: &str,
    endpoint: Endpoint,
    names: FieldNames,
    has_model: bool,
) -> Result<NamedModels, RequestBodyError> {
    let may_have_tool = || endpoint == Endpoint::Responses && may_have_image_tool(body.as_bytes());
    match names.may_name_models(has_model) || may_have_tool() {
        true => search(body),
        false => Ok(NamedModels::default()),
    }
}

/// Returns true if the body has the type of the tool, or an escape of one of its characters.
fn may_have_image_tool(body: &[u8]) -> bool {
    let mut escapes = memmem::find_iter(body, br"\u00");
    memmem::find(body, IMAGE_TOOL.as_bytes()).is_some()
        || escapes.any(|at| matches!(body.get(at + 4), Some(b'5'..=b'7')))
}

/// Returns true if the `items` for a conversation add a tool that runs a model.
pub(super) fn is_in_items(body: &str) -> Result<bool, RequestBodyError> {
    let found = search_from(body, FieldRole::Conversation)?;
    Ok(!found.names.is_empty()
        || !found.terms.image_models.is_empty()
        || !found.terms.mentioned.is_empty())
}

fn search(body: &str) -> Result<NamedModels, RequestBodyError> {
    search_from(body, FieldRole::Top)
}

fn search_from(body: &str, place: FieldRole) -> Result<NamedModels, RequestBodyError> {
    let mut found = NamedModels::default();
    let search = Search {
        found: &mut found,
        place,
    };
    // Values that nobody has decoded yet can still be invalid, such as half a surrogate pair. A
    // model after such a value would escape the allow-list, so the body is refused.
    search
        .deserialize(&mut serde_json::Deserializer::from_str(body))
        .map_err(|error| super::not_json(&error))?;
    if !found.has_search_tool {
        found.terms.searches = 0;
    }
    check_count(found.terms.mentioned.len(), MENTIONS_MAX)?;
    check_count(found.names.len(), NAMES_MAX).map(|()| found)
}

impl RequestFacts {
    /// Adds the models that the request names for its image tool outside its body, if it has that tool.
    ///
    /// # Errors
    /// There are too many.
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

/// Keeps one name more than allowed, for [`check_count`].
pub(super) fn add_name(names: &mut Vec<Box<str>>, name: &str) {
    let name = cut(name);
    let known = names.iter().any(|found| **found == *name);
    if !name.is_empty() && !known && names.len() <= NAMES_MAX {
        names.push(name.into());
    }
}

fn check_count(count: usize, limit: usize) -> Result<(), RequestBodyError> {
    match count > limit {
        true => Err(RequestBodyError::TooManyModels { limit }),
        false => Ok(()),
    }
}

/// The role of a value.
#[derive(Clone, Copy, PartialEq, Eq)]
enum FieldRole {
    /// The body itself, whose `model` is the one asked for.
    Top,
    /// The body of a request that adds `items` to a conversation.
    Conversation,
    /// The value of `model`, or an item of a list of models.
    Name,
    /// The same in an unknown field.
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
    /// The value of its `model`.
    ToolModel,
    /// A bound on the calls of the provider's tools.
    MaxCalls,
    /// A message, or an item of `input`.
    Message,
    /// A block of its content.
    Block,
    /// Anything else that configures the request.
    Inside,
}

struct Search<'a> {
    found: &'a mut NamedModels,
    place: FieldRole,
}

impl<'a> Search<'a> {
    fn at(&mut self, place: FieldRole) -> Search<'_> {
        Search {
            found: self.found,
            place,
        }
    }

    /// Searches the objects of a list. Its texts are not decoded: they may be long, or have half a
    /// surrogate pair.
    fn objects(&mut self, list: &RawValue, place: FieldRole) -> Result<(), serde_json::Error> {
        let items = json_view::items(list.get().as_bytes());
        for object in items.filter(|item| item.starts_with(b"{")) {
            let mut parser = serde_json::Deserializer::from_slice(object);
            self.at(place).deserialize(&mut parser)?;
        }
        Ok(())
    }
}

impl<'de> DeserializeSeed<'de> for Search<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Search<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        match self.place {
            FieldRole::Type | FieldRole::ToolType => {
                self.found.has_search_tool |= text.starts_with("web_search");
                self.found.tool.makes_images |=
                    self.place == FieldRole::ToolType && text == IMAGE_TOOL;
                if self.place == FieldRole::ToolType {
                    self.found.tool.is_of_client = matches!(text, "function" | "custom");
                }
            }
            FieldRole::Name | FieldRole::ToolModel | FieldRole::Mention => {
                self.found.last_name = Some(cut(text).into());
                match self.place {
                    FieldRole::Name => add_name(&mut self.found.names, text),
                    FieldRole::ToolModel => add_name(&mut self.found.tool.models, text),
                    _ => self.found.terms.mention(text),
                }
            }
            _ => {}
        }
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, number: u64) -> Result<(), E> {
        let terms = &mut self.found.terms;
        match self.place {
            FieldRole::MaxTokens => terms.max_tokens = terms.max_tokens.max(number),
            FieldRole::MaxCalls => terms.searches = terms.searches.saturating_add(number),
            _ => {}
        }
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut items: A) -> Result<(), A::Error> {
        let place = self.place;
        while items.next_element_seed(self.at(place))?.is_some() {}
        Ok(())
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut fields: A) -> Result<(), A::Error> {
        let top = self.place == FieldRole::Top;
        let is_tool = self.place == FieldRole::Tool;
        let is_content = matches!(self.place, FieldRole::Message | FieldRole::Block);
        let runs_models =
            top || is_tool || matches!(self.place, FieldRole::Name | FieldRole::ToolPart);
        let (mut model, mut speed) = (None, None);
        while let Some(name) = fields.next_key::<std::borrow::Cow<'de, str>>()? {
            let place = match &*name {
                _ if self.place == FieldRole::Conversation => {
                    (name == "items").then_some(FieldRole::Message)
                }
                "input" | "messages" if top => Some(FieldRole::Message),
                "content" if self.place == FieldRole::Message => Some(FieldRole::Block),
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
                "model" | "models" | "fallbacks" if runs_models => Some(FieldRole::Name),
                "model" | "models" | "fallbacks" => Some(FieldRole::Mention),
                "svg" if runs_models => Some(FieldRole::ToolPart),
                "tool" | "tools" | "definition" if runs_models && !top => Some(FieldRole::ToolPart),
                name if CONTENT.contains(&name) => None,
                _ => Some(FieldRole::Inside),
            };
            match place {
                Some(place @ (FieldRole::Message | FieldRole::Block)) => {
                    let searched = self.objects(fields.next_value()?, place);
                    searched.map_err(A::Error::custom)?;
                }
                Some(FieldRole::Speed) => speed = Some(fields.next_value::<&RawValue>()?),
                Some(place) if name == "model" => {
                    self.found.last_name = None;
                    fields.next_value_seed(self.at(place))?;
                    model = self.found.last_name.take();
                }
                Some(place) => fields.next_value_seed(self.at(place))?,
                None => {
                    fields.next_value::<IgnoredAny>()?;
                }
            }
        }
        if let Some((model, speed)) = model.zip(speed) {
            self.found.add_speed(model, speed);
        }
        if is_tool {
            self.found.end_tool();
        }
        Ok(())
    }
}

impl NamedModels {
    /// Of two speeds for one model, the one that costs extra counts.
    fn add_speed(&mut self, model: Box<str>, speed: &RawValue) {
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
            // A list that was cut off must fail the count.
            match tool.is_of_client && tool.models.len() <= NAMES_MAX {
                true => self.terms.mention(name),
                false => add_name(&mut self.names, name),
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
mod tests {
    use super::*;

    #[track_caller]
    fn check(body: &str, expected: &[&str]) {
        let found = search(body).unwrap();
        let found: Vec<&str> = found
            .names
            .iter()
            .chain(&found.terms.mentioned)
            .map(|name| &**name)
            .collect();
        assert_eq!(found, expected, "{body}");
    }

    #[test]
    fn names_are_found_where_the_body_configures_the_request() {
        check(r#"{"model":"a","messages":[]}"#, &[]);
        check(
            r#"{"model":"a","tools":[{"type":"advisor_20260301","name":"advisor","model":"b"}]}"#,
            &["b"],
        );
        check(
            r#"{"fallbacks":[{"model":"b","max_tokens":3},{"model":"c"}],"model":"a"}"#,
            &["b", "c"],
        );
        check(r#"{"model":"a","fallbacks":"default"}"#, &["default"]);
        check(r#"{"model":"a","models":["b","c","b"]}"#, &["b", "c"]);
        check(
            r#"{"model":"a","extra":{"deep":[{"mod\u0065l":"b"}]}}"#,
            &["b"],
        );
        check(r#"{"model":"a","fallback\u0073":["b"]}"#, &["b"]);
    }

    #[test]
    fn a_value_that_cannot_be_read_hides_no_model() {
        for value in [r#""\ud800""#, "1e999", &"[".repeat(200)] {
            let body = format!(r#"{{"model":"a","user":{value},"fallbacks":["b"]}}"#);
            let refused = search(&body).unwrap_err();
            assert!(
                matches!(refused, RequestBodyError::NotJson { .. }),
                "{value}"
            );
        }
    }

    #[test]
    fn what_is_said_names_no_model() {
        for field in CONTENT {
            check(
                &format!(r#"{{"model":"a","{field}":{{"model":"b"}}}}"#),
                &[],
            );
            let nested = format!(r#"{{"model":"a","tools":[{{"{field}":{{"model":"b"}}}}]}}"#);
            check(&nested, &[]);
        }
        // A schema for an argument called `model`.
        check(
            r#"{"model":"a","tools":[{"function":{"parameters":{"properties":{"model":{"type":"string"}}}}}]}"#,
            &[],
        );
    }

    #[test]
    fn more_models_than_a_request_can_mean_are_refused() {
        let list = |names: usize| {
            let names: Vec<String> = (0..names).map(|name| format!("\"m{name}\"")).collect();
            format!(r#"{{"model":"a","models":[{}]}}"#, names.join(","))
        };
        assert_eq!(search(&list(16)).unwrap().names.len(), 16);
        let refused = search(&list(17)).unwrap_err();
        assert_eq!(refused, RequestBodyError::TooManyModels { limit: 16 });
    }

    #[test]
    fn only_a_search_tool_with_a_bound_counts_searches() {
        let cases = [
            (
                r#""tools":[{"type":"web_search_20250305","max_uses":5}]"#,
                5,
            ),
            (r#""max_tool_calls":3,"tools":[{"type":"web_search"}]"#, 3),
            (r#""tools":[{"type":"web_search"}]"#, 0),
            (r#""max_tool_calls":3,"tools":[{"type":"function"}]"#, 0),
        ];
        for (fields, searches) in cases {
            let found = search(&format!(r#"{{"model":"a",{fields}}}"#)).unwrap();
            assert_eq!(found.terms.searches, searches, "{fields}");
        }
    }
}
