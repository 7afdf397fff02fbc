//! The state of a limit, as all responses show it.

use std::borrow::Cow;
use std::fmt;

use policy::{Enforcement, LimitMode, NanoUsd, Standing, Timestamp, Unit};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A string from a fixed set. It is owned only after deserialization.
type Word = Cow<'static, str>;

/// The state of a limit. Money is exact in both forms: dollars as a decimal text,
/// and nano-dollars as an integer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct LimitStanding {
    /// The limit's id in resets and overrides.
    pub id: String,
    /// The kind of entity that has the limit.
    pub scope: Word,
    /// The name of the entity that has the limit.
    pub name: String,
    /// What the limit counts: `requests`, `tokens`, `concurrent` or `usd`.
    pub unit: Word,
    /// The length of the window; null for requests in flight.
    pub every: Option<String>,
    /// The window's type: `sliding`, `smooth`, `fixed` or `calendar`.
    window: Word,
    /// The limit's own name.
    pub limit_name: Option<String>,
    /// The models that the limit covers; absent if it covers all.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub models: Vec<String>,
    /// The amount that may be used.
    limit: Amount,
    /// Recorded usage.
    used: Amount,
    /// Reservations of requests in flight.
    reserved: Amount,
    /// The amount left.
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
    /// What this node may use. `single`: all, without a cluster; `live`: what all nodes have left;
    /// `share`: its quota while nodes are unreachable; `divided`: its part of the limit.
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
    /// The amount of a strict limit that failed nodes had leased. It counts as used, but is not in `used`.
    /// Admin API only.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stranded: Option<Amount>,
    /// True if the limit counts but refuses nothing.
    shadow: bool,
    /// True if the limit has fair shares; see `GET /api/limits/shares`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fair: bool,
    /// Edge sites' leases of a strict budget. Only in `GET /api/limits` and single entities.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub held_by_sites: Option<HeldBySites>,
}

/// What edge sites have leased of a budget's present period. The fields are null while the store is
/// unavailable.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct HeldBySites {
    /// The leased amount that is not in `used`.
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

    /// Returns true if the limit counts usage without refusing requests.
    pub fn is_shadow(&self) -> bool {
        self.shadow
    }
}

/// Converts a raw amount for display: nano-dollars to a decimal text, and other units to a count.
pub fn amount(unit: Unit, amount: u64) -> Amount {
    match unit {
        Unit::Usd => Amount::Usd(dollars(NanoUsd(amount))),
        _ => Amount::Count(amount),
    }
}

/// Formats an amount as `$0.05` or `12`.
impl fmt::Display for Amount {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Amount::Count(count) => write!(f, "{count}"),
            Amount::Usd(dollars) => write!(f, "${dollars}"),
        }
    }
}

/// Formats a limit as `team/search/tokens/1m/sliding: 40 of 5000 left until 2026-…`.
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
                // Without a cluster, only reservations below the worst case can cause an overshoot, so the
                // bound is always known.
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

/// Formats dollars exactly and without trailing zeros, such as "10", "0.15" or "0.000000001".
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
