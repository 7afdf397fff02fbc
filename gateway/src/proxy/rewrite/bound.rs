//! Reads and lowers the output bound of a request (`max_tokens` and the like).
//!
//! A lowered bound is written to the field that the endpoint reads, and no
//! field states a larger one. Nothing else in the body changes.

use std::borrow::Cow;
use std::ops::Range;

use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Edit, KnownFields, RequestBodyError, fields};
use crate::protocol::{Endpoint, json_view};

/// The smallest `max_output_tokens` that OpenAI's Responses API accepts.
const RESPONSES_LEAST: u64 = 16;

/// Where a body states bounds, and where it could.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct OutputLimits {
    /// The value of each field that is present; `None` = no bound (`null`, -1).
    stated: Vec<(Range<usize>, Option<u64>)>,
    /// The field to add to a body without any, and the offset of the brace
    /// before which it goes.
    missing: Option<(&'static str, usize)>,
}

/// Returns the largest bound stated, and the places of all bounds.
pub(super) fn read(
    body: &[u8],
    endpoint: Endpoint,
    known: &KnownFields<'_>,
) -> Result<(Option<u64>, OutputLimits), RequestBodyError> {
    // The first field is the one that is added if there is none.
    let named: &[(&'static str, Option<&RawValue>)] = match endpoint {
        Endpoint::ChatCompletions => &[
            ("max_completion_tokens", known.max_completion_tokens),
            ("max_tokens", known.max_tokens),
        ],
        Endpoint::Completions | Endpoint::Messages => &[("max_tokens", known.max_tokens)],
        Endpoint::Responses => &[("max_output_tokens", known.max_output_tokens)],
        Endpoint::Embeddings
        | Endpoint::CountTokens
        | Endpoint::InputTokens
        | Endpoint::Compact
        | Endpoint::GenerateContent
        | Endpoint::Converse => &[],
        _ => &[],
    };
    let mut largest = None;
    let mut bounds = OutputLimits::default();
    for (field, raw) in named {
        let count = fields::count(field, *raw)?;
        // If there are two bounds, servers differ in which one they use.
        largest = largest.max(count);
        if let Some(raw) = raw {
            bounds.stated.push((fields::span(body, raw), count));
        }
    }
    if let (Some((field, _)), true) = (named.first(), bounds.stated.is_empty()) {
        let end = body.iter().rposition(|byte| *byte == b'}');
        bounds.missing = end.map(|end| (*field, end));
    }
    Ok((largest, bounds))
}

/// The smallest bound with which a provider accepts the request; `bound` is the
/// one that the request states. This reads the body again, so it is called only
/// before a bound is lowered.
pub(crate) fn min_output_tokens(endpoint: Endpoint, body: &[u8], bound: Option<u64>) -> u64 {
    #[derive(Deserialize)]
    struct Budgets<'a> {
        #[serde(borrow, default)]
        thinking: Option<&'a RawValue>,
        /// The form of Alibaba and others.
        #[serde(borrow, default)]
        thinking_budget: Option<&'a RawValue>,
    }
    let stated = || {
        let read: Budgets<'_> = serde_json::from_slice(body).ok()?;
        let nested = read
            .thinking
            .and_then(|it| json_view::field(it.get().as_bytes(), b"budget_tokens"));
        let flat = read.thinking_budget.map(|it| it.get().as_bytes());
        nested.into_iter().chain(flat).find_map(json_view::count)
    };
    let budget = match endpoint {
        Endpoint::Responses => return RESPONSES_LEAST,
        Endpoint::Messages | Endpoint::ChatCompletions => stated().unwrap_or(0),
        _ => 0,
    };
    // Interleaved thinking may have a budget above the bound; then the two do not depend on each other.
    let binds = bound.is_none_or(|bound| bound > budget);
    if binds { budget.saturating_add(1) } else { 1 }
}

impl OutputLimits {
    /// The edits that limit each response to `most` tokens.
    pub(super) fn lowered_to(&self, most: u64) -> impl Iterator<Item = Edit> + use<'_> {
        let unbounded = self.stated.iter().all(|(_, count)| count.is_none());
        let stated = self.stated.iter().enumerate();
        let lowered = stated
            .filter(move |(index, (_, count))| match count {
                Some(count) => *count > most,
                // `null` stays if another field states a bound.
                None => unbounded && *index == 0,
            })
            .map(move |(_, (span, _))| (span.clone(), Cow::Owned(most.to_string())));
        let added = self.missing.map(|(field, at)| {
            // An object with a model has a field before this one.
            (at..at, Cow::Owned(format!(",\"{field}\":{most}")))
        });
        lowered.chain(added)
    }
}

#[cfg(test)]
mod tests;
