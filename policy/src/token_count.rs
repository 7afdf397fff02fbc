//! Which tokens a limit counts, and the formulas of vendors' quotas.

use std::ops::Index;

use crate::money::Tokens;
use crate::price::Usage;

/// The tokens that a limit counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum TokenCount {
    /// Input and output, without cache reads.
    #[default]
    Uncached,
    /// Input without cache reads.
    Input,
    /// Output, including reasoning.
    Output,
    /// Input and output, with cache reads.
    All,
    /// What the provider deducts from its quota.
    Provider,
}

/// How a vendor deducts a request from its token quota.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// True if cache reads count like other input.
    pub counts_cache_reads: bool,
    /// How many tokens of the quota one output token uses.
    pub output_factor: u64,
    /// How the request's `max_tokens` counts against the quota.
    pub max_tokens: MaxTokensRule,
}

/// What a quota does with the output bound of a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MaxTokensRule {
    /// Only the real output counts.
    #[default]
    Ignored,
    /// `max_tokens` and the whole prompt are deducted while the request runs.
    Reserved,
    /// `max_tokens` counts instead of the real output.
    Added,
    /// The larger of `max_tokens` and the input counts, instead of their sum.
    Larger,
}

/// The tokens of one request, by each way to count them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CountedTokens([u64; 5]);

impl Default for Quota {
    /// Counts like [`TokenCount::Uncached`].
    fn default() -> Self {
        Self {
            counts_cache_reads: false,
            output_factor: 1,
            max_tokens: MaxTokensRule::Ignored,
        }
    }
}

impl Quota {
    /// Counts a request that has ended. `max_tokens` is its output bound, or 0 if it has none.
    #[must_use]
    pub fn used(self, usage: &Usage, max_tokens: u64) -> CountedTokens {
        let (prompt, uncached, output) = (usage.prompt(), usage.written(), usage.answer());
        let all = prompt.saturating_add(output);
        let input = if self.counts_cache_reads {
            prompt
        } else {
            uncached
        };
        let provider = match self.max_tokens {
            _ if all == 0 => 0,
            MaxTokensRule::Added => input.saturating_add(max_tokens.max(output)),
            MaxTokensRule::Larger => input.max(max_tokens).max(output),
            MaxTokensRule::Ignored | MaxTokensRule::Reserved => {
                input.saturating_add(output.saturating_mul(self.output_factor))
            }
        };
        // The order must match the variants of `TokenCount`.
        CountedTokens([
            uncached.saturating_add(output),
            uncached,
            output,
            all,
            provider,
        ])
    }

    /// Counts a request that still runs, and is expected to end with `usage`.
    #[must_use]
    pub fn reserved(self, usage: &Usage, max_tokens: u64) -> CountedTokens {
        let mut counted = self.used(usage, max_tokens);
        if self.max_tokens == MaxTokensRule::Reserved {
            let provider = &mut counted.0[TokenCount::Provider as usize];
            *provider = usage.prompt().saturating_add(max_tokens).max(*provider);
        }
        counted
    }

    /// Returns true if cache reads lower what a running request counts.
    pub(crate) fn exempts_cache_reads(self, count: TokenCount) -> bool {
        match count {
            TokenCount::Uncached | TokenCount::Input => true,
            TokenCount::Output | TokenCount::All => false,
            TokenCount::Provider => {
                !self.counts_cache_reads && self.max_tokens == MaxTokensRule::Ignored
            }
        }
    }

    /// Returns true if a running request counts its `max_tokens`, however little it generates.
    pub(crate) fn counts_max_tokens(self, count: TokenCount) -> bool {
        count == TokenCount::Provider && self.max_tokens != MaxTokensRule::Ignored
    }

    /// Returns how much one output token counts on a limit with this `count`.
    pub(crate) fn output_weight(self, count: TokenCount) -> u64 {
        match (count, self.max_tokens) {
            (TokenCount::Input, _) => 0,
            (TokenCount::Provider, MaxTokensRule::Ignored | MaxTokensRule::Reserved) => {
                self.output_factor
            }
            _ => 1,
        }
    }

    /// The largest output with which a request without cache reads counts at most `amount`; `None`
    /// if no output bound makes it fit.
    pub(crate) fn output_within(self, count: TokenCount, prompt: u64, amount: u64) -> Option<u64> {
        let left = amount.checked_sub(prompt);
        match (count, self.max_tokens) {
            (TokenCount::Input, _) => None,
            (TokenCount::Output, _) => Some(amount),
            (TokenCount::Uncached | TokenCount::All, _) | (_, MaxTokensRule::Added) => left,
            (_, MaxTokensRule::Larger) => left.and(Some(amount)),
            (_, MaxTokensRule::Ignored | MaxTokensRule::Reserved) => {
                left?.checked_div(self.output_factor)
            }
        }
    }
}

impl CountedTokens {
    pub const ZERO: Self = Self([0; 5]);

    /// The sum of both, for each way to count.
    #[must_use]
    pub fn saturating_add(self, other: Self) -> Self {
        self.with(other, u64::saturating_add)
    }

    /// The difference, for each way to count.
    #[must_use]
    pub fn saturating_sub(self, other: Self) -> Self {
        self.with(other, u64::saturating_sub)
    }

    pub(crate) fn with(self, other: Self, combine: fn(u64, u64) -> u64) -> Self {
        let ([a, b, c, d, e], [v, w, x, y, z]) = (self.0, other.0);
        Self([
            combine(a, v),
            combine(b, w),
            combine(c, x),
            combine(d, y),
            combine(e, z),
        ])
    }
}

impl From<Tokens> for CountedTokens {
    /// Uses this amount for every way of counting.
    fn from(tokens: Tokens) -> Self {
        Self([tokens.0; 5])
    }
}

impl Index<TokenCount> for CountedTokens {
    type Output = u64;

    fn index(&self, count: TokenCount) -> &u64 {
        &self.0[count as usize]
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::MaxTokensRule::{Added, Ignored, Larger, Reserved};
    use super::TokenCount::{All, Input, Output, Provider, Uncached};
    use super::*;

    fn quota((counts_cache_reads, output_factor, max_tokens): (bool, u64, MaxTokensRule)) -> Quota {
        Quota {
            counts_cache_reads,
            output_factor,
            max_tokens,
        }
    }

    #[test]
    fn each_formula_counts_its_part_of_a_request() {
        let usage = Usage {
            input: 100,
            cache_write: 200,
            cache_read: 1_000,
            output: 7,
            reasoning: 3,
            ..Usage::default()
        };
        for (formula, max_tokens, reserved, used) in [
            ((false, 0, Ignored), 4_000, 300, 300),
            ((true, 0, Larger), 4_000, 4_000, 4_000),
            ((true, 0, Larger), 0, 1_300, 1_300),
            ((true, 0, Added), 4_000, 5_300, 5_300),
            ((true, 0, Added), 0, 1_310, 1_310),
            ((false, 5, Reserved), 4_000, 5_300, 350),
        ] {
            let quota = quota(formula);
            let counted = quota.used(&usage, max_tokens);
            let all = [Uncached, Input, Output, All, Provider].map(|count| counted[count]);
            assert_eq!(all, [310, 300, 10, 1_310, used], "{formula:?}");
            assert_eq!(quota.reserved(&usage, max_tokens)[Provider], reserved);
            let failed = quota.used(&Usage::default(), max_tokens);
            assert_eq!(failed, CountedTokens::ZERO);
        }
    }

    proptest! {
        #[test]
        fn the_suggested_output_bound_is_the_largest_that_fits(
            count in prop::sample::select(vec![Uncached, Output, All, Provider]),
            rule in prop::sample::select(vec![Ignored, Reserved, Added, Larger]),
            factor in 1_u64..16,
            input in 1_u64..1_000,
            amount in 0_u64..2_000,
        ) {
            let quota = quota((false, factor, rule));
            let needs = |output| {
                quota.reserved(&Usage { input, output, ..Usage::default() }, output)[count]
            };
            match quota.output_within(count, input, amount) {
                Some(output) => prop_assert!(needs(output) <= amount && needs(output + 1) > amount),
                None => prop_assert!(needs(0) > amount),
            }
        }
    }
}
