//! Reads the output bound of a request (`max_tokens` and the like).

use super::{KnownFields, RequestBodyError, RequestFacts, fields};
use crate::ApiOperation;
use crate::json_index::RawJson;

/// The smallest `max_output_tokens` that OpenAI's Responses API accepts.
pub const RESPONSES_LEAST: u64 = 16;

/// Returns the largest bound stated.
pub(super) fn read(
    endpoint: ApiOperation,
    known: &KnownFields<'_>,
) -> Result<Option<u64>, RequestBodyError> {
    let named: &[(&'static str, Option<RawJson<'_>>)] = match endpoint {
        ApiOperation::ChatCompletions => &[
            ("max_completion_tokens", known.max_completion_tokens),
            ("max_tokens", known.max_tokens),
        ],
        ApiOperation::Completions | ApiOperation::Messages => &[("max_tokens", known.max_tokens)],
        ApiOperation::Responses => &[("max_output_tokens", known.max_output_tokens)],
        _ => &[],
    };
    let mut largest = None;
    for (field, raw) in named {
        // If there are two bounds, servers differ in which one they use.
        largest = largest.max(fields::count(field, *raw)?);
    }
    Ok(largest)
}

/// The smallest bound with which a provider accepts the request. `budget` is its budget for reasoning, and
/// `bound` the bound that it states.
pub fn min_output_tokens(endpoint: ApiOperation, budget: u64, bound: Option<u64>) -> u64 {
    let budget = match endpoint {
        ApiOperation::Responses => return RESPONSES_LEAST,
        ApiOperation::Messages | ApiOperation::ChatCompletions => budget,
        _ => 0,
    };
    // Interleaved thinking may have a budget above the bound; then the two do not depend on each other.
    let binds = bound.is_none_or(|bound| bound > budget);
    if binds { budget.saturating_add(1) } else { 1 }
}

impl RequestFacts {
    /// The stated bound, but at least 1: some servers take 0 for no bound, so they get 1.
    pub fn reserved_bound(&self) -> Option<u64> {
        self.max_output_tokens.map(|stated| stated.max(1))
    }
}

#[cfg(test)]
mod tests;
