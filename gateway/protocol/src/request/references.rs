//! Finds the items, containers and vector stores that a request names.
//!
//! The provider would give their content to anybody with the same account, so the gateway checks
//! whose they are. Only the places in which a provider reads such ids are searched: the same names in
//! a tool's schema or in `metadata` mean something else.

use super::{RequestBodyError, fields};
use crate::json_index::RawJson;

/// The maximum number of stored objects that one request may name.
pub(super) const REFERENCES_MAX: usize = 10_000;

/// The id of an object stored at a provider, for which the gateway has no endpoint.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Reference {
    pub kind: ReferenceKind,
    /// The id that the provider has assigned to the object.
    pub id: Box<str>,
}

/// The kind of object, stored at a provider, that a request names by its id.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReferenceKind {
    /// An item of OpenAI's responses and conversations, or a message of Anthropic's threads.
    Item,
    /// A sandbox in which the provider runs code, with its files.
    Container,
    /// The files that `file_search` reads.
    VectorStore,
}

impl ReferenceKind {
    /// Returns the kind's name, as Tyr's store and error messages write it.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Item => "item",
            Self::Container => "container",
            Self::VectorStore => "vector_store",
        }
    }
}

/// Returns the stored objects that a request names, without duplicates.
///
/// # Errors
/// The request names more than `REFERENCES_MAX` objects, or an id cannot be read.
pub(super) fn find(body: RawJson<'_>) -> Result<Vec<Reference>, RequestBodyError> {
    let mut found = Vec::new();
    search(body, false, 0, &mut found)?;
    distinct(found)
}

/// Removes duplicates.
///
/// # Errors
/// More than [`REFERENCES_MAX`] are left.
fn distinct(mut all: Vec<Reference>) -> Result<Vec<Reference>, RequestBodyError> {
    all.sort_unstable();
    all.dedup();
    if all.len() > REFERENCES_MAX {
        return Err(RequestBodyError::Unsupported {
            field: "input",
            why: "a request can name at most 10,000 stored items, containers and vector stores",
        });
    }
    Ok(all)
}

/// Collects the ids of provider-stored objects in a JSON object. A duplicate field is read both times,
/// because providers differ in which of the two they use.
fn search(
    object: RawJson<'_>,
    is_item: bool,
    depth: usize,
    found: &mut Vec<Reference>,
) -> Result<(), RequestBodyError> {
    let depth = fields::deeper(depth)?;
    for (name, value) in object.fields() {
        if found.len() > 2 * REFERENCES_MAX {
            *found = distinct(std::mem::take(found))?;
        }
        match &*fields::text(name)? {
            list @ ("input" | "items" | "tools") => {
                for entry in value.items() {
                    search(entry, list != "tools", depth, found)?;
                }
            }
            "environment" | "thread" => search(value, false, depth, found)?,
            "id" if is_item && !has_own_content(object)? => add(ReferenceKind::Item, value, found)?,
            "previous_message_id" => add(ReferenceKind::Item, value, found)?,
            "container" | "container_id" => {
                add(ReferenceKind::Container, value, found)?;
                for (name, id) in value.fields() {
                    if fields::text(name)? == "id" {
                        add(ReferenceKind::Container, id, found)?;
                    }
                }
            }
            "vector_store_ids" => {
                for id in value.items().take(REFERENCES_MAX + 1) {
                    add(ReferenceKind::VectorStore, id, found)?;
                }
            }
            _ => {}
        }
    }
    Ok(())
}

/// Returns false for an input item whose content the provider loads from its store: an `item_reference`,
/// which may lack its `type`, or reasoning without its text.
fn has_own_content(item: RawJson<'_>) -> Result<bool, RequestBodyError> {
    let (mut is_reasoning, mut is_other, mut has_content) = (false, false, false);
    for (name, value) in item.fields() {
        let is_text = value.get().starts_with('"');
        match &*fields::text(name)? {
            "type" if is_text => match &*fields::text(value)? {
                "item_reference" => return Ok(false),
                "reasoning" => is_reasoning = true,
                _ => is_other = true,
            },
            "content" | "encrypted_content" => {
                has_content |= is_text && value.get() != r#""""# || value.items().next().is_some();
            }
            _ => {}
        }
    }
    Ok(has_content || is_other && !is_reasoning)
}

fn add(
    kind: ReferenceKind,
    id: RawJson<'_>,
    found: &mut Vec<Reference>,
) -> Result<(), RequestBodyError> {
    if id.get().starts_with('"') {
        let id = super::stored::cut(&fields::text(id)?).into();
        found.push(Reference { kind, id });
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_ids_that_the_provider_looks_up_are_found() {
        let many = Vec::from_iter((0..=REFERENCES_MAX).map(|n| format!(r#"{{"id":"{n}"}}"#)));
        for (body, expected) in [
            (
                r#"{"input":[{"type":"item_reference","id":"a"},{"id":"b"},{"id":"a"},
                    {"type":"reasoning","id":"c","summary":[],"encrypted_content":null}]}"#,
                Some("item a, item b, item c"),
            ),
            (
                r#"{"input":[{"type":"reasoning","id":"a","encrypted_content":"x"},
                    {"role":"assistant","id":"b","content":"x"},{"type":"function_call","id":"c"}]}"#,
                Some(""),
            ),
            (
                r#"{"input":[{"type":"message","t\u0079pe":"item_reference","\u0069d":"a","id":"b"}]}"#,
                Some("item a, item b"),
            ),
            (
                r#"{"tools":[{"container":"a"},{"environment":{"container_id":"b"}},
                    {"container":{"type":"auto"}},{"vector_store_ids":["c"]}],
                    "input":[{"type":"code_interpreter_call","id":"x","container_id":"d"}]}"#,
                Some("container a, container b, container d, vector_store c"),
            ),
            (
                r#"{"container":{"id":"a"},"thread":{"previous_message_id":"b"}}"#,
                Some("item b, container a"),
            ),
            (
                r#"{"metadata":{"container":"a"},"tools":[{"parameters":{"container":"b"}}]}"#,
                Some(""),
            ),
            (r#"{"container":"a\ud800"}"#, None),
            (&format!(r#"{{"input":[{}]}}"#, many.join(",")), None),
        ] {
            let found = find(crate::json_index::unindexed(body.as_bytes())).ok();
            let name = |it: &Reference| format!("{} {}", it.kind.as_str(), it.id);
            let found = found.map(|all| Vec::from_iter(all.iter().map(name)).join(", "));
            assert_eq!(found.as_deref(), expected, "{body:.99}");
        }
    }
}
