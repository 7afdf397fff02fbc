//! `GET /api/virtual-keys`: keys by name, spend, expiry or last use.
//!
//! The order by name follows an index, and needs no store. Any other order ranks all matching keys, and
//! parses only the keys of the page. The cursor is the rank and the name of the page's last key, so a new
//! or deleted key does not shift later pages.
//!
//! For example, with `sort=spend` the cursor `500:batch` continues after the key `batch`, which has spent
//! 500 nano-dollars. Keys with equal spend follow by name. A descending order uses `u64::MAX - rank`.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use axum::extract::State;
use axum::{Extension, Json};
use cluster_store::{KeyMeasure, KeyUsageQuery};
use gateway_config::permissions::{AdminOperation, AdminResource};
use policy::Timestamp;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use super::{EntityKind, EntityView, page_by_name, with_standing};
use crate::auth::AdminCaller;
use crate::input::{ApiQuery, EntityListQuery};
use crate::paging::{page_size, take_page};
use crate::response::ApiError;
use crate::scope::AccessScope;
use crate::{AdminContext, Degraded, ReadKind, usage};

const MAX_SORTED_KEYS: usize = 100_000;
/// A key's spend covers this many UTC days including today, like a report without a range.
const SPEND_DAYS: u64 = 30;
const DAY_MS: u64 = 86_400_000;
/// How long the list of keys waits for their usage. The list must open even if the store hangs, because
/// operators use it to find a key to revoke.
const USAGE_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct KeyListQuery {
    limit: Option<usize>,
    after: Option<String>,
    search: Option<String>,
    team: Option<String>,
    sort: Option<String>,
    #[serde(default)]
    usage: bool,
}

/// The recent usage of a virtual key.
#[derive(Debug, Serialize, JsonSchema)]
pub(crate) struct KeyUsage {
    /// The key's cost in the last 30 UTC days, including today.
    pub(crate) cost_nano_usd: u64,
    /// When the key's newest admitted request began; null if the store has no record.
    pub(crate) last_used_at: Option<String>,
}

pub(crate) async fn list_keys(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    Extension(caller): Extension<AdminCaller>,
    ApiQuery(query): ApiQuery<KeyListQuery>,
) -> Result<Json<Value>, ApiError> {
    let filter = EntityListQuery {
        limit: query.limit,
        after: query.after,
        search: query.search,
        team: query.team,
    };
    let (keys, next) = match query.sort.as_deref() {
        None | Some("name") => page_by_name(&shared, EntityKind::VirtualKey, scope, filter).await?,
        Some(sort) => ranked_page(&shared, &caller, scope, filter, sort).await?,
    };
    let mut page = json!({"next": next});
    if query.usage {
        let scope = usage_scope(&shared, &caller)?;
        if let Ok(Ok(usage)) = tokio::time::timeout(
            USAGE_TIMEOUT,
            usage_of(
                &shared,
                &scope,
                keys.iter().map(|key| key.name.clone()).collect(),
            ),
        )
        .await
        {
            page["usage"] = json!(usage);
        }
    }
    page["data"] = keys
        .into_iter()
        .map(|key| with_standing(&shared, key))
        .collect();
    Ok(Json(page))
}

async fn ranked_page(
    shared: &AdminContext,
    caller: &AdminCaller,
    scope: AccessScope,
    filter: EntityListQuery,
    sort: &str,
) -> Result<(Vec<EntityView>, Option<String>), ApiError> {
    let measure = match sort.strip_prefix('-').unwrap_or(sort) {
        "spend" => Some(recent_spend(shared)),
        "last_use" => Some(KeyMeasure::LastUse),
        "expiry" => None,
        _ => {
            return Err(ApiError::invalid(
                "sort must be name, spend, expiry or last_use; a leading - reverses the last three",
            ));
        }
    };
    let is_descending = sort.starts_with('-');
    let limit = page_size(filter.limit)?;
    let cursor = filter.after.as_deref().map(parse_cursor).transpose()?;
    let mut ranked = expiries(shared, scope, filter).await?;
    if let Some(measure) = measure {
        let names = ranked.iter().map(|(_, name)| name.clone()).collect();
        let measured = read_measure(shared, &usage_scope(shared, caller)?, measure, names).await?;
        for (rank, name) in &mut ranked {
            *rank = measured.get(name).copied().unwrap_or_default();
        }
    }
    shared
        .without_store(move |entities| {
            if is_descending {
                for (rank, _) in &mut ranked {
                    *rank = u64::MAX - *rank;
                }
            }
            ranked.retain(|position| cursor.as_ref().is_none_or(|cursor| position > cursor));
            ranked.sort_unstable();
            let (page, next) = take_page(ranked, limit, |(rank, name)| format!("{rank}:{name}"));
            let keys = page
                .iter()
                .filter_map(|(_, name)| entities.show(EntityKind::VirtualKey, name));
            (keys.collect(), next)
        })
        .await
}

fn parse_cursor(text: &str) -> Result<(u64, String), ApiError> {
    text.split_once(':')
        .and_then(|(rank, name)| Some((rank.parse().ok()?, name.to_owned())))
        .ok_or_else(|| ApiError::invalid("after must be the `next` of a page with the same `sort`"))
}

/// Returns the expiry in Unix milliseconds and the name of each key that passes the filter.
async fn expiries(
    shared: &AdminContext,
    scope: AccessScope,
    filter: EntityListQuery,
) -> Result<Vec<(u64, String)>, ApiError> {
    let live = shared.state.live.load_full();
    let keys: Vec<_> = shared
        .without_store(move |_| {
            live.policy
                .keys_after(None)
                .filter(|key| scope.has_key(key) && filter.has_key(key))
                .map(|key| {
                    (
                        key.expires_at.map_or(u64::MAX, |end| end.0),
                        key.name.to_string(),
                    )
                })
                .take(MAX_SORTED_KEYS + 1)
                .collect()
        })
        .await?;
    if keys.len() > MAX_SORTED_KEYS {
        return Err(ApiError::invalid(format!(
            "cannot sort more than {MAX_SORTED_KEYS} keys: narrow the list by team or name"
        )));
    }
    Ok(keys)
}

fn usage_scope(shared: &AdminContext, caller: &AdminCaller) -> Result<AccessScope, ApiError> {
    caller.scope(
        &shared.state.live.load().policy,
        AdminResource::Usage,
        AdminOperation::Read,
    )
}

fn recent_spend(shared: &AdminContext) -> KeyMeasure {
    let today = shared.state.clock.now().0 / DAY_MS;
    KeyMeasure::SpendSince(Timestamp(today.saturating_sub(SPEND_DAYS - 1) * DAY_MS))
}

pub(crate) async fn usage_of(
    shared: &AdminContext,
    scope: &AccessScope,
    mut names: Vec<String>,
) -> Result<BTreeMap<String, KeyUsage>, ApiError> {
    names.retain(|name| scope.has_key_named(&shared.state.live.load().policy, name));
    let spend = read_measure(shared, scope, recent_spend(shared), names.clone()).await?;
    let last_use = read_measure(shared, scope, KeyMeasure::LastUse, names.clone()).await?;
    let usage = names.into_iter().map(|name| {
        let usage = KeyUsage {
            cost_nano_usd: spend.get(&name).copied().unwrap_or_default(),
            last_used_at: last_use
                .get(&name)
                .map(|millis| Timestamp(*millis).to_rfc3339()),
        };
        (name, usage)
    });
    Ok(usage.collect())
}

async fn read_measure(
    shared: &AdminContext,
    scope: &AccessScope,
    measure: KeyMeasure,
    keys: Vec<String>,
) -> Result<HashMap<String, u64>, ApiError> {
    if shared.state.readiness.is_degraded(Degraded::Store) {
        return Err(ApiError::unavailable(
            "spend and last use are unavailable until the database is back",
        ));
    }
    let any_of = scope.usage_filter();
    usage::read_as(shared, ReadKind::Lookup, move |reader| {
        reader.key_usage(KeyUsageQuery {
            measure,
            keys: &keys,
            any_of: any_of.as_deref(),
        })
    })
    .await
}
