//! What a request needs of its limits before it runs, and what it has used
//! afterwards.

use crate::money::{NanoUsd, Tokens};
use crate::price::PerMillion;
use crate::scope::Unit;
use crate::token_count::{CountedTokens, Quota, TokenCount};

/// What a request will use, as far as known before it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// 1, or 0 for the cost of something that another request has started. Limits of
    /// requests and of requests in flight do not apply to it.
    pub requests: u64,
    /// It belongs to a request that is in flight already, so that limits of requests in flight do
    /// not apply to it.
    pub is_part: bool,
    /// Likely tokens without cache reads: prompt and predicted answer.
    pub tokens: CountedTokens,
    /// The tokens of the prompt that are expected to be read from the provider's cache.
    pub cached: Tokens,
    /// What a token costs less if it is read from the cache.
    pub cache_saving: PerMillion,
    /// Likely cost without cache reads.
    pub cost: NanoUsd,
    /// The worst case on eventual limits. It is `strict_tokens`, except that a request without an
    /// output bound is assumed to write a long response, and not the longest that its model can.
    pub worst_tokens: CountedTokens,
    /// The cost of that worst case.
    pub worst_cost: NanoUsd,
    /// The output tokens of that worst case, all choices.
    pub worst_output: u64,
    /// The most tokens it can use: prompt and largest answer, all choices.
    pub strict_tokens: CountedTokens,
    /// The most it can cost.
    pub strict_cost: NanoUsd,
    /// The prompt's part of `strict_tokens`.
    pub prompt_tokens: Tokens,
    /// The prompt's part of `strict_cost`, rounded up.
    pub prompt_cost: NanoUsd,
    /// Price of an answer token.
    pub output_price: PerMillion,
    /// Number of answers requested at once (`n`), at least 1. Each may reach
    /// `max_tokens`.
    pub choices: u64,
    /// The formula by which its provider counts it.
    pub quota: Quota,
}

/// What a request used in the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActualUsage {
    /// 1, or 0 for a request that does not count.
    pub requests: u64,
    /// Tokens as limits count them.
    pub tokens: CountedTokens,
    /// Its cost.
    pub cost: NanoUsd,
}

impl Default for Demand {
    fn default() -> Self {
        Self {
            requests: 1,
            is_part: false,
            tokens: CountedTokens::ZERO,
            cached: Tokens::ZERO,
            cache_saving: PerMillion(0),
            cost: NanoUsd::ZERO,
            worst_tokens: CountedTokens::ZERO,
            worst_cost: NanoUsd::ZERO,
            worst_output: 0,
            strict_tokens: CountedTokens::ZERO,
            strict_cost: NanoUsd::ZERO,
            prompt_tokens: Tokens::ZERO,
            prompt_cost: NanoUsd::ZERO,
            output_price: PerMillion(0),
            choices: 1,
            quota: Quota::default(),
        }
    }
}

impl Demand {
    /// Adds something else that the request may cause, to its worst cases.
    pub fn add_worst_case(&mut self, other: &Self) {
        self.worst_tokens = self.worst_tokens.saturating_add(other.worst_tokens);
        self.worst_cost = self.worst_cost.saturating_add(other.worst_cost);
        self.strict_tokens = self.strict_tokens.saturating_add(other.strict_tokens);
        self.strict_cost = self.strict_cost.saturating_add(other.strict_cost);
    }

    /// The maximum of both, field by field.
    pub(crate) fn largest(&self, other: &Self) -> Self {
        Self {
            requests: self.requests.max(other.requests),
            is_part: self.is_part && other.is_part,
            tokens: self.tokens.with(other.tokens, u64::max),
            // A fallback is rarely used, so nothing is known of its cache.
            cached: self.cached,
            cache_saving: self.cache_saving,
            cost: self.cost.max(other.cost),
            worst_tokens: self.worst_tokens.with(other.worst_tokens, u64::max),
            worst_cost: self.worst_cost.max(other.worst_cost),
            worst_output: self.worst_output.max(other.worst_output),
            strict_tokens: self.strict_tokens.with(other.strict_tokens, u64::max),
            strict_cost: self.strict_cost.max(other.strict_cost),
            prompt_tokens: self.prompt_tokens.max(other.prompt_tokens),
            prompt_cost: self.prompt_cost.max(other.prompt_cost),
            output_price: PerMillion(self.output_price.0.max(other.output_price.0)),
            choices: self.choices.max(other.choices),
            // Only the limits of one choice count by its formula.
            quota: self.quota,
        }
    }

    /// The largest `max_tokens` with which the request needs at most `amount` of a limit; `None` if
    /// no value makes it fit.
    pub(crate) fn answer_within(&self, unit: Unit, count: TokenCount, amount: u64) -> Option<u64> {
        match unit {
            Unit::Tokens => self.answer_within_tokens(count, amount),
            Unit::Usd => self.answer_within_cost(amount),
            Unit::Requests | Unit::Concurrent => None,
        }
    }

    /// The largest `max_tokens` with which the request stays within `tokens`;
    /// `None` when the prompt alone is too large.
    fn answer_within_tokens(&self, count: TokenCount, tokens: u64) -> Option<u64> {
        let left = self
            .quota
            .output_within(count, self.prompt_tokens.0, tokens)?;
        Some(left / self.choices.max(1)).filter(|answer| *answer > 0)
    }

    /// The largest `max_tokens` with which the request costs at most `cost`
    /// nano-dollars; `None` when the prompt alone costs more.
    pub(crate) fn answer_within_cost(&self, cost: u64) -> Option<u64> {
        let left = cost.checked_sub(self.prompt_cost.0)?;
        let each = u128::from(self.output_price.0) * u128::from(self.choices.max(1));
        let answer = (u128::from(left) * 1_000_000).checked_div(each)?;
        Some(u64::try_from(answer).unwrap_or(u64::MAX)).filter(|answer| *answer > 0)
    }
}
