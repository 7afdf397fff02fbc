//! An in-memory store, the reference implementation for tests of the database stores.

mod fleet;

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::time::{Duration, Instant, UNIX_EPOCH};

use cluster_core::entity::{Change, Entity, EntityWrite};
use cluster_core::heartbeat::HeartbeatRow;
use cluster_core::message::Outcome;
use cluster_core::origin::{NodeKey, Origin};
use parking_lot::{Mutex, MutexGuard};
use policy::Timestamp;

use self::fleet::Term;
use super::{
    ALL_ORIGINS, AddedCells, CellCursor, CellLoadOptions, CellSums, LoadedCells, ObjectQuery,
    ReconciliationQuery, RecordPosition, Store, StoredUsage, SummaryQuery, UNKNOWN_NODE,
    UsageGroup, UsagePage, UsageQuery, UsageSummary, UsageTotals, WrittenEntities,
    check_expectation, sums,
};
use crate::audit::{self, AuditHead, AuditKey, AuditRow};
use crate::error::{StoreError, WriteError};
use crate::reconciliation::{CellRow, RecordRow};
use crate::record::{JOB_LEASE, RequestOutcome, StoredObject, UsageRecord, append_charges};
use crate::summary::{RowCounter, RowSink};

/// A store that keeps everything in maps.
#[derive(Debug, Default)]
pub struct MemoryStore {
    tables: Mutex<Tables>,
}

#[derive(Debug, Default)]
struct Tables {
    usage: BTreeMap<String, UsageRecord>,
    /// Request ids with their origins, in the order of arrival.
    order: Vec<(String, Origin)>,
    /// The counter cells, by counter, epoch and origin.
    cells: BTreeMap<(String, i64, Origin), StoredCell>,
    heartbeats: BTreeMap<NodeKey, (HeartbeatRow, Instant)>,
    /// The leases of leader tasks, by scope and task. `outcomes` has the same keys.
    terms: BTreeMap<(String, String), Term>,
    outcomes: BTreeMap<(String, String), Outcome>,
    /// The totals of closed periods, by counter and epoch.
    sealed: BTreeMap<(String, i64), Sealed>,
    late: Vec<((String, i64), u64)>,
    revision: u64,
    /// The newest state of each entity, by kind and name.
    entities: BTreeMap<(String, String), Entity>,
    audit: Vec<AuditRow>,
    head: Option<AuditHead>,
    /// The stored objects, by id and owner.
    objects: BTreeMap<(String, String), KeptObject>,
}

#[derive(Debug)]
struct KeptObject {
    state: StoredObject,
    /// The node that watches the object's job, until `watched_until`.
    watcher: NodeKey,
    watched_until: Instant,
}

/// The total of a closed period of one counter, and when the period ended.
#[derive(Clone, Copy, Debug, Default)]
struct Sealed {
    amount: u64,
    ended: Timestamp,
}

/// The stored usage of one process (origin) on one limit's counter in one period (epoch).
#[derive(Clone, Copy, Debug, Default)]
struct StoredCell {
    /// The sum of the charges of the cell's usage records.
    amount: u64,
    /// The total that the cell's origin has reported, which may be ahead of its records.
    live: u64,
    expires_at: Timestamp,
}

/// Returns the value of a record that a report groups by.
fn group_of(record: &UsageRecord, group: &UsageGroup) -> Option<String> {
    let served = record.model_served.as_ref();
    match group {
        UsageGroup::Key => Some(record.key.clone()),
        UsageGroup::Team => record.team.clone(),
        UsageGroup::Customer => record.customer.clone(),
        UsageGroup::User => record.user.clone(),
        UsageGroup::Model => Some(served.unwrap_or(&record.model_requested).clone()),
        UsageGroup::Provider => record.provider.clone(),
        UsageGroup::Credential => record.credential.clone(),
        UsageGroup::Person => policy::person_of_key(&record.key).map(str::to_owned),
        UsageGroup::RequestedModel => Some(record.model_requested.clone()),
        UsageGroup::Tag(tag) => record.tags.get(tag).cloned(),
        UsageGroup::Session => record.session.clone(),
        UsageGroup::Agent => record.agent.clone(),
        UsageGroup::CacheMiss => None,
    }
}

/// Returns what a record adds to a report.
fn totals_of(record: &UsageRecord) -> UsageTotals {
    let usage = &record.usage;
    let is_request = record.is_request();
    let saved = record.details.as_ref().and_then(|it| it.saved_nano_usd);
    UsageTotals {
        cache_hits: saved.is_some().into(),
        saved_nano_usd: saved.unwrap_or(0),
        estimated_nano_usd: record.cost.0
            * u64::from(record.basis == crate::Basis::PartialEstimate),
        requests: is_request.into(),
        failed: (is_request && record.outcome() == RequestOutcome::Failed).into(),
        rejected: (is_request && record.outcome() == RequestOutcome::Rejected).into(),
        input_tokens: usage.input + usage.media_input() + usage.image_cache_read,
        cache_read_tokens: usage.cache_read,
        cache_write_tokens: usage.cache_write + usage.cache_write_1h,
        output_tokens: usage.output + usage.reasoning + usage.media_output(),
        cost_nano_usd: record.cost.0,
        duration_ms: record.duration_ms,
        answered: record.first_byte_ms.is_some().into(),
        first_byte_ms: record.first_byte_ms.unwrap_or_default(),
    }
}

impl MemoryStore {
    fn tables(&self) -> MutexGuard<'_, Tables> {
        // No method can panic between two changes of the maps, so they are always consistent.
        self.tables.lock()
    }
}

impl Store for MemoryStore {
    fn record_usage(&self, origin: Origin, batch: &[UsageRecord]) -> Result<u64, StoreError> {
        let mut tables = self.tables();
        let mut fresh = 0;
        for record in batch {
            if tables.usage.contains_key(&record.request_id) {
                continue;
            }
            for charge in &record.charges {
                let key = (charge.counter.to_string(), charge.epoch, origin);
                let kept = tables.cells.entry(key).or_default();
                kept.amount = kept
                    .amount
                    .saturating_add(charge.amount)
                    .min(i64::MAX as u64);
                kept.expires_at = charge.expires_at.max(kept.expires_at);
            }
            tables
                .usage
                .insert(record.request_id.clone(), record.clone());
            tables.order.push((record.request_id.clone(), origin));
            for state in &record.objects {
                let key = (state.id.clone(), state.owner.clone());
                let kept = KeptObject {
                    state: state.clone(),
                    watcher: origin.node,
                    watched_until: Instant::now() + JOB_LEASE,
                };
                if state.deleted {
                    drop(tables.objects.remove(&key))
                } else {
                    drop(tables.objects.insert(key, kept))
                }
            }
            fresh += 1;
        }
        Ok(fresh)
    }

    fn load(&self, loading: CellLoadOptions) -> Result<LoadedCells, StoreError> {
        let tables = self.tables();
        let by_origin = tables.live_cells(loading.now);
        Ok(LoadedCells {
            by_origin: if loading.per_origin {
                by_origin
            } else {
                sums(&by_origin)
                    .into_iter()
                    .map(|cell| (ALL_ORIGINS, cell))
                    .collect()
            },
            position: RecordPosition(tables.order.len() as i64),
        })
    }

    fn merge_cells(&self, _: Origin, _: &CellCursor) -> Result<Option<CellCursor>, StoreError> {
        Ok(None)
    }

    fn added_cells(
        &self,
        origin: Origin,
        after: RecordPosition,
        limit: u32,
    ) -> Result<AddedCells, StoreError> {
        let is_of_it =
            |of: Origin| of == origin || (of.node == UNKNOWN_NODE && of.boot == origin.boot);
        let tables = self.tables();
        let rest = tables.order.get(after.0 as usize..).unwrap_or_default();
        let page = &rest[..rest.len().min(limit as usize)];
        let mut sums = CellSums::default();
        for (id, _) in page.iter().filter(|(_, of)| is_of_it(*of)) {
            sums.add_charges(&tables.usage[id].charges);
        }
        Ok(AddedCells {
            cells: sums.cells(),
            position: RecordPosition(after.0 + page.len() as i64),
            complete: page.len() < limit as usize,
        })
    }

    fn expire_cells(&self, now: Timestamp) -> Result<u64, StoreError> {
        let mut tables = self.tables();
        let before = tables.cells.len();
        tables.cells.retain(|_, kept| kept.expires_at > now);
        Ok((before - tables.cells.len()) as u64)
    }

    fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError> {
        Ok(self.tables().usage.get(request_id).cloned())
    }

    fn recent_usage(&self, query: UsageQuery<'_>) -> Result<UsagePage, StoreError> {
        let tables = self.tables();
        let older = tables.usage.range(..query.upper().to_owned()).rev();
        Ok(query.page(
            older
                .take(query.wanted())
                .map(|(_, record)| record.clone())
                .collect(),
        ))
    }

    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError> {
        let tables = self.tables();
        let mut usage = StoredUsage::new(query);
        for ((counter, epoch, origin), kept) in &tables.cells {
            usage.add_cell(CellRow {
                counter,
                epoch: *epoch,
                node: origin.node,
                amount: kept.amount,
                live: kept.live,
            });
        }
        for ((counter, epoch), sealed) in &tables.sealed {
            usage.add_sealed(counter, *epoch, sealed.amount);
        }
        for ((counter, epoch), amount) in &tables.late {
            usage.add_sealed(counter, *epoch, *amount);
        }
        let (first, last) = usage.request_ids();
        for (request_id, record) in tables.usage.range(first..last).rev() {
            let mut charges = Vec::new();
            append_charges(&record.charges, &mut charges);
            let mut order = tables.order.iter();
            let written = order.find(|(id, _)| id == request_id);
            let read = usage.add_record(RecordRow {
                node: written.map_or(UNKNOWN_NODE, |(_, origin)| origin.node),
                basis: record.basis.as_str(),
                charges: std::str::from_utf8(&charges).ok(),
            });
            read.expect("charges read back");
        }
        usage.oldest_record = tables.usage.values().next().map(|one| one.started_at);
        Ok(usage.finish())
    }

    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: RowSink<'_>,
    ) -> Result<UsageSummary, StoreError> {
        let tables = self.tables();
        let (mut counter, mut total) = (RowCounter::new(query, sink), UsageTotals::default());
        for (index, period) in query.periods.iter().enumerate() {
            let mut sums: BTreeMap<Vec<String>, UsageTotals> = BTreeMap::new();
            for record in tables.usage.values() {
                let value = |group: &UsageGroup| group_of(record, group).unwrap_or_default();
                let is_selected = query.only.iter().all(|(group, only)| value(group) == *only);
                if !period.contains(&record.started_at) || !is_selected {
                    continue;
                }
                let totals = totals_of(record);
                let group: Vec<String> = query.group_by.iter().map(value).collect();
                let sum = sums.entry(group).or_default();
                *sum = sum.plus(&totals);
                total = total.plus(&totals);
            }
            let mut found: Vec<_> = sums.into_iter().collect();
            found.sort_by_key(|(_, sum)| (Reverse(sum.cost_nano_usd), Reverse(sum.requests)));
            found.retain(|(_, sum)| *sum != UsageTotals::default());
            for (group, sum) in found {
                counter.add((index, group, sum));
            }
        }
        Ok(UsageSummary {
            total,
            ..counter.summary
        })
    }

    fn objects(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        let tables = self.tables();
        let find = |id: &&str| {
            let found = tables.objects.iter().filter(|(key, _)| key.0 == *id);
            let (_, kept) = found.min_by_key(|(key, _)| key.1 != owner)?;
            Some(kept.state.clone())
        };
        Ok(ids.iter().filter_map(find).collect())
    }

    fn list_objects(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        let tables = self.tables();
        let is_listed = |state: &&StoredObject| {
            state.owner == query.owner && state.kind == query.kind && state.body.is_some()
        };
        let states = tables.objects.values().map(|kept| &kept.state);
        let mut listed: Vec<_> = states.filter(is_listed).cloned().collect();
        listed.sort_by(|one, other| (one.created_at, &one.id).cmp(&(other.created_at, &other.id)));
        if !query.oldest_first {
            listed.reverse();
        }
        if let Some(after) = query.after {
            let last = listed.iter().position(|state| state.id == after);
            listed.drain(..last.map_or(listed.len(), |last| last + 1));
        }
        listed.truncate(query.limit as usize);
        Ok(listed)
    }

    fn claim_jobs(
        &self,
        node: NodeKey,
        lease: Duration,
        limit: u32,
    ) -> Result<Vec<StoredObject>, StoreError> {
        let (mut tables, now) = (self.tables(), Instant::now());
        let pending = tables
            .objects
            .values_mut()
            .filter(|kept| kept.state.job.is_some());
        let free = pending.filter(|kept| kept.watcher == node || kept.watched_until <= now);
        let claimed = free.take(limit as usize).map(|kept| {
            (kept.watcher, kept.watched_until) = (node, now + lease);
            kept.state.clone()
        });
        Ok(claimed.collect())
    }

    fn expire_objects(&self) -> Result<u64, StoreError> {
        let now = Timestamp(
            UNIX_EPOCH
                .elapsed()
                .map_or(0, |since| since.as_millis() as u64),
        );
        let mut tables = self.tables();
        let before = tables.objects.len();
        tables.objects.retain(|_, kept| kept.state.expires_at > now);
        Ok((before - tables.objects.len()) as u64)
    }

    fn usage_count(&self) -> Result<u64, StoreError> {
        Ok(self.tables().usage.len() as u64)
    }

    fn write_entities(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<WrittenEntities, WriteError> {
        let mut tables = self.tables();
        let mut entities = tables.entities.clone();
        let revision = tables.revision + u64::from(!writes.is_empty());
        let mut written = Vec::new();
        for write in writes {
            let place = (write.kind.clone(), write.name.clone());
            let live = entities.get(&place).filter(|entity| entity.body.is_some());
            check_expectation(write, live.map(|entity| entity.revision))?;
            let entity = crate::entity_after(write, revision, change.at);
            entities.insert(place, entity.clone());
            written.push(entity);
        }
        let from = tables.head.as_ref().map_or(1, |head| head.seq);
        let rest = tables.audit.iter().filter(|row| row.seq >= from);
        let last: Vec<_> = rest.take(2).cloned().collect();
        audit::verify_tail(tables.head.as_ref(), &last, key)?;
        let (row, head) = audit::next(tables.head.as_ref(), change, revision, key)?;
        tables.entities = entities;
        tables.revision = revision;
        tables.audit.push(row.clone());
        tables.head = Some(head);
        Ok(WrittenEntities {
            entities: written,
            row,
        })
    }

    fn entities_since(&self, after: u64, limit: u32) -> Result<Vec<Entity>, StoreError> {
        let tables = self.tables();
        let mut found: Vec<Entity> = tables
            .entities
            .values()
            .filter(|entity| entity.revision > after)
            .cloned()
            .collect();
        found.sort_by_key(|entity| entity.revision);
        if let Some(last) = found.get((limit.max(1) - 1) as usize) {
            let last = last.revision;
            found.retain(|entity| entity.revision <= last);
        }
        Ok(found)
    }

    fn audit_rows(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        let tables = self.tables();
        let rows = tables.audit.iter().filter(|row| row.seq > after_seq);
        Ok(rows.take(limit as usize).cloned().collect())
    }

    fn audit_head(&self) -> Result<Option<AuditHead>, StoreError> {
        Ok(self.tables().head.clone())
    }
}
