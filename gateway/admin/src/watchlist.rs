//! `GET /api/limits/watchlist`: the limits that are closest to refusing requests.
//!
//! Every limit with usage has a counter, so the scan goes through the counters and not through the
//! keys. It thus includes end users, and idle keys cost nothing.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use axum::extract::State;
use axum::{Extension, Json};
use gateway_config::live::LiveConfig;
use gateway_proxy::limit_status::LimitStanding;
use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use crate::input::ApiQuery;
use crate::limit_status::{StrandedAmounts, add_leases};
use crate::paging::page_size;
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, display, run_blocking};

const WATCHED_FROM_PERCENT: u64 = 50;

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct WatchlistQuery {
    limit: Option<usize>,
}

/// The limits that are half used, and the budgets that run out before their reset.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub(crate) struct Watchlist {
    /// The limits, the fullest first.
    pub(crate) data: Vec<LimitStanding>,
    /// The number of matching limits, including those beyond `limit`.
    pub(crate) total: usize,
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    ApiQuery(query): ApiQuery<WatchlistQuery>,
) -> Result<Json<Watchlist>, ApiError> {
    let length = page_size(query.limit)?;
    let live = shared.state.live.load_full();
    let now = shared.state.clock.now();
    let stranded = StrandedAmounts::new(&shared);
    let mut watchlist = run_blocking(move || scan(&live, &scope, &stranded, length, now)).await?;
    add_leases(&shared, &mut watchlist.data).await;
    Ok(Json(watchlist))
}

fn scan(
    live: &LiveConfig,
    scope: &AccessScope,
    stranded: &StrandedAmounts,
    length: usize,
    now: Timestamp,
) -> Watchlist {
    let counters = live.counters.ids(|_| true);
    let standings = counters
        .iter()
        .filter(|id| scope.has_limit(&live.policy, id))
        .filter_map(|id| live.policy.limit(id, now))
        .map(|limit| LimitStanding::from(&limit.standing(now)));
    let mut fullest = BTreeMap::new();
    let mut total = 0;
    for mut standing in standings {
        stranded.add_to(std::slice::from_mut(&mut standing));
        let percent = display::percent_used(&standing);
        if percent >= WATCHED_FROM_PERCENT || display::runs_out(&standing, now).is_some() {
            total += 1;
            fullest.insert((Reverse(percent), standing.id.clone()), standing);
            if fullest.len() > length {
                fullest.pop_last();
            }
        }
    }
    Watchlist {
        data: fullest.into_values().collect(),
        total,
    }
}
