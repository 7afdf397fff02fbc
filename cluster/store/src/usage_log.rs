//! Reads usage records and totals from the store, for reports.

use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use policy::{NanoUsd, Timestamp, Usage};

use crate::coverage::{self, UsageCoverage};
use crate::error::StoreError;
use crate::key_usage::{self, KeyUsageQuery};
use crate::latency::{self, Latencies};
use crate::record::{Basis, UsageRecord};
use crate::refusal_summary::{self, RefusalSummary};
use crate::resolution::DAY_MS;
use crate::retention::Retention;
use crate::search::{self, RequestFilter, Search};
use crate::traffic::{self, Traffic};
use crate::{
    ReconciliationQuery, RowSink, SqlStore, Store, StoredUsage, SummaryQuery, UsagePage,
    UsageQuery, UsageSummary, first_request_id, refusals,
};

/// The number of usage records that one statement of a search examines. `SEARCH_FOR` bounds the
/// time for a page.
const SEARCH_WINDOW: u64 = 10_000;
const SEARCH_FOR: Duration = Duration::from_millis(400);

/// Number of records that are read at once to add up a day.
const DAY_PAGE: u32 = 2_000;

/// Maximum time for adding up a day.
const DAY_FOR: Duration = Duration::from_secs(20);

/// When a day is added up, requests that began up to this long before it are read too, because they
/// may end in it.
const BEFORE_MS: u64 = 3_600_000;

/// Reads usage records from the store. Calls block: not for threads that serve requests.
#[derive(Clone, Debug)]
pub struct UsageLog {
    store: Arc<dyn Store>,
    retention: Arc<OnceLock<Retention>>,
}

/// What requests to one model used on one day.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DailyTotals {
    /// Requests that began on this day.
    pub requests: u64,
    pub all: PricedUsage,
    /// Requests whose usage is partly an estimate, and their usage.
    pub estimated_requests: u64,
    pub estimated: PricedUsage,
    /// The usage of the previous day's requests that ended on this one. A provider may count it here.
    pub from_previous_day: PricedUsage,
    /// The usage of requests that ended after this day. A provider may count it later.
    pub into_next_day: PricedUsage,
}

/// The usage of some requests, and what Tyr has charged for it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PricedUsage {
    pub usage: Usage,
    pub cost: NanoUsd,
}

/// The service tier, speed and region of inference, as in a record's details.
pub type RecordedTerms = [Option<String>; 3];

/// The usage of one UTC day, for a comparison with the providers' own reports.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DailyUsage {
    /// The totals of the day by provider and model, and then by terms.
    pub models: BTreeMap<(String, String), BTreeMap<RecordedTerms, DailyTotals>>,
    /// False if there are too many records to add up, or if retention has removed some.
    pub complete: bool,
}

impl UsageLog {
    pub fn new(store: Arc<dyn Store>, retention: Arc<OnceLock<Retention>>) -> Self {
        Self { store, retention }
    }

    /// Reads the stored usage of the counters with these names, by counter and epoch (the number of a
    /// period).
    pub fn counter_totals(
        &self,
        counters: &[String],
    ) -> Result<HashMap<(String, i64), u64>, StoreError> {
        crate::counter_totals::read(self.sql()?, counters)
    }

    /// Returns the store if it is Postgres, which several data directories may share.
    pub fn postgres(&self) -> Option<&crate::PostgresStore> {
        self.store.postgres()
    }

    /// Reads one record by its request id.
    pub fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError> {
        self.store.usage(request_id)
    }

    /// Reads at most `limit` records, newest first. `older_than` is the `next` of the previous page.
    pub fn recent(&self, limit: u32, older_than: Option<&str>) -> Result<UsagePage, StoreError> {
        self.store.recent_usage(UsageQuery { limit, older_than })
    }

    /// Searches for one page of requests, within a time limit. The page may therefore be short or
    /// empty, and still have a `next`.
    pub fn search(&self, filter: &RequestFilter, limit: u32) -> Result<UsagePage, StoreError> {
        Search {
            store: self.sql()?,
            filter,
            limit,
            window: SEARCH_WINDOW,
            deadline: Instant::now() + SEARCH_FOR,
        }
        .run()
    }

    /// Reads the spend or the last use of keys. Keys without usage are absent.
    pub fn key_usage(&self, query: KeyUsageQuery<'_>) -> Result<HashMap<String, u64>, StoreError> {
        key_usage::read(self.sql()?, query)
    }

    /// Reads the next page of the records of a period, oldest first. `after` is the id of the last
    /// record already read.
    pub fn oldest(
        &self,
        period: &Range<Timestamp>,
        after: Option<&str>,
    ) -> Result<Vec<UsageRecord>, StoreError> {
        let first = first_request_id(period.start);
        search::oldest(
            self.sql()?,
            after.unwrap_or(&first),
            &first_request_id(period.end),
            DAY_PAGE.into(),
        )
    }

    /// Reads the latencies of each period, and the attempts of all of them.
    pub fn latencies(
        &self,
        periods: &[Range<Timestamp>],
        now: Timestamp,
    ) -> Result<Latencies, StoreError> {
        latency::read(self.sql()?, periods, now)
    }

    /// Counts the requests that ended in a period of the last hour, by key and result.
    pub fn traffic(&self, period: &Range<Timestamp>) -> Result<Traffic, StoreError> {
        traffic::read(self.sql()?, period)
    }

    /// The maximum number of budgets that [`Self::budget_refusals`] returns. A result of this length may be
    /// incomplete.
    pub const BUDGET_REFUSALS_MAX: usize = 1_000;

    /// Reads the latest refusal of each budget.
    pub fn budget_refusals(&self, since: Timestamp) -> Result<Vec<UsageRecord>, StoreError> {
        refusals::by_budget(self.sql()?, since, Self::BUDGET_REFUSALS_MAX)
    }

    pub(crate) fn sql(&self) -> Result<&dyn SqlStore, StoreError> {
        let unsupported = || std::io::Error::other("the store is no database");
        self.store
            .sql()
            .ok_or_else(|| StoreError::failed("search requests", unsupported()))
    }

    /// Returns the number of usage records in the store.
    pub fn count(&self) -> Result<u64, StoreError> {
        self.store.usage_count()
    }

    /// Reads the usage records and the totals of counters. Takes some seconds if there are many.
    pub fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError> {
        self.store.reconcile(query)
    }

    /// Adds up usage for a report.
    pub fn summarise(&self, query: &SummaryQuery) -> Result<UsageSummary, StoreError> {
        self.store.summarise(query)
    }

    /// Adds up usage, and passes the rows to `sink` as they are read.
    pub fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, StoreError> {
        self.store.summarise_into(query, sink)
    }

    /// Counts the refusals for a report. Returns `None` if the query filters by something other
    /// than key, team or customer.
    pub fn refusals(&self, query: &SummaryQuery) -> Result<Option<RefusalSummary>, StoreError> {
        refusal_summary::read(self.sql()?, query)
    }

    /// Returns whether retention has removed usage that a report needs. Call it after
    /// reading the report.
    pub fn coverage(&self, query: &SummaryQuery) -> Result<UsageCoverage, StoreError> {
        coverage::of_report(self.sql()?, query)
    }

    /// Returns true if a restore or a failover has lost records in the range of a report.
    pub fn has_lost_records(&self, query: &SummaryQuery) -> Result<bool, StoreError> {
        let losses = crate::Completeness::read(self.sql()?, Vec::new())?;
        let mut periods = query.periods.iter();
        Ok(periods.any(|period| losses.lost_from(period).is_some()))
    }

    /// Returns the time from which the store has every record; `None` if none was removed.
    pub fn records_from(&self) -> Result<Option<Timestamp>, StoreError> {
        self.store.sql().map_or(Ok(None), coverage::records_from)
    }

    /// Returns how long rows are kept, and where they go.
    pub fn retention(&self) -> Option<&Retention> {
        self.retention.get()
    }

    /// Returns how long usage records are kept; `None` for ever.
    pub fn kept_for(&self) -> Option<Duration> {
        self.retention()?.of(crate::RetainedData::Usage)
    }

    /// Adds up the usage of the UTC day that begins at `day`, by provider and model.
    pub fn day(&self, day: Timestamp) -> Result<DailyUsage, StoreError> {
        let begun = Instant::now();
        let mut usage = DailyUsage::default();
        let mut next = Some(first_request_id(Timestamp(day.0.saturating_add(DAY_MS))));
        while let Some(older_than) = next {
            if begun.elapsed() > DAY_FOR {
                return Ok(usage);
            }
            let page = self.recent(DAY_PAGE, Some(&older_than))?;
            next = page.next;
            for record in &page.records {
                if record.started_at.0.saturating_add(BEFORE_MS) < day.0 {
                    next = None;
                    break;
                }
                usage.add(record, day);
            }
        }
        usage.complete = self.records_from()?.is_none_or(|from| from <= day);
        Ok(usage)
    }
}

impl DailyUsage {
    fn add(&mut self, record: &UsageRecord, day: Timestamp) {
        // A pass-through call has a cost, and its pattern in place of a model.
        let priced = (record.cost > NanoUsd::ZERO).then_some(&record.model_requested);
        let (Some(provider), Some(served)) =
            (&record.provider, record.model_served.as_ref().or(priced))
        else {
            return;
        };
        let details = record.details.as_deref();
        let terms =
            details.map(|it| [&it.service_tier, &it.speed, &it.inference_geo].map(Clone::clone));
        let mut add = |model: &String, used: PricedUsage| {
            let by_terms = self
                .models
                .entry((provider.clone(), model.clone()))
                .or_default();
            let totals = by_terms
                .entry(terms.clone().unwrap_or_default())
                .or_default();
            totals.add(record, used, day);
        };
        let (mut usage, mut cost) = (record.usage, record.cost);
        for other in details.iter().flat_map(|details| &details.models) {
            usage = usage.with(&other.usage, u64::saturating_sub);
            cost.0 = cost.0.saturating_sub(other.cost.0);
            add(
                &other.model,
                PricedUsage {
                    usage: other.usage,
                    cost: other.cost,
                },
            );
        }
        add(served, PricedUsage { usage, cost });
    }
}

impl DailyTotals {
    fn add(&mut self, record: &UsageRecord, used: PricedUsage, day: Timestamp) {
        let (begin, end) = (day.0, day.0.saturating_add(DAY_MS));
        let ended_at = record.started_at.0.saturating_add(record.duration_ms);
        if record.started_at.0 < begin {
            if ended_at >= begin {
                self.from_previous_day.add(used);
            }
            return;
        }
        if ended_at >= end {
            self.into_next_day.add(used);
        }
        self.requests += u64::from(!record.request_id.ends_with(UsageRecord::RESULT));
        self.all.add(used);
        if record.basis == Basis::PartialEstimate {
            self.estimated_requests += 1;
            self.estimated.add(used);
        }
    }
}

impl PricedUsage {
    fn add(&mut self, other: Self) {
        self.usage = self.usage.plus(&other.usage);
        self.cost = self.cost.saturating_add(other.cost);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::MemoryStore;
    use crate::record::UsageDetails;
    use crate::testing::{origin, record};

    #[test]
    fn a_day_is_added_up_by_model() {
        const DAY: u64 = 20_000 * DAY_MS;
        let store: Arc<dyn Store> = Arc::new(MemoryStore::default());
        let request = |started_at: u64, duration_ms, basis, details| UsageRecord {
            request_id: first_request_id(Timestamp(started_at)),
            started_at: Timestamp(started_at),
            duration_ms,
            basis,
            details,
            cost: NanoUsd(10),
            usage: Usage {
                input: 10,
                cache_read: 5,
                reasoning: 3,
                ..Usage::default()
            },
            ..record(1)
        };
        let mut beside = UsageDetails::default();
        let part = Usage {
            input: 4,
            ..Usage::default()
        };
        beside.add("image-1", &part, NanoUsd(1));
        let flex = UsageDetails {
            service_tier: Some("flex".to_owned()),
            ..UsageDetails::default()
        };
        let records = [
            request(DAY + 1, 5, Basis::Reported, Some(Box::new(flex))),
            request(DAY - 2, 1, Basis::Reported, None),
            request(DAY - 1, 5, Basis::Reported, None),
            request(DAY, 5, Basis::Reported, Some(Box::new(beside))),
            request(DAY + 9, 5, Basis::PartialEstimate, None),
            request(DAY + DAY_MS - 1, 5, Basis::Reported, None),
            request(DAY + DAY_MS, 5, Basis::Reported, None),
        ];
        store.record_usage(origin(1, 1), &records).unwrap();
        let log = UsageLog::new(store, Arc::default());
        let day = log.day(Timestamp(DAY)).unwrap();
        assert!(day.complete);
        let of = |model: &str, tier: Option<&str>| {
            let totals = day.models[&("openai".to_owned(), model.to_owned())]
                [&[tier.map(str::to_owned), None, None]];
            let parts = [
                totals.all,
                totals.estimated,
                totals.from_previous_day,
                totals.into_next_day,
            ];
            (
                totals.requests,
                parts.map(|it| (it.usage.total(), it.cost.0)),
            )
        };
        assert_eq!(
            of("gpt-5-2026", None),
            (3, [(50, 29), (18, 10), (18, 10), (18, 10)])
        );
        assert_eq!(
            of("gpt-5-2026", Some("flex")),
            (1, [(18, 10), (0, 0), (0, 0), (0, 0)])
        );
        assert_eq!(of("image-1", None), (1, [(4, 1), (0, 0), (0, 0), (0, 0)]));
        assert_eq!(day.models.len(), 2);
    }
}
