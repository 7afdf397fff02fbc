//! `catalogue`: the price list.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::text::{AddressText, DurationText};

/// A price list that replaces the built-in one for models with `price: catalogue`. If a fetch fails,
/// Tyr keeps the last good list, which it saves in `server.data_dir`. In a cluster, adding or removing
/// this section needs a restart.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PriceCatalogue {
    /// URL or file path of the list, in the format of LiteLLM's
    /// `model_prices_and_context_window.json`. At most 16 MiB; redirects are not followed. In a
    /// cluster, a change takes effect with the next fetch, and a path is read on the node that
    /// fetches.
    pub source: AddressText,
    /// How often the list is fetched. In a cluster, one node fetches it for all, and a change needs
    /// a restart.
    #[serde(default = "a_day")]
    pub every: DurationText,
    /// If true, the URL may have a loopback or private address.
    #[serde(default)]
    pub allow_private_addresses: bool,
}

fn a_day() -> DurationText {
    DurationText::parse("24h").expect("`24h` is a duration")
}
