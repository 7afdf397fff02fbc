//! What a request says about objects that OpenAI keeps: responses, conversations and files.

use std::borrow::Cow;
use std::collections::HashSet;
use std::fmt;

use serde::Deserialize;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::value::RawValue;

use super::prompt_size::FieldNames;
use super::{KnownFields, RequestBodyError, fields, named};
use crate::{Endpoint, anthropic};

/// See the module.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredState {
    /// The response that the request continues.
    pub previous_response: Option<Box<str>>,
    /// The response with which the provider compares the prompt, to explain a cache miss.
    pub compared_response: Option<Box<str>>,
    /// The conversation that it belongs to.
    pub conversation: Option<Box<str>>,
    /// The files that it contains.
    pub files: Vec<Box<str>>,
    /// The provider keeps the response, so that it can be read again.
    pub is_kept: bool,
    /// The provider answers at once and generates the response afterwards.
    pub is_background: bool,
    /// The price tier of its completion window.
    pub completion_window: Option<Box<str>>,
    /// Anthropic has the earlier messages.
    pub continues_thread: bool,
}

impl StoredState {
    /// The files in the body of a request that creates or changes an object.
    ///
    /// # Errors
    /// The body is not JSON, or refers to too many files, or names a model.
    pub fn from_object_body(body: &[u8]) -> Result<Self, RequestBodyError> {
        let text = std::str::from_utf8(body).map_err(|_| RequestBodyError::NotUtf8)?;
        let files = match text.trim_ascii() {
            "" => Vec::new(),
            // The requests that run it later would be neither checked nor charged for it.
            text if named::is_in_items(text)? => {
                return Err(RequestBodyError::Unsupported {
                    field: "items",
                    why: "a conversation cannot keep a tool that runs a model; send it in the `tools` of each request",
                });
            }
            text => files(text)?,
        };
        Ok(Self {
            files,
            ..Self::default()
        })
    }
}

#[derive(Deserialize)]
struct Reference {
    id: Box<str>,
}

/// Ids are kept until the response ends. No object has one of this length, so the rest does not matter.
fn cut(id: &str) -> &str {
    &id[..id.floor_char_boundary(4_096)]
}

/// Reads an id, or an object with one. One that Tyr cannot read is refused: the provider might find
/// an object of another virtual key in it.
fn id(field: &'static str, value: Option<&RawValue>) -> Result<Option<Box<str>>, RequestBodyError> {
    let read = match value.map(RawValue::get) {
        Some(text) if text.starts_with('{') => {
            serde_json::from_str(text).map(|it: Reference| it.id)
        }
        Some(text) if text.starts_with('"') => serde_json::from_str(text),
        // The provider refuses other types.
        _ => return Ok(None),
    };
    let expected = "an id, or an object with one";
    read.map(|id: Box<str>| Some(cut(&id).into()))
        .map_err(|_| RequestBodyError::WrongType { field, expected })
}

/// Reads what a request says about stored objects.
///
/// # Errors
/// The request uses a stored prompt, whose models and tools the gateway cannot see, or refers to too
/// many files.
pub(super) fn read(
    body: &str,
    known: &KnownFields<'_>,
    endpoint: Endpoint,
    names: FieldNames,
) -> Result<StoredState, RequestBodyError> {
    let has_state = endpoint.refers_to_objects();
    let has_files = has_state
        || matches!(
            endpoint,
            Endpoint::ChatCompletions | Endpoint::ImageEdits | Endpoint::Decisions
        );
    let files = match has_files && names.may_name_files() {
        true => files(body)?,
        false => Vec::new(),
    };
    if !has_state {
        let thread = known.thread.filter(|_| endpoint == Endpoint::Messages);
        return Ok(StoredState {
            files,
            continues_thread: anthropic::continues_thread(thread.map(RawValue::get)),
            ..StoredState::default()
        });
    }
    if known.prompt.is_some_and(|value| value.get() != "null") {
        let why = "the gateway cannot read stored prompts; send the text in `instructions`";
        return Err(RequestBodyError::Unsupported {
            field: "prompt",
            why,
        });
    }
    let has_response = endpoint == Endpoint::Responses;
    let is_background = fields::flag("background", known.background)?.unwrap_or(false);
    let is_kept = fields::flag("store", known.store)?.unwrap_or(true);
    Ok(StoredState {
        previous_response: id("previous_response_id", known.previous_response_id)?,
        compared_response: compared_response(known.prompt_cache_options)?,
        conversation: id("conversation", known.conversation)?,
        files,
        is_kept: has_response && (is_kept || is_background),
        is_background: has_response && is_background,
        completion_window: completion_window(known.background_options).filter(|_| is_background),
        continues_thread: false,
    })
}

fn compared_response(options: Option<&RawValue>) -> Result<Option<Box<str>>, RequestBodyError> {
    #[derive(Deserialize)]
    struct Options<'a> {
        #[serde(borrow)]
        comparison_response_id: Option<&'a RawValue>,
    }
    let field = "prompt_cache_options";
    let Some(options) = options.map(RawValue::get).filter(|it| it.starts_with('{')) else {
        return Ok(None);
    };
    let expected = "an object with at most one `comparison_response_id`";
    let options: Options<'_> = serde_json::from_str(options)
        .map_err(|_| RequestBodyError::WrongType { field, expected })?;
    id(field, options.comparison_response_id)
}

/// Returns the price tier of the completion window. Ambiguous options get no discount.
fn completion_window(options: Option<&RawValue>) -> Option<Box<str>> {
    #[derive(Deserialize)]
    struct Options<'a> {
        completion_window: &'a str,
    }
    let options = options?.get();
    let options = Some(options).filter(|it| it.len() <= 4_096 && it.starts_with('{'))?;
    let options: Options<'_> = serde_json::from_str(options).ok()?;
    let tier = format!("background_{}", options.completion_window);
    policy::is_completion_window(&tier).then(|| tier.into())
}

/// Most files that a request may refer to.
pub(super) const FILES_MAX: usize = 500;

/// Returns the ids of the files that a request refers to.
///
/// # Errors
/// There are too many files, or the body cannot be parsed. The file ids in the rest of such a body would
/// not be checked, and could belong to another virtual key.
fn files(body: &str) -> Result<Vec<Box<str>>, RequestBodyError> {
    let mut found = FoundFiles::default();
    let search = FileSearch {
        found: &mut found,
        is_id: false,
    };
    search
        .deserialize(&mut serde_json::Deserializer::from_str(body))
        .map_err(|error| super::not_json(&error))?;
    match found.ids.len() > FILES_MAX {
        true => Err(RequestBodyError::TooManyFiles { limit: FILES_MAX }),
        false => Ok(found.ids),
    }
}

/// The ids in their order, each once.
#[derive(Default)]
struct FoundFiles {
    ids: Vec<Box<str>>,
    known: HashSet<Box<str>>,
}

/// Collects the values of `file_id` and `file_ids`, wherever they are.
struct FileSearch<'a> {
    found: &'a mut FoundFiles,
    is_id: bool,
}

impl<'de> DeserializeSeed<'de> for FileSearch<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<(), D::Error> {
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for FileSearch<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("any value")
    }

    fn visit_str<E>(self, text: &str) -> Result<(), E> {
        let (FoundFiles { ids, known }, text) = (self.found, cut(text));
        if self.is_id && ids.len() <= FILES_MAX && !known.contains(text) {
            known.insert(text.into());
            ids.push(text.into());
        }
        Ok(())
    }

    fn visit_bool<E>(self, _: bool) -> Result<(), E> {
        Ok(())
    }

    fn visit_i64<E>(self, _: i64) -> Result<(), E> {
        Ok(())
    }

    fn visit_u64<E>(self, _: u64) -> Result<(), E> {
        Ok(())
    }

    fn visit_f64<E>(self, _: f64) -> Result<(), E> {
        Ok(())
    }

    fn visit_unit<E>(self) -> Result<(), E> {
        Ok(())
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut items: A) -> Result<(), A::Error> {
        loop {
            let item = FileSearch {
                found: self.found,
                is_id: self.is_id,
            };
            if items.next_element_seed(item)?.is_none() {
                return Ok(());
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(self, mut fields: A) -> Result<(), A::Error> {
        while let Some(name) = fields.next_key::<Cow<'de, str>>()? {
            fields.next_value_seed(FileSearch {
                found: self.found,
                is_id: matches!(&*name, "file_id" | "file_ids"),
            })?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn files_are_found_anywhere() {
        let many: Vec<String> = (0..=FILES_MAX).map(|n| format!("\"f{n}\"")).collect();
        for (body, expected) in [
            (r#"{"input":"the file_id"}"#, Some(&[][..])),
            (
                r#"{"input":[{"content":[{"type":"input_file","file_id":"a"},{"file_id":"a"}]}],
                "tools":[{"container":{"file_ids":["b","c"]}}],"arguments":"{\"file_id\":\"d\"}"}"#,
                Some(&["a", "b", "c"]),
            ),
            (
                r#"{"messages":[{"file":{"fil\u0065_id":"a"}}]}"#,
                Some(&["a"]),
            ),
            (r#"{"user":"\ud800","file_id":"a"}"#, None),
            (&format!(r#"{{"file_ids":[{}]}}"#, many.join(",")), None),
        ] {
            let found = files(body).ok();
            let expected = expected.map(|ids| ids.iter().map(|id| Box::from(*id)).collect());
            assert_eq!(found, expected, "{body:.99}");
        }
    }
}
