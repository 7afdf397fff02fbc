//! Prices of models from a price list.
//!
//! Prices are parsed exactly, without floats. A model without a known price is not
//! served; it is never free. If a list cannot be fetched or parsed, the last good one
//! stays in use, also after a restart. A model that the list drops keeps its last known price.
//!
//! The list in use is part of the running configuration, which is resolved again when a
//! price changes. `PriceSync` of `gateway-entities` fetches new lists and installs them. Each
//! [`FetchError`] is logged, counted and published by [`PriceStatusPublisher`].
//!
//! Read in this order: `litellm` (the published format), `facts` (what a list says besides
//! prices), `list` (the stored list), `source` (file or URL), `cache` (the last good list on
//! disk).

mod amount;
mod builtin;
pub mod cache;
mod facts;
mod gaps;
mod list;
mod litellm;
mod names;
pub mod source;
mod status;
mod stored_price;
#[cfg(test)]
mod tests;

use std::sync::Arc;

pub use builtin::{builtin, sample_model};
pub use facts::{ModelFacts, ModelMode};
pub use gaps::{with_cache_discount, with_tool_fees};
pub use list::{ListError, ListedModel, PriceList, PriceQuery};
pub use litellm::REGIONAL_ENDPOINT;
pub use names::{is_same_model, undated};
use policy::Timestamp;
pub use source::{FetchError, Fetched, PriceSource};
pub use status::{PriceStatus, PriceStatusPublisher};

/// The source of prices and the current list. The models of the running configuration
/// are priced by this list.
#[derive(Clone, Debug, Default)]
pub struct Pricing {
    /// The `catalogue` section of the configuration.
    pub source: Option<Arc<PriceSource>>,
    /// The price list in use, which is empty until a list has been loaded.
    pub list: Arc<PriceList>,
    /// When the list was applied. Its scheduled prices are in effect up to this time.
    pub applied_at: Timestamp,
    /// The vendor behind each provider in the list, by `ProviderId`, where it is known.
    pub vendors: Arc<[Option<&'static str>]>,
    /// The `price_multiplier` of each provider, by `ProviderId`.
    pub multipliers: Arc<[Option<policy::PriceMultiplier>]>,
    /// The models that are served at their last known price, as `provider/model`.
    pub delisted: Arc<[String]>,
}
