//! `catalogue`: the price list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{AddressText, DurationText};

/// A price list for models with `price: catalogue`, used instead of the
/// built-in one.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceCatalogue {
    /// URL or file path of the list, in the format of LiteLLM's
    /// `model_prices_and_context_window.json`.
    pub source: AddressText,
    /// How often the list is fetched. In a cluster, one node fetches it for all.
    #[serde(default = "a_day")]
    pub every: DurationText,
    /// If true, the URL may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
}

fn a_day() -> DurationText {
    DurationText::parse("24h").expect("`24h` is a duration")
}
