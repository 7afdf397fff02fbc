//! The values that one guardrail has masked in one request.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::fmt;
use std::hash::BuildHasher;
use std::ops::Range;

use super::placeholder;
use super::value::MaskedValue;

/// Text such as `EMAIL_5f0c21aa90b7d3e4` counts as a placeholder even without brackets if its tag (the
/// underscore and the hexadecimal digits) is longer than this.
const LONG_TAG: usize = 12;

#[derive(Default)]
pub struct ValueTable {
    /// The masked values, keyed by placeholder.
    values: HashMap<String, MaskedValue>,
    tags: HashSet<String>,
    kinds: BTreeSet<String>,
    /// Hashes of the strings in the original request that only look like a placeholder's hexadecimal tag.
    client_tags: HashSet<u64>,
    /// A hash of the tool name and the placeholder, for each masked value in an earlier tool call.
    earlier_calls: HashSet<u64>,
    /// The placeholders of a guardrail without `restore`, whose values are not kept.
    irreversible: HashSet<String>,
}

impl ValueTable {
    /// Returns the approximate memory that the table uses.
    pub fn bytes(&self) -> usize {
        let entry = size_of::<MaskedValue>() + 2 * placeholder::LENGTH_MAX;
        let values = self
            .values
            .values()
            .map(|value| entry + value.plain.len() + value.quoted.len());
        values.sum::<usize>()
            + self.irreversible.len() * 2 * placeholder::LENGTH_MAX
            + (self.client_tags.len() + self.earlier_calls.len()) * size_of::<u64>()
    }

    /// Notes the placeholders that a guardrail without `restore` has written in place of `original`.
    pub fn note_irreversible(&mut self, original: &str, masked: &str) {
        let had = HashSet::<&str>::from_iter(placeholder::of_any_form(original));
        let written = placeholder::of_any_form(masked).filter(|it| !had.contains(it));
        self.irreversible.extend(written.map(str::to_owned));
    }

    pub fn has_irreversible(&self) -> bool {
        !self.irreversible.is_empty()
    }

    /// Returns true if a text has a placeholder whose value was not kept.
    pub fn finds_irreversible(&self, text: &str) -> bool {
        self.has_irreversible()
            && placeholder::of_any_form(text).any(|it| self.irreversible.contains(it))
    }

    pub(super) fn insert(&mut self, placeholder: &str, value: MaskedValue, tool: Option<&str>) {
        let call = tool.map(|tool| self.tags.hasher().hash_one((tool, placeholder)));
        self.earlier_calls.extend(call);
        let name = placeholder.trim_matches(['[', ']']);
        if let Some(underscore) = name.rfind('_')
            && !self.values.contains_key(placeholder)
        {
            self.kinds.insert(name[..underscore].to_owned());
            self.tags.insert(name[underscore..].to_owned());
            self.values.insert(placeholder.to_owned(), value);
        }
    }

    pub(super) fn note_client_tags(&mut self, text: &str) {
        for tag in placeholder::tags(text, 0..text.len()) {
            self.client_tags
                .insert(self.tags.hasher().hash_one(&text[tag]));
        }
    }

    pub(super) fn value(&self, placeholder: &str) -> Option<&MaskedValue> {
        self.values.get(placeholder)
    }

    /// Returns true if an earlier call of this tool had the value. Restoring it then reveals nothing new
    /// to the tool.
    pub(super) fn is_known_to(&self, tool: &str, placeholder: &str) -> bool {
        self.earlier_calls
            .contains(&self.tags.hasher().hash_one((tool, placeholder)))
    }

    pub(super) fn has_numbers(&self) -> bool {
        self.values.values().any(|value| value.is_number)
    }

    fn is_client_tag(&self, tag: &str) -> bool {
        self.client_tags.contains(&self.tags.hasher().hash_one(tag))
    }

    /// Returns true if `tag` seems to come from a placeholder of this table that the model has altered.
    pub(super) fn is_altered(&self, text: &str, tag: Range<usize>) -> bool {
        let before = text[..tag.start].trim_end_matches('\\').as_bytes();
        let follows = |kind: &String| {
            let (rest, name) = before.split_at(before.len().saturating_sub(kind.len()));
            name.eq_ignore_ascii_case(kind.as_bytes())
                && name.iter().any(u8::is_ascii_uppercase)
                && (rest.ends_with(b"[") || tag.len() > LONG_TAG)
        };
        self.tags.contains(&text[tag.clone()].to_ascii_lowercase())
            || self.kinds.iter().any(follows) && !self.is_client_tag(&text[tag])
    }
}

/// Omits the masked values, so that they cannot reach a log.
impl fmt::Debug for ValueTable {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter
            .debug_struct("ValueTable")
            .field("kinds", &self.kinds)
            .finish_non_exhaustive()
    }
}
