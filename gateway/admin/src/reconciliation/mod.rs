//! `GET /api/cluster/audit`: compares usage records, stored totals and the counts of this node, and
//! explains each difference.
//!
//! The store is read as of one moment, off the path of requests. Counts change meanwhile, so a difference
//! that recent usage may explain is compared again, up to three times in all. The audit changes no count.
//!
//! For example, this node counts $10.20 and the store has $10.00, because nodes store their counts only
//! once a second. The audit waits 2 s and compares again, by when the store should have the missing $0.20.

mod live;
mod response;
mod rules;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use axum::Json;
use axum::extract::State;
use cluster::view::MemberState;
use cluster::{ClusterView, DegradedReason, NodeKey};
use cluster_store::{CounterFilter, CounterPeriod, CounterUsage, ReconciliationQuery, StoredUsage};
use gateway_proxy::limit_status::amount;
use policy::{CounterId, Timestamp, WindowKind};
pub use response::{AuditResponse, AuditedDifference, AuditedLimit};
use serde::Deserialize;

use self::live::LiveUsage;
use self::rules::{CounterFacts, Difference, LiveFacts, MissingRecords, NO_NODE, Reason};
use crate::input::ApiQuery;
use crate::response::ApiError;
use crate::{AdminContext, run_blocking, usage};

/// Maximum number of limits in a response.
const MOST_SHOWN: usize = 1_000;

/// Maximum number of comparisons, `PAUSE` apart. Nodes store their counts every second.
const ATTEMPTS: usize = 3;
const PAUSE: Duration = Duration::from_secs(2);

/// No further comparison begins after this time, because clients wait only 30 s.
const LAST_ATTEMPT: Duration = Duration::from_secs(10);

/// A sliding window is compared with the live count only if the audited time is at most this old.
const STILL_PRESENT: Duration = Duration::from_secs(15);

/// Usage that is not stored after this time is late.
const STORE_LAG: Duration = Duration::from_secs(3);

#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct AuditQuery {
    at: Option<String>,
    limit_id: Option<String>,
    key: Option<String>,
    team: Option<String>,
}

pub(crate) async fn show(
    State(shared): State<AdminContext>,
    ApiQuery(query): ApiQuery<AuditQuery>,
) -> Result<Json<AuditResponse>, ApiError> {
    let requested_at = query.at.as_deref().map(parse_time).transpose()?;
    if requested_at.is_some_and(|at| at > shared.state.clock.now()) {
        return Err(ApiError::invalid("at is in the future"));
    }
    let filter = query.filter()?;
    let begun = gateway_net::clock::monotonic();
    let nothing = Arc::default();
    let (mut before, mut attempt) = (None, 1);
    loop {
        let first = live_usage(&shared, &filter, &nothing).await?;
        let at = requested_at.unwrap_or_else(|| shared.state.clock.now());
        let known = first.values().map(|live| live.id.clone());
        let query = ReconciliationQuery {
            at,
            filter: filter.clone(),
            known: known.filter(|_| requested_at.is_none()).collect(),
        };
        let stored = usage::read(&shared, move |reader| reader.reconcile(&query)).await?;
        let counters = Arc::new(stored.counters.clone());
        let comparison = Comparison {
            live: live_usage(&shared, &filter, &counters).await?,
            before: before.as_ref(),
            at,
            now: shared.state.clock.now(),
            stored,
            nodes: Nodes::of(&shared),
            kept_for: shared
                .state
                .usage
                .as_ref()
                .and_then(|usage| usage.kept_for()),
        };
        let (response, is_settled) = comparison.response(attempt == 1);
        if response.limits == 0 {
            check_exists(&shared, &filter)?;
        }
        if is_settled || attempt == ATTEMPTS || begun.elapsed() > LAST_ATTEMPT {
            return Ok(Json(response));
        }
        before.get_or_insert(first);
        attempt += 1;
        tokio::time::sleep(PAUSE).await;
    }
}

/// Returns 404 if the filter names nothing that exists, so that a misspelled name does not pass an audit.
fn check_exists(shared: &AdminContext, filter: &CounterFilter) -> Result<(), ApiError> {
    let live = shared.state.live.load();
    if live::exists(&live.policy, filter, shared.state.clock.now()) {
        Ok(())
    } else {
        Err(ApiError::not_found("no such limit, virtual key or team"))
    }
}

/// Parses a time or a day.
fn parse_time(text: &str) -> Result<Timestamp, ApiError> {
    let at = Timestamp::from_time_or_date(text);
    at.ok_or_else(|| ApiError::invalid("at must be a time such as 2026-11-30T12:00:00Z, or a day"))
}

async fn live_usage(
    shared: &AdminContext,
    filter: &CounterFilter,
    stored: &Arc<BTreeMap<String, CounterUsage>>,
) -> Result<HashMap<Arc<str>, LiveUsage>, ApiError> {
    let (live, now) = (shared.state.live.load_full(), shared.state.clock.now());
    let (filter, stored) = (filter.clone(), Arc::clone(stored));
    // Scanning a million keys is slow, so keep it off the thread that serves the port.
    run_blocking(move || live::usage(&live.policy, &filter, &stored, now)).await
}

/// What this node knows about the cluster's nodes, for naming the cause of a difference in usage.
struct Nodes {
    own: String,
    view: Option<Arc<ClusterView>>,
    /// True if some usage has not reached the store yet.
    is_store_behind: bool,
}

/// The usage of limits in the store and in this node's memory, as read for one attempt to reconcile them.
struct Comparison<'a> {
    stored: StoredUsage,
    live: HashMap<Arc<str>, LiveUsage>,
    /// The live counts before the first attempt; `None` during that attempt.
    before: Option<&'a HashMap<Arc<str>, LiveUsage>>,
    at: Timestamp,
    now: Timestamp,
    nodes: Nodes,
    /// How long usage records are kept; `None` if they are kept forever.
    kept_for: Option<Duration>,
}

impl AuditQuery {
    fn filter(self) -> Result<CounterFilter, ApiError> {
        match (self.limit_id, self.key, self.team) {
            (None, None, None) => Ok(CounterFilter::All),
            (None, Some(key), None) => Ok(CounterFilter::Key(key)),
            (None, None, Some(team)) => Ok(CounterFilter::Team(team)),
            (Some(limit), None, None) => {
                let id = limit.parse::<CounterId>();
                let id = id.map_err(|_| {
                    ApiError::invalid(
                        "limit_id must be an id of GET /api/limits, such as \
                        team/search/usd/1M/calendar",
                    )
                })?;
                Ok(CounterFilter::Limit(id))
            }
            _ => Err(ApiError::invalid("give only one of limit_id, key and team")),
        }
    }
}

impl Nodes {
    fn of(shared: &AdminContext) -> Self {
        let view = shared.state.cluster.as_ref().map(|cluster| cluster.view());
        let status = (shared.state.store_status)();
        let lag = view.as_ref().map(|view| view.figures.flush_lag);
        Self {
            own: shared.state.node.to_string(),
            view,
            is_store_behind: !status.store_ok
                || status.waiting_bytes > 0
                || lag.is_some_and(|lag| lag > STORE_LAG),
        }
    }

    fn name(&self, key: NodeKey) -> String {
        let Some(view) = &self.view else {
            // Without a cluster, all usage belongs to this node, even usage counted under another node key.
            return NO_NODE.to_owned();
        };
        let member = view.members.iter().find(|member| member.key == key);
        match member {
            Some(member) => member.node.clone(),
            None if key == NodeKey(0) => NO_NODE.to_owned(),
            None => key.to_string(),
        }
    }

    fn by_name(&self, amounts: &BTreeMap<NodeKey, u64>) -> BTreeMap<String, u64> {
        let mut named: BTreeMap<String, u64> = BTreeMap::new();
        for (key, amount) in amounts {
            let sum = named.entry(self.name(*key)).or_default();
            *sum = sum.saturating_add(*amount);
        }
        named
    }

    /// Returns the names of the given nodes that are down, have left or are unknown.
    fn gone<'a>(&self, names: impl Iterator<Item = &'a String>) -> BTreeSet<String> {
        let Some(view) = &self.view else {
            return BTreeSet::new();
        };
        let is_gone = |name: &&String| {
            let mut members = view.members.iter().filter(|member| member.node == **name);
            members.all(|member| matches!(member.state, MemberState::Down | MemberState::Left))
        };
        names.filter(is_gone).cloned().collect()
    }

    /// Returns true if some nodes may be running without exchanging counts with this node.
    fn is_parted(&self) -> bool {
        let view = self.view.iter();
        let mut reasons = view.flat_map(|view| &view.degraded);
        reasons.any(|reason| {
            matches!(
                reason,
                DegradedReason::Partition { .. }
                    | DegradedReason::StreamsBlocked { .. }
                    | DegradedReason::Peers
                    | DegradedReason::TooManyCells { is_full: true, .. }
            )
        })
    }
}

impl Comparison<'_> {
    /// Returns the audit response, and false if another attempt may explain more differences.
    fn response(&self, is_first: bool) -> (AuditResponse, bool) {
        let (mut limits, mut is_settled, mut complete) = (Vec::new(), true, true);
        for (name, usage) in &self.stored.counters {
            let facts = self.facts(name, usage);
            let differences = rules::explain(&facts);
            let limit = self.limit(name, usage, &facts, &differences);
            let mut reasons = differences.iter().map(|difference| difference.reason);
            let is_recent = reasons.any(|reason| reason == Reason::Recent);
            is_settled &= limit.explained && !(is_first && is_recent);
            complete &= self.stored.has_read(&usage.period);
            limits.push(limit);
        }
        limits.sort_by_key(|limit| limit.explained);
        let response = AuditResponse {
            node: self.nodes.own.clone(),
            at: self.at.to_rfc3339(),
            explained: limits.iter().all(|limit| limit.explained),
            complete: complete && !self.stored.has_more_counters,
            records: self.stored.records,
            limits: limits.len() as u64,
            data: {
                limits.truncate(MOST_SHOWN);
                limits
            },
        };
        (response, is_settled)
    }

    fn facts(&self, name: &str, usage: &CounterUsage) -> CounterFacts {
        let unstored = self.nodes.by_name(&usage.unstored);
        let period = &usage.period;
        let oldest = self.stored.oldest_record;
        let removed_before = self.kept_for.map(|kept| {
            let kept = u64::try_from(kept.as_millis()).unwrap_or(u64::MAX);
            Timestamp(self.now.0.saturating_sub(kept))
        });
        let was_removed = removed_before.is_some_and(|before| before > period.from)
            && oldest.is_none_or(|oldest| oldest > period.from);
        let missing_records = if was_removed {
            Some(MissingRecords::Removed)
        } else {
            (!self.stored.has_read(period)).then_some(MissingRecords::Unread)
        };
        CounterFacts {
            recorded: self.nodes.by_name(&usage.recorded),
            stored: self.nodes.by_name(&usage.stored),
            sealed: usage.sealed,
            gone: self.nodes.gone(unstored.keys()),
            unstored,
            estimated: usage.estimated.1,
            leaving: usage.leaving,
            missing_records,
            is_total_removed: usage.sealed.is_none() && period.until <= self.now,
            live: self.live_facts(name, usage),
            is_parted: self.nodes.is_parted(),
            is_store_behind: self.nodes.is_store_behind,
        }
    }

    /// Returns this node's live count of a limit, if the audited period is the current one.
    fn live_facts(&self, name: &str, usage: &CounterUsage) -> Option<LiveFacts> {
        let live = self.live.get(name).filter(|_| self.is_present(usage))?;
        let is_sliding = matches!(usage.id.window, WindowKind::Sliding | WindowKind::Smooth);
        // An earlier count is no lower bound for a sliding window, because usage leaves the window.
        let before = self.before.filter(|_| !is_sliding);
        Some(LiveFacts {
            before: before.and_then(|before| Some(before.get(name)?.used)),
            used: live.used,
            reserved: live.reserved,
        })
    }

    fn is_present(&self, usage: &CounterUsage) -> bool {
        match usage.id.window {
            WindowKind::Sliding | WindowKind::Smooth => self.now.since(self.at) < STILL_PRESENT,
            WindowKind::Fixed | WindowKind::Calendar => {
                CounterPeriod::at(&usage.id, self.now).as_ref() == Some(&usage.period)
            }
        }
    }

    fn limit(
        &self,
        name: &str,
        usage: &CounterUsage,
        facts: &CounterFacts,
        differences: &[Difference],
    ) -> AuditedLimit {
        let unit = usage.id.unit;
        let live = self.live.get(name);
        let is_present = self.is_present(usage);
        AuditedLimit {
            id: usage.id.without_generation().to_string(),
            unit: unit.as_str().to_owned(),
            generation: usage.id.generation,
            from: usage.period.from.to_rfc3339(),
            until: usage.period.until.to_rfc3339(),
            limit: live.map(|live| amount(unit, live.limit)),
            requests: usage.requests,
            recorded: amount(unit, rules::sum(&facts.recorded)),
            stored: amount(unit, facts.total()),
            counted: live
                .filter(|_| is_present)
                .map(|live| amount(unit, live.used)),
            explained: !differences.iter().any(|one| one.reason.is_unexplained()),
            differences: differences
                .iter()
                .map(|difference| AuditedDifference {
                    reason: difference.reason.as_str().to_owned(),
                    node: difference.node.clone(),
                    amount: amount(unit, difference.amount),
                    message: match difference.reason {
                        Reason::Estimated => {
                            let requests = usage.estimated.0;
                            format!("{} ({requests} requests)", difference.reason.message())
                        }
                        reason => reason.message().to_owned(),
                    },
                })
                .collect(),
        }
    }
}
