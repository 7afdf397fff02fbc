//! `limit-overrides`, which only the admin API creates.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{Money, TimestampText};

/// An amount that temporarily replaces the amount of a limit.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LimitOverride {
    /// The limit's id, as listed by `GET /api/limits`, such as
    /// `virtual_key/demo/requests/1m/sliding`.
    pub limit: String,
    /// The new amount in requests or tokens. Set either this or `limit_usd`.
    #[schemars(range(min = 0, max = 1_000_000_000_000_000_u64))]
    pub amount: Option<u64>,
    /// The new amount in US dollars, for budgets. Set either this or `amount`.
    pub limit_usd: Option<Money>,
    /// When the override ends, RFC 3339; default: never.
    pub until: Option<TimestampText>,
    /// Instead of `until`: how many periods of the limit the override lasts, including the current one.
    /// Tyr converts it to `until`.
    #[schemars(range(min = 1, max = 1_000))]
    pub periods: Option<u32>,
}
