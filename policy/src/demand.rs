//! What a request needs of its limits before it runs, and what it has used
//! afterwards.

use crate::money::{NanoUsd, Tokens};
use crate::price::PerMillion;
use crate::scope::Unit;
use crate::token_count::{CountedTokens, Quota, TokenCount};

/// What a request will use, as far as known before it is sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Demand {
    /// The number of requests: 1, or 0 for the cost of work that another request started. With 0, limits of
    /// requests and of requests in flight do not apply.
    pub requests: u64,
    /// True if this is part of a request that is already in flight, so `concurrent` limits do not count it
    /// again.
    pub is_part: bool,
    /// The likely tokens of the prompt and the predicted response, assuming no cache reads.
    pub tokens: CountedTokens,
    /// The tokens of the prompt that are expected to be read from the provider's cache.
    pub cached: Tokens,
    /// The price of an input token minus the price of a cache read.
    pub cache_saving: PerMillion,
    /// The beginning of the prompt that the provider is known to have cached.
    pub known_prefix: KnownPrefix,
    /// The likely cost, assuming no cache reads.
    pub cost: NanoUsd,
    /// The most tokens that eventual limits expect the request to use. It equals `strict_tokens`, except that
    /// a request without `max_tokens` is assumed to get a long response instead of the model's maximum.
    pub worst_tokens: CountedTokens,
    /// The cost of `worst_tokens`.
    pub worst_cost: NanoUsd,
    /// The output tokens in `worst_tokens`, summed over all `choices`.
    pub worst_output: u64,
    /// Set if the request's `max_tokens` is so large that a limit may lower it.
    pub ceiling: Option<Ceiling>,
    /// The most tokens that the request can use: the prompt and the longest output of all `choices`.
    pub strict_tokens: CountedTokens,
    /// The most that the request can cost.
    pub strict_cost: NanoUsd,
    /// The prompt's part of `strict_tokens`.
    pub prompt_tokens: Tokens,
    /// The prompt's part of `strict_cost`, rounded up.
    pub prompt_cost: NanoUsd,
    /// The price of output tokens.
    pub output_price: PerMillion,
    /// The number of completions requested at once (`n`), at least 1. Each may reach `max_tokens`.
    pub choices: u64,
    /// The formula by which the provider deducts the request from its token quota.
    pub quota: Quota,
}

/// The beginning of a prompt that an earlier response has reported as cached.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct KnownPrefix {
    pub tokens: Tokens,
    /// How much lower the worst-case cost is if these tokens are read from the cache.
    pub saving: NanoUsd,
}

/// The range within which a limit may lower a request's output. All amounts are summed over its `choices`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ceiling {
    /// The fewest output tokens that the request gets.
    pub least_output: u64,
    /// The cost of `least_output`.
    pub least_cost: NanoUsd,
    /// The output's part of `Demand::worst_cost`.
    pub output_cost: NanoUsd,
}

/// What a request used in the end.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ActualUsage {
    /// The number of requests to charge: 1, or 0 if the request does not count.
    pub requests: u64,
    /// Tokens as limits count them.
    pub tokens: CountedTokens,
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
            known_prefix: KnownPrefix::default(),
            cost: NanoUsd::ZERO,
            worst_tokens: CountedTokens::ZERO,
            worst_cost: NanoUsd::ZERO,
            worst_output: 0,
            ceiling: None,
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
    /// Adds the worst cases of `other`, which is further work that the request may cause.
    pub fn add_worst_case(&mut self, other: &Self) {
        self.worst_tokens = self.worst_tokens.saturating_add(other.worst_tokens);
        self.worst_cost = self.worst_cost.saturating_add(other.worst_cost);
        self.strict_tokens = self.strict_tokens.saturating_add(other.strict_tokens);
        self.strict_cost = self.strict_cost.saturating_add(other.strict_cost);
    }

    /// Returns the maximum of two demands, field by field.
    pub(crate) fn largest(&self, other: &Self) -> Self {
        Self {
            requests: self.requests.max(other.requests),
            is_part: self.is_part && other.is_part,
            tokens: self.tokens.with(other.tokens, u64::max),
            // Keep the first model's cache estimate: a fallback is rarely used, so nothing is known of its
            // cache.
            cached: self.cached,
            cache_saving: self.cache_saving,
            known_prefix: self.known_prefix,
            cost: self.cost.max(other.cost),
            worst_tokens: self.worst_tokens.with(other.worst_tokens, u64::max),
            worst_cost: self.worst_cost.max(other.worst_cost),
            worst_output: self.worst_output.max(other.worst_output),
            ceiling: self.common_ceiling(other),
            strict_tokens: self.strict_tokens.with(other.strict_tokens, u64::max),
            strict_cost: self.strict_cost.max(other.strict_cost),
            prompt_tokens: self.prompt_tokens.max(other.prompt_tokens),
            prompt_cost: self.prompt_cost.max(other.prompt_cost),
            output_price: PerMillion(self.output_price.0.max(other.output_price.0)),
            choices: self.choices.max(other.choices),
            // Keep the first model's quota formula. Only limits that are specific to a model or provider use
            // it, and they are checked with that model's own demand.
            quota: self.quota,
        }
    }

    /// Returns the range within which the output may be lowered to `least_output` tokens.
    #[must_use]
    pub fn ceiling_above(&self, least_output: u64) -> Ceiling {
        let cost = |tokens: u64| {
            let cost = (u128::from(tokens) * u128::from(self.output_price.0)).div_ceil(1_000_000);
            NanoUsd(u64::try_from(cost).unwrap_or(u64::MAX))
        };
        let least_output = least_output.min(self.worst_output);
        Ceiling {
            least_output,
            least_cost: cost(least_output),
            output_cost: cost(self.worst_output),
        }
    }

    /// Returns the ceiling of the larger of two demands. However far a limit lowers it, the reservation
    /// still covers the prompt and the least output of both.
    fn common_ceiling(&self, other: &Self) -> Option<Ceiling> {
        self.ceiling.or(other.ceiling)?;
        let [own, others] = [self, other].map(|demand| {
            let fixed = || demand.ceiling_above(demand.worst_output);
            demand.ceiling.unwrap_or_else(fixed)
        });
        let own_prompt = self.worst_cost.0.saturating_sub(own.output_cost.0);
        let other_prompt = other.worst_cost.0.saturating_sub(others.output_cost.0);
        let worst = self.worst_cost.max(other.worst_cost);
        Some(Ceiling {
            least_output: own.least_output.max(others.least_output),
            least_cost: own.least_cost.max(others.least_cost),
            output_cost: NanoUsd(worst.0 - own_prompt.max(other_prompt)),
        })
    }

    /// The largest `max_tokens` with which the request needs at most `amount` of a limit; `None` if
    /// no value makes it fit.
    pub(crate) fn max_tokens_within(
        &self,
        unit: Unit,
        count: TokenCount,
        amount: u64,
    ) -> Option<u64> {
        match unit {
            Unit::Tokens => self.max_tokens_within_tokens(count, amount),
            Unit::Usd => self.max_tokens_within_cost(amount),
            Unit::Requests | Unit::Concurrent => None,
        }
    }

    /// The largest `max_tokens` with which the request stays within `tokens`;
    /// `None` when the prompt alone is too large.
    fn max_tokens_within_tokens(&self, count: TokenCount, tokens: u64) -> Option<u64> {
        let left = self
            .quota
            .output_within(count, self.prompt_tokens.0, tokens)?;
        Some(left / self.choices.max(1)).filter(|answer| *answer > 0)
    }

    /// The largest `max_tokens` with which the request costs at most `cost`
    /// nano-dollars; `None` when the prompt alone costs more.
    pub(crate) fn max_tokens_within_cost(&self, cost: u64) -> Option<u64> {
        self.output_for(cost.checked_sub(self.prompt_cost.0)?)
    }

    /// The tokens of each response that `cost` nano-dollars pay for; `None` if the output is free, or if that
    /// is less than one token.
    pub(crate) fn output_for(&self, cost: u64) -> Option<u64> {
        let each = u128::from(self.output_price.0) * u128::from(self.choices.max(1));
        let answer = (u128::from(cost) * 1_000_000).checked_div(each)?;
        Some(u64::try_from(answer).unwrap_or(u64::MAX)).filter(|answer| *answer > 0)
    }
}
