//! Collects what is stored about counters, so that usage records can be compared with totals.
//!
//! A store passes all of its rows of one moment to [`StoredUsage`], which selects those that count
//! in the periods of [`ReconciliationQuery::at`]. The result is exact: in one moment, the total of a
//! counter is the sum of the charges of its usage records.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;
use std::time::{Duration, Instant};

use cluster_core::bound::COUNTER_BYTES;
use cluster_core::origin::NodeKey;
use policy::{CounterId, ScopeKind, Timestamp, Unit, WindowKind};

use crate::record::{Basis, charges_from_json};

/// The maximum number of counters that one reconciliation compares.
const MOST_COUNTERS: usize = 50_000;

/// Maximum time for reading usage records. Callers of the admin API wait 30 s.
const READ_FOR: Duration = Duration::from_secs(18);

/// The number of usage records that are read between two checks of the time limit.
pub(super) const RECORD_PAGE: i32 = 10_000;

/// The longest time from the start of a request until its last attempt is admitted. A request that
/// began this long before a calendar or fixed period may still count in it.
const LONGEST_ADMISSION_MS: u64 = 3_600_000;

/// The longest duration of a request. Tokens and money enter a sliding window when the request
/// ends, so a request that began this long before the window may still count in it.
const LONGEST_REQUEST_MS: u64 = 24 * 3_600_000;

/// Usage that leaves a sliding window within this time is reported as `leaving`, because it may be
/// gone by the time of the comparison.
const LEAVES_SOON: Duration = Duration::from_secs(15);

/// Which counters to reconcile, and for which time.
#[derive(Clone, Debug)]
pub struct ReconciliationQuery {
    /// The time that selects which period or window of each counter is compared.
    pub at: Timestamp,
    pub filter: CounterFilter,
    /// Counters that the result includes even if the store has no usage for them.
    pub known: BTreeSet<CounterId>,
}

/// Selects which counters a reconciliation compares.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum CounterFilter {
    #[default]
    All,
    /// The counters of one limit, from before and after its resets.
    Limit(CounterId),
    /// The limits of one virtual key, including its limits per provider.
    Key(String),
    /// The limits of one team.
    Team(String),
}

/// The stored totals of limits and the sums of their usage records, as of one moment. A reconciliation
/// compares the two.
#[derive(Clone, Debug)]
pub struct StoredUsage {
    /// The stored usage of each selected counter, by the counter's name.
    pub counters: BTreeMap<String, CounterUsage>,
    /// Number of usage records that were read.
    pub records: u64,
    /// Usage records that began before this time were not read, because reading took too long.
    /// `None` if all were read.
    pub unread_before: Option<Timestamp>,
    /// True if counters were left out, because more are selected than one reconciliation can compare.
    pub has_more_counters: bool,
    /// Start of the oldest usage record in the store.
    pub oldest_record: Option<Timestamp>,
    query: ReconciliationQuery,
    begun: Instant,
}

/// What is stored about one counter. Amounts are in the limit's unit, nano-dollars for money.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterUsage {
    pub id: CounterId,
    pub period: CounterPeriod,
    /// Sums of the charges of usage records, by the node that wrote them.
    pub recorded: BTreeMap<NodeKey, u64>,
    /// Number of usage records with a charge.
    pub requests: u64,
    /// The number of requests whose usage is partly an estimate, and the sum of their charges.
    pub estimated: (u64, u64),
    /// Stored totals by node. Totals of earlier processes may be merged under the key 0.
    pub stored: BTreeMap<NodeKey, u64>,
    /// For each node, the usage that it has reported in its totals, but whose records are not stored yet.
    pub unstored: BTreeMap<NodeKey, u64>,
    /// If the period is closed, its final total plus the usage that arrived after that.
    pub sealed: Option<u64>,
    /// The part of the stored totals that leaves a sliding window within seconds.
    pub leaving: u64,
}

/// The period or window of a counter that a reconciliation compares.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CounterPeriod {
    pub from: Timestamp,
    pub until: Timestamp,
    epochs: RangeInclusive<i64>,
}

/// A stored cell: what one process of `node` has counted on one limit in one period. `amount` is the sum of
/// its usage records, and `live` is the total that the process has reported.
#[derive(Clone, Copy, Debug)]
pub(super) struct CellRow<'a> {
    pub(super) counter: &'a str,
    pub(super) epoch: i64,
    pub(super) node: NodeKey,
    pub(super) amount: u64,
    pub(super) live: u64,
}

/// The columns of a usage record that a reconciliation reads.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordRow<'a> {
    pub(super) node: NodeKey,
    pub(super) basis: &'a str,
    /// The record's charges as JSON. `None` if the database has found no selected counter in them.
    pub(super) charges: Option<&'a str>,
}

/// Returns the smallest request id of a request that begins at this time. Request ids are UUIDs of
/// version 7, which begin with the time.
pub(crate) fn first_request_id(at: Timestamp) -> String {
    format!("{:08x}-{:04x}", at.0 >> 16, at.0 & 0xffff)
}

/// Returns the start time that is encoded in a request id. `None` if the id is not a UUID of version 7.
pub fn time_of_request_id(id: &str) -> Option<Timestamp> {
    let is_version_7 = id.len() == 36 && id.get(13..15)? == "-7";
    let digits = [id.get(..8)?, id.get(9..13)?].concat();
    let millis = u64::from_str_radix(&digits, 16).ok()?;
    is_version_7.then_some(Timestamp(millis))
}

impl CounterFilter {
    /// Returns true if the counter is selected.
    #[must_use]
    pub fn selects(&self, id: &CounterId) -> bool {
        match self {
            Self::All => true,
            Self::Limit(limit) => id.without_generation() == limit.without_generation(),
            Self::Key(name) => match id.scope {
                ScopeKind::VirtualKey => *id.entity == **name,
                ScopeKind::VirtualKeyProvider => {
                    let key = id.entity.rsplit_once('/').map(|(key, _)| key);
                    key == Some(name)
                }
                _ => false,
            },
            Self::Team(name) => id.scope == ScopeKind::Team && *id.entity == **name,
        }
    }

    /// Returns a substring of the names of all selected counters, by which the database can filter rows.
    fn needle(&self) -> String {
        let entity = |scope, name: &str| {
            let id = CounterId {
                scope,
                entity: name.into(),
                unit: Unit::Requests,
                period: None,
                window: WindowKind::Fixed,
                name: None,
                generation: 0,
            };
            let text = id.to_string();
            text.split('/').nth(1).unwrap_or_default().to_owned()
        };
        match self {
            Self::All => String::new(),
            Self::Limit(id) => entity(id.scope, &id.entity),
            Self::Key(name) => entity(ScopeKind::VirtualKey, name),
            Self::Team(name) => entity(ScopeKind::Team, name),
        }
    }
}

impl CounterPeriod {
    /// Returns the period or window of a counter that contains `at`. `None` for a concurrency
    /// limit, which has no period.
    #[must_use]
    pub fn at(id: &CounterId, at: Timestamp) -> Option<Self> {
        let last = id.epoch(at);
        let is_sliding = matches!(id.window, WindowKind::Sliding | WindowKind::Smooth);
        let mut first = last;
        while is_sliding && first > 0 && id.expires_at(first - 1)? > at {
            first -= 1;
        }
        let from = if is_sliding {
            // Every sub-window expires the same time after its start, so subtracting the expiry of
            // epoch 0 gives its start.
            Timestamp(id.expires_at(first)?.0 - id.expires_at(0)?.0)
        } else {
            id.expires_at(first.checked_sub(1)?)?
        };
        Some(Self {
            from,
            until: id.expires_at(last)?,
            epochs: first..=last,
        })
    }

    fn is_sliding(&self) -> bool {
        self.epochs.start() != self.epochs.end()
    }

    /// Returns the earliest start time of a request that can count in this period.
    fn first_request(&self) -> Timestamp {
        let before = if self.is_sliding() {
            LONGEST_REQUEST_MS
        } else {
            LONGEST_ADMISSION_MS
        };
        Timestamp(self.from.0.saturating_sub(before))
    }
}

impl StoredUsage {
    /// Creates a result without usage, which has an entry for each of the query's `known` counters.
    #[must_use]
    pub fn new(query: &ReconciliationQuery) -> Self {
        let mut usage = Self {
            counters: BTreeMap::new(),
            records: 0,
            unread_before: None,
            has_more_counters: false,
            oldest_record: None,
            query: query.clone(),
            begun: Instant::now(),
        };
        for id in &query.known {
            usage.counter(&id.to_string());
        }
        usage
    }

    /// Returns true if all usage records that can count in this period were read.
    #[must_use]
    pub fn has_read(&self, period: &CounterPeriod) -> bool {
        let first = period.first_request();
        self.unread_before.is_none_or(|unread| unread <= first)
    }

    /// Returns the substrings by which the database filters rows: one for counter names, and the
    /// same escaped for JSON.
    pub(super) fn needles(&self) -> (String, String) {
        let needle = self.query.filter.needle();
        let json = serde_json::Value::from(needle.as_str()).to_string();
        let json = json.trim_matches('"').to_owned();
        (needle, json)
    }

    /// Returns the range of request ids that contains every usage record which can count in a
    /// selected counter.
    pub(super) fn request_ids(&self) -> (String, String) {
        let periods = || self.counters.values().map(|counter| &counter.period);
        let first = periods().map(CounterPeriod::first_request).min();
        let last = periods().map(|period| period.until).max();
        let at = self.query.at;
        // Request ids have the time of the node's own clock, which may be ahead.
        let last = Timestamp(last.unwrap_or(at).0.saturating_add(LONGEST_REQUEST_MS));
        (
            first_request_id(first.unwrap_or(at)),
            first_request_id(last),
        )
    }

    /// Adds a cell, the stored total of one process, if its counter and epoch are selected.
    pub(super) fn add_cell(&mut self, row: CellRow<'_>) {
        let soon = self.query.at.plus(LEAVES_SOON);
        let Some(usage) = self.counted_in(row.counter, row.epoch) else {
            return;
        };
        let leaves_at = usage.id.expires_at(row.epoch);
        let is_oldest = row.epoch == *usage.period.epochs.start();
        if usage.period.is_sliding() && (is_oldest || leaves_at.is_some_and(|at| at <= soon)) {
            usage.leaving = usage.leaving.saturating_add(row.amount.max(row.live));
        }
        add(&mut usage.stored, row.node, row.amount);
        let unstored = row.live.saturating_sub(row.amount);
        if unstored > 0 {
            add(&mut usage.unstored, row.node, unstored);
        }
    }

    /// Adds the total of a closed period, or usage that arrived after the period was closed.
    pub(super) fn add_sealed(&mut self, counter: &str, epoch: i64, amount: u64) {
        if let Some(usage) = self.counted_in(counter, epoch) {
            usage.sealed = Some(usage.sealed.unwrap_or_default().saturating_add(amount));
        }
    }

    /// Adds a usage record. Records are read newest first.
    pub(super) fn add_record(&mut self, row: RecordRow<'_>) -> Result<(), serde_json::Error> {
        self.records += 1;
        let Some(charges) = row.charges else {
            return Ok(());
        };
        for charge in charges_from_json(charges)? {
            let Some(usage) = self.counted_in(&charge.counter, charge.epoch) else {
                continue;
            };
            add(&mut usage.recorded, row.node, charge.amount);
            usage.requests += 1;
            if row.basis == Basis::PartialEstimate.as_str() {
                usage.estimated.0 += 1;
                usage.estimated.1 = usage.estimated.1.saturating_add(charge.amount);
            }
        }
        Ok(())
    }

    /// Returns true while there is time to read more records. Otherwise notes that records before
    /// `last` were not read.
    pub(super) fn may_read_on(&mut self, last: Timestamp) -> bool {
        let is_late = self.begun.elapsed() > READ_FOR;
        if is_late {
            self.unread_before = Some(last);
        }
        !is_late
    }

    fn counted_in(&mut self, counter: &str, epoch: i64) -> Option<&mut CounterUsage> {
        let usage = self.counter(counter)?;
        usage.period.epochs.contains(&epoch).then_some(usage)
    }

    /// Returns the entry of a counter, and creates it if needed. `None` if the counter is not
    /// selected or there are too many.
    fn counter(&mut self, name: &str) -> Option<&mut CounterUsage> {
        if !self.counters.contains_key(name) {
            let id: CounterId = name.parse().ok()?;
            if name.len() > COUNTER_BYTES || !self.query.filter.selects(&id) {
                return None;
            }
            let period = CounterPeriod::at(&id, self.query.at)?;
            if self.counters.len() >= MOST_COUNTERS {
                self.has_more_counters = true;
                return None;
            }
            let usage = CounterUsage::new(id, period);
            self.counters.insert(name.to_owned(), usage);
        }
        self.counters.get_mut(name)
    }

    /// Removes counters without usage in the period.
    pub(super) fn finish(mut self) -> Self {
        let known = &self.query.known;
        self.counters.retain(|_, usage| {
            let is_used = !usage.stored.is_empty() || !usage.recorded.is_empty();
            let is_reported = !usage.unstored.is_empty() || usage.sealed.is_some();
            is_used || is_reported || known.contains(&usage.id)
        });
        self
    }
}

fn add(sums: &mut BTreeMap<NodeKey, u64>, node: NodeKey, amount: u64) {
    let sum = sums.entry(node).or_default();
    *sum = sum.saturating_add(amount).min(i64::MAX as u64);
}

impl CounterUsage {
    /// Creates the entry of a counter with all amounts at zero.
    #[must_use]
    pub fn new(id: CounterId, period: CounterPeriod) -> Self {
        Self {
            id,
            period,
            recorded: BTreeMap::new(),
            requests: 0,
            estimated: (0, 0),
            stored: BTreeMap::new(),
            unstored: BTreeMap::new(),
            sealed: None,
            leaving: 0,
        }
    }
}
