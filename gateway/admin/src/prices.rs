//! `GET /api/catalogue`.

use axum::Json;
use axum::extract::State;
use schemars::JsonSchema;
use serde::Serialize;

use crate::AdminContext;

/// The maximum number of models in `unpriced` and `delisted`.
const NAMED_MAX: usize = 100;

/// The state of the price list.
#[derive(Debug, Serialize, JsonSchema)]
#[schemars(rename = "CatalogueShown")]
pub(crate) struct PriceListResponse {
    /// The file or URL of the price list, without credentials and query; null if no `catalogue` is
    /// configured.
    source: Option<String>,
    /// Seconds between two fetches.
    every_seconds: Option<u64>,
    /// The revision of the configuration in use; it grows when a price changes.
    revision: u64,
    /// Models in the list that have a price; 0 if there is no list yet.
    models: usize,
    /// When a node last confirmed that the list matches its source.
    fetched_at: Option<String>,
    /// When this node last tried to fetch the list.
    tried_at: Option<String>,
    /// Why the last fetch failed; null if it succeeded.
    error: Option<String>,
    /// Configured models that are not served because their price is unknown, as
    /// `provider/model`; the first hundred.
    unpriced: Vec<String>,
    /// Models that the list has dropped, which are served at their last known price; the first hundred.
    delisted: Vec<String>,
    /// The total number of delisted models.
    delisted_count: usize,
}

pub(crate) async fn show(State(shared): State<AdminContext>) -> Json<PriceListResponse> {
    let live = shared.state.live.load();
    let state = shared.state.prices.state();
    let source = live.pricing.source.as_deref();
    Json(PriceListResponse {
        source: source.map(ToString::to_string),
        every_seconds: source.map(|source| source.every.as_secs()),
        revision: live.policy.revision(),
        models: state.models,
        fetched_at: state.fetched_at.map(policy::Timestamp::to_rfc3339),
        tried_at: state.tried_at.map(policy::Timestamp::to_rfc3339),
        error: state.error,
        unpriced: live.unpriced().take(NAMED_MAX).collect(),
        delisted: live
            .pricing
            .delisted
            .iter()
            .take(NAMED_MAX)
            .cloned()
            .collect(),
        delisted_count: live.pricing.delisted.len(),
    })
}
