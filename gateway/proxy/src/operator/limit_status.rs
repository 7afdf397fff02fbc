//! The state of a limit, as all responses show it.

use std::borrow::Cow;
use std::fmt;

use policy::{Enforcement, LimitMode, NanoUsd, Standing, Timestamp, Unit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// One of a fixed set of words.
type Word = Cow<'static, str>;

/// The state of a limit. Money is exact in both forms: dollars as a decimal text,
/// and nano-dollars as an integer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LimitStanding {
    /// Its id in resets and overrides.
    pub id: String,
    /// The kind of entity that has the limit.
    pub scope: Word,
    /// The name of that entity.
    pub name: String,
    /// What it counts: `requests`, `tokens`, `concurrent` or `usd`.
    pub unit: Word,
    /// The length of the window; null for requests in flight.
    pub every: Option<String>,
    /// `sliding`, `smooth`, `fixed` or `calendar`.
    window: Word,
    /// The limit's own name.
    pub limit_name: Option<String>,
    /// The only models whose requests it counts; absent for all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// The amount that may be used.
    limit: Amount,
    /// Recorded usage.
    used: Amount,
    /// Reservations of requests in flight.
    reserved: Amount,
    /// What is left.
    pub remaining: Amount,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    limit_nano_usd: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    used_nano_usd: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    reserved_nano_usd: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    remaining_nano_usd: Option<u64>,
    /// When the whole limit is available again, if no more requests come. Null for a budget with
    /// `every: never`.
    resets_at: Option<String>,
    /// `eventual` or `strict`.
    pub enforcement: Word,
    /// `single` without a cluster. In a cluster, `live`: a node may use what all
    /// nodes have left; `share`: its quota
    /// while nodes are unreachable; `divided`: its part of the whole limit.
    mode: Word,
    /// The maximum overshoot: how much more than the limit all nodes together may
    /// admit. Null if it is not known yet.
    overshoot_bound: Option<Amount>,
    /// True if a response may use more than was reserved for it. Requests in
    /// flight can then exceed the limit by more than `overshoot_bound`.
    answers_may_exceed_hold: bool,
    /// True if an override replaces the limit's own amount.
    pub overridden: bool,
    /// The limit's own amount, while an override replaces it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub configured: Option<Amount>,
    /// What failed nodes have leased of a strict limit. It counts as used, but is not in `used`. Only
    /// the admin API has it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stranded: Option<Amount>,
    /// True if it counts without refusing requests.
    shadow: bool,
    /// True if it is divided into fair shares, which `GET /api/limits/shares` shows.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fair: bool,
    /// For a strict budget of a hub, in `GET /api/limits` and when one entity is read.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_by_sites: Option<HeldBySites>,
}

/// What edge sites have leased of a budget's present period. The fields are null while the store is
/// unavailable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeldBySites {
    /// The part of their leases that is not in `used`.
    pub amount: Option<Amount>,
    /// The number of installations that hold a lease.
    pub installations: Option<u64>,
}

/// An integer, or dollars as a decimal text.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum Amount {
    /// Requests or tokens.
    Count(u64),
    /// US dollars, exact.
    Usd(String),
}

impl LimitStanding {
    /// Recorded usage.
    pub fn used(&self) -> &Amount {
        &self.used
    }

    /// The amount that may be used.
    pub fn limit(&self) -> &Amount {
        &self.limit
    }

    /// When the whole limit is available again, if no more requests come.
    pub fn resets_at(&self) -> Option<&str> {
        self.resets_at.as_deref()
    }

    /// Returns true if it counts without refusing requests.
    pub fn is_shadow(&self) -> bool {
        self.shadow
    }
}

/// An amount of nano-dollars or of anything else, by `unit`.
pub fn amount(unit: Unit, amount: u64) -> Amount {
    match unit {
        Unit::Usd => Amount::Usd(dollars(NanoUsd(amount))),
        _ => Amount::Count(amount),
    }
}

/// `$0.05` or `12`.
impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Amount::Count(count) => write!(f, "{count}"),
            Amount::Usd(dollars) => write!(f, "${dollars}"),
        }
    }
}

/// `team/search/tokens/1m/sliding: 40 of 5000 left until 2026-…`.
impl fmt::Display for LimitStanding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}: {} of {} left", self.id, self.remaining, self.limit)?;
        match &self.resets_at {
            Some(until) => write!(f, " until {until}"),
            None => Ok(()),
        }
    }
}

impl From<&Standing> for LimitStanding {
    fn from(standing: &Standing) -> Self {
        let amount = |settled| amount(standing.unit, settled);
        let exact = |amount| (standing.unit == Unit::Usd).then_some(amount);
        LimitStanding {
            id: standing.id_text(),
            scope: standing.scope.as_str().into(),
            name: standing.name.as_ref().to_owned(),
            unit: standing.unit.as_str().into(),
            every: standing.period.map(|period| period.to_string()),
            window: standing.window.as_str().into(),
            limit_name: standing.limit_name.as_deref().map(str::to_owned),
            models: standing
                .models
                .as_ref()
                .map_or_else(Vec::new, |models| models.patterns().to_vec()),
            limit: amount(standing.limit),
            used: amount(standing.used),
            reserved: amount(standing.reserved),
            remaining: amount(standing.remaining),
            limit_nano_usd: exact(standing.limit),
            used_nano_usd: exact(standing.used),
            reserved_nano_usd: exact(standing.reserved),
            remaining_nano_usd: exact(standing.remaining),
            resets_at: standing.next_reset().map(Timestamp::to_rfc3339),
            enforcement: match standing.enforcement {
                Enforcement::Eventual => "eventual".into(),
                Enforcement::Strict => "strict".into(),
            },
            mode: standing.mode.as_str().into(),
            overshoot_bound: match standing.mode {
                // This node alone counts, so only discounts can exceed the limit.
                LimitMode::Single => Some(amount(standing.overshoot_bound.unwrap_or(0))),
                _ => standing.overshoot_bound.map(amount),
            },
            answers_may_exceed_hold: standing.enforcement == Enforcement::Eventual
                && matches!(standing.unit, Unit::Tokens | Unit::Usd),
            overridden: standing.overridden,
            configured: standing.overridden.then(|| amount(standing.configured)),
            stranded: None,
            shadow: standing.shadow,
            fair: standing.fair,
            held_by_sites: None,
        }
    }
}

/// "10", "0.15", "0.000000001": exact, without trailing zeros.
pub(crate) fn dollars(amount: NanoUsd) -> String {
    let text = amount.to_decimal();
    text.trim_end_matches('0').trim_end_matches('.').to_owned()
}

#[cfg(test)]
mod amounts {
    use super::*;

    #[test]
    fn dollars_are_exact_and_short() {
        let cases = [
            (0, "0"),
            (1, "0.000000001"),
            (150_000_000, "0.15"),
            (10_000_000_000, "10"),
            (u64::MAX, "18446744073.709551615"),
        ];
        for (nanos, text) in cases {
            assert_eq!(dollars(NanoUsd(nanos)), text);
        }
    }
}
