//! Treats a very large `max_tokens` as a ceiling, and not as a demand.
//!
//! Coding agents ask for the model's maximum in every turn, and use a few hundred tokens. Reserving all of it
//! would let one or two requests fill a budget. So such a request reserves an *allowance* for its output: a
//! quarter of what the limit has left. The provider gets a `max_tokens` that stays within the allowance,
//! unless the request runs alone.
//!
//! For example, a budget has $4 left, and a million output tokens cost $20. A request for 128,000 tokens
//! reserves $1 instead of $2.56, and gets 50,000. The next one reserves $0.75, and gets 37,500.

use std::sync::Arc;
use std::time::Duration;

use crate::demand::Demand;
use crate::limit::{Enforcement, Limit};
use crate::scope::Unit;
use crate::time::Timestamp;

/// The output of one request may take what a limit has left divided by this number.
pub const CEILING_PARTS: u64 = 4;

/// A token limit lowers ceilings only if its window is longer than this. A shorter one soon has room again,
/// so waiting is better than a shortened response.
const LONGEST_WAITING_WINDOW: Duration = Duration::from_secs(3_600);

/// A `max_tokens` that a limit has lowered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LoweredOutput {
    /// The most tokens of each response.
    pub tokens: u64,
    /// The limit's name in the admin API.
    pub limit: Arc<str>,
}

/// The least and the most that the output of a request may count on one limit, in the limit's unit.
#[derive(Clone, Copy)]
struct OutputRange {
    least: u64,
    most: u64,
}

impl Limit {
    /// Returns `None` if this limit reserves the whole output of `demand`.
    fn output_range(&self, demand: &Demand) -> Option<OutputRange> {
        let ceiling = demand.ceiling?;
        let is_long = || {
            let period = self.id.period;
            period.is_some_and(|period| period.longest() > LONGEST_WAITING_WINDOW)
        };
        match (self.enforcement, self.id.unit) {
            (Enforcement::Eventual, Unit::Usd) => Some(OutputRange {
                least: ceiling.least_cost.0,
                most: ceiling.output_cost.0,
            }),
            (Enforcement::Eventual, Unit::Tokens)
                if is_long() && !demand.quota.counts_max_tokens(self.count) =>
            {
                let weight = demand.quota.output_weight(self.count);
                let all = demand.worst_output.saturating_mul(weight);
                Some(OutputRange {
                    least: ceiling.least_output.saturating_mul(weight),
                    most: all.saturating_sub(self.output_of_later_windows(demand)),
                })
            }
            _ => None,
        }
    }

    /// Returns the amount that the output of `demand` may use, if that is less than it asks for.
    /// `left_by_peers` is what the claims of other nodes leave of the limit, if they have said so.
    pub(crate) fn output_allowance(
        &self,
        demand: &Demand,
        left_by_peers: impl FnOnce() -> Option<u64>,
        now: Timestamp,
    ) -> Option<u64> {
        let range = self.output_range(demand)?;
        let counter = self.seen_counter();
        let left = self.left(&counter, &counter.level(now), now);
        let left = left_by_peers().map_or(left, |by_peers| by_peers.min(left));
        let allowance = range.least.max(left / CEILING_PARTS);
        (allowance < range.most).then_some(allowance)
    }

    /// Returns the most that `demand` can use of this limit if its output stays within `allowance`.
    pub(crate) fn worst_case_within(&self, demand: &Demand, allowance: Option<u64>) -> u64 {
        let worst = self.worst_case(demand);
        let Some(allowance) = allowance else {
            return worst;
        };
        let most = self.output_range(demand).map_or(0, |range| range.most);
        let lowered = worst.saturating_sub(most.saturating_sub(allowance));
        lowered.max(self.likely(demand)).min(worst)
    }

    /// Returns the `max_tokens` that keeps the output of `demand` within `allowance`; `None` if its own does.
    pub(crate) fn lowered_output(&self, demand: &Demand, allowance: u64) -> Option<LoweredOutput> {
        let choices = demand.choices.max(1);
        let paid_for = match self.id.unit {
            Unit::Usd => demand.output_for(allowance)?,
            _ => allowance.checked_div(demand.quota.output_weight(self.count))? / choices,
        };
        let tokens = paid_for.max(demand.ceiling?.least_output / choices);
        (tokens < demand.worst_output / choices).then(|| LoweredOutput {
            tokens,
            limit: self.id.without_generation().to_string().into(),
        })
    }
}

#[cfg(test)]
mod tests;
