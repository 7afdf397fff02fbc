//! A model of the shared database: what each request of a node's store does to it.
//!
//! It keeps the rules that the real one keeps: cells only grow, a term is taken only when its lease
//! is over or by its holder, an outcome of an older term than the stored one is refused. Its own
//! clock is the true one.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use policy::Timestamp;

use super::clock::true_time;
use super::entity_replica::EntityMap;
use super::lease_table::LeaseTable;
use super::scenario::InjectedBug;
use crate::core::{StoreReply, StoreRequest};
use crate::entity::Entity;
use crate::fold::{Folded, TOTALS, is_marker};
use crate::heartbeat::{DEPARTED_NAME, HeartbeatRow};
use crate::lease::escrow::LeaseState;
use crate::lease_message::{LeaseCall, LeaseGrants, StrandedClaim};
use crate::message::{Outcome, WireCell};
use crate::origin::{NodeKey, Origin};
use crate::sums::{LoadBound, MAX_UNSUMMED_ORIGINS, SUMS, is_process, marker};

/// How long a term lasts unless it is renewed.
const LEASE: Duration = Duration::from_secs(20);

type Cells = BTreeMap<(Origin, Arc<str>, i64), Stored>;

/// The rows.
#[derive(Debug, Default)]
pub(super) struct Database {
    cells: Cells,
    folded: Folded,
    pub(super) leases: LeaseTable,
    /// The cells and leases that a restore brings back.
    backup: (Cells, Folded, LeaseTable),
    restores: u64,
    heartbeats: BTreeMap<NodeKey, Heartbeat>,
    terms: BTreeMap<(String, String), TermRow>,
    outcomes: BTreeMap<(String, String), Outcome>,
    entities: Vec<Entity>,
    /// Every term that was ever given, with whom it was given to: the proof that no two have one.
    given: BTreeMap<(String, String, u64), Origin>,
    injected_bug: Option<InjectedBug>,
}

#[derive(Clone, Copy, Debug)]
struct Stored {
    used: u64,
    expires_at: Timestamp,
}

#[derive(Debug)]
struct Heartbeat {
    origin: Origin,
    name: String,
    region: String,
    address: SocketAddr,
    at: Duration,
}

#[derive(Clone, Debug)]
struct TermRow {
    term: u64,
    holder: Origin,
    until: Duration,
}

/// Who asks.
#[derive(Clone, Debug)]
pub(super) struct Client {
    pub(super) origin: Origin,
    pub(super) name: String,
    pub(super) region: String,
    pub(super) address: SocketAddr,
}

impl Database {
    pub(super) fn new(injected_bug: Option<InjectedBug>) -> Self {
        Self {
            injected_bug,
            ..Self::default()
        }
    }

    /// Does what was asked.
    pub(super) fn serve(
        &mut self,
        client: &Client,
        request: StoreRequest,
        now: Duration,
    ) -> StoreReply {
        match request {
            StoreRequest::RenewHeartbeat => {
                self.beat(client, now);
                StoreReply::RenewHeartbeat(Ok(()))
            }
            StoreRequest::FinalHeartbeat => {
                let gone = Client {
                    name: DEPARTED_NAME.to_owned(),
                    ..client.clone()
                };
                self.beat(&gone, now);
                StoreReply::RenewHeartbeat(Ok(()))
            }
            StoreRequest::ReadHeartbeats => StoreReply::ReadHeartbeats(Ok(self.rows(now))),
            StoreRequest::LoadCells(bound) => {
                let cells = within(&bound, self.live_cells(now)).into_iter();
                let cells = cells.chain(self.folded.markers());
                StoreReply::LoadCells(Ok(cells.collect()))
            }
            StoreRequest::Fold(ended) => {
                self.fold(&ended);
                StoreReply::Fold(Ok(false))
            }
            StoreRequest::FlushCells(cells) => {
                self.flush(&cells);
                StoreReply::FlushCells {
                    cells,
                    result: Ok(()),
                }
            }
            StoreRequest::TakeTerm { scope, task } => {
                let result = Ok(self.take_term(&scope, &task, client.origin, now));
                StoreReply::TakeTerm {
                    scope,
                    task,
                    result,
                }
            }
            StoreRequest::ReleaseTerm { scope, task, term } => {
                self.release_term(scope, task, term, client.origin, now);
                StoreReply::ReleaseTerm(Ok(()))
            }
            StoreRequest::ReadTerm { scope, task } => self.read_term(scope, task),
            StoreRequest::SaveOutcome(outcome) => {
                let (task, scope, term) =
                    (outcome.task.clone(), outcome.scope.clone(), outcome.term);
                let result = Ok(self.save(outcome));
                StoreReply::SaveOutcome {
                    task,
                    scope,
                    term,
                    result,
                }
            }
            StoreRequest::LoadOutcomes => {
                StoreReply::LoadOutcomes(Ok(self.outcomes.values().cloned().collect()))
            }
            StoreRequest::EntitiesSince { after } => StoreReply::EntitiesSince {
                after,
                result: Ok(self.entities_since(after)),
            },
            StoreRequest::SealWindows { term } => StoreReply::SealWindows {
                term,
                result: Ok(0),
            },
        }
    }

    pub(super) fn flush(&mut self, cells: &[(Origin, WireCell)]) {
        if let Some(ended) = Folded::of(cells) {
            self.fold(&ended);
        }
        for (origin, cell) in cells {
            if !is_marker(cell) && !self.folded.contains(*origin) {
                self.raise(*origin, cell);
            }
        }
    }

    fn fold(&mut self, ended: &Folded) {
        self.folded = self.folded.union(ended);
        let rows: Vec<_> = self
            .cells
            .extract_if(.., |(origin, ..), _| self.folded.contains(*origin))
            .collect();
        for ((_, counter, epoch), row) in rows {
            let total = self.cells.entry((TOTALS, counter, epoch));
            total
                .and_modify(|total| total.used += row.used)
                .or_insert(row);
        }
    }

    pub(super) fn back_up(&mut self) {
        self.backup = (self.cells.clone(), self.folded.clone(), self.leases.clone());
    }

    pub(super) fn restore(&mut self) {
        (self.cells, self.folded, self.leases) = self.backup.clone();
        self.restores += 1;
    }

    pub(super) fn lease(&mut self, mut call: LeaseCall, now: Duration) -> LeaseGrants {
        if self.injected_bug == Some(InjectedBug::IgnoreReturns) {
            call.reports.clear();
        }
        let usage = |counter: &str, epochs: &std::ops::RangeInclusive<i64>| {
            let mut totals = BTreeMap::new();
            for ((origin, name, epoch), stored) in &self.cells {
                if epochs.contains(epoch) && **name == *counter {
                    *totals.entry(*origin).or_default() += stored.used;
                }
            }
            totals
        };
        LeaseGrants {
            store_id: self.restores,
            grants: self.leases.call(&call, usage, now),
        }
    }

    pub(super) fn stranded(&self, now: Duration) -> Vec<StrandedClaim> {
        let open = self.leases.all(now).filter(|(claim, state)| {
            *state == LeaseState::Stranded
                && claim.can_strand()
                && claim.expires_at > true_time(now)
        });
        let stranded = open.map(|(claim, _)| StrandedClaim {
            claim: claim.clone(),
            amount: claim.leased,
        });
        stranded.collect()
    }

    fn read_term(&self, scope: String, task: String) -> StoreReply {
        let row = self.terms.get(&(scope.clone(), task.clone()));
        let result = Ok(row.map(|row| row.term));
        StoreReply::ReadTerm {
            scope,
            task,
            result,
        }
    }

    /// What an origin is known to have used in one epoch of a counter.
    pub(super) fn used(&self, origin: Origin, counter: &Arc<str>, epoch: i64) -> u64 {
        let key = (origin, Arc::clone(counter), epoch);
        self.cells.get(&key).map_or(0, |stored| stored.used)
    }

    /// Every cell: origin, counter, epoch, amount.
    pub(super) fn cells(&self) -> impl Iterator<Item = (Origin, &Arc<str>, i64, u64)> {
        let cells = self.cells.iter();
        cells.map(|((origin, counter, epoch), stored)| (*origin, counter, *epoch, stored.used))
    }

    /// Who was given a term.
    pub(super) fn holder(&self, scope: &str, task: &str, term: u64) -> Option<Origin> {
        let key = (scope.to_owned(), task.to_owned(), term);
        self.given.get(&key).copied()
    }

    /// The newest state of each entity, as it was at a revision.
    pub(super) fn entities_at(&self, revision: u64) -> EntityMap {
        let until = self.entities.iter();
        let until = until.filter(|entity| entity.revision <= revision);
        until
            .map(|entity| ((entity.kind.clone(), entity.name.clone()), entity.clone()))
            .collect()
    }

    pub(super) fn revision(&self) -> u64 {
        self.entities.len() as u64
    }

    pub(super) fn write(&mut self, name: String, body: Option<Box<str>>, now: Duration) -> Entity {
        let entity = Entity {
            kind: "virtual_key".to_owned(),
            name,
            revision: self.entities.len() as u64 + 1,
            body,
            changed_at: true_time(now),
        };
        self.entities.push(entity.clone());
        entity
    }

    fn beat(&mut self, client: &Client, now: Duration) {
        let row = Heartbeat {
            origin: client.origin,
            name: client.name.clone(),
            region: client.region.clone(),
            address: client.address,
            at: now,
        };
        let older = self.heartbeats.get(&client.origin.node);
        if older.is_none_or(|older| older.origin.boot <= client.origin.boot) {
            self.heartbeats.insert(client.origin.node, row);
        }
    }

    fn rows(&self, now: Duration) -> Vec<HeartbeatRow> {
        let rows = self.heartbeats.values();
        rows.map(|row| HeartbeatRow {
            address: Some(row.address),
            origin: row.origin,
            name: row.name.clone(),
            region: row.region.clone(),
            stale_for: now.saturating_sub(row.at),
            tag: Vec::new(),
            is_authentic: true,
        })
        .collect()
    }

    fn live_cells(&self, now: Duration) -> Vec<(Origin, WireCell)> {
        let live = self.cells.iter();
        live.filter(|(_, stored)| stored.expires_at > true_time(now))
            .map(|((origin, counter, epoch), stored)| {
                let cell = WireCell {
                    counter: Arc::clone(counter),
                    epoch: *epoch,
                    ver: 0,
                    used: stored.used,
                    held: 0,
                    expires_at: stored.expires_at,
                };
                (*origin, cell)
            })
            .collect()
    }

    pub(super) fn raise(&mut self, origin: Origin, cell: &WireCell) {
        let key = (origin, Arc::clone(&cell.counter), cell.epoch);
        let stored = self.cells.entry(key).or_insert(Stored {
            used: 0,
            expires_at: cell.expires_at,
        });
        stored.used = stored.used.max(cell.used);
        stored.expires_at = stored.expires_at.max(cell.expires_at);
    }

    fn take_term(&mut self, scope: &str, task: &str, by: Origin, now: Duration) -> Option<u64> {
        if self.injected_bug == Some(InjectedBug::OneTermForAll) {
            self.given
                .insert((scope.to_owned(), task.to_owned(), 1), by);
            return Some(1);
        }
        let key = (scope.to_owned(), task.to_owned());
        let row = self.terms.entry(key).or_insert(TermRow {
            term: 0,
            holder: by,
            until: Duration::ZERO,
        });
        if row.until >= now && row.holder.node != by.node {
            return None;
        }
        row.term += 1;
        row.holder = by;
        row.until = now + LEASE;
        self.given
            .insert((scope.to_owned(), task.to_owned(), row.term), by);
        Some(row.term)
    }

    fn release_term(&mut self, scope: String, task: String, term: u64, by: Origin, now: Duration) {
        if let Some(row) = self.terms.get_mut(&(scope, task))
            && row.term == term
            && row.holder == by
        {
            row.until = now.saturating_sub(Duration::from_millis(1));
        }
    }

    fn save(&mut self, outcome: Outcome) -> bool {
        let key = (outcome.scope.clone(), outcome.task.clone());
        let present = self.terms.get(&key).map_or(0, |row| row.term);
        let stored = self.outcomes.get(&key).map_or(0, |stored| stored.term);
        if outcome.term < present || outcome.term > present && outcome.term < stored {
            return false;
        }
        self.outcomes.insert(key, outcome);
        true
    }

    pub(super) fn entities_since(&self, after: u64) -> Vec<Entity> {
        let all = self.entities.iter();
        all.filter(|entity| entity.revision > after)
            .cloned()
            .collect()
    }
}

/// Replaces the cells of processes and the totals by sums if there are too many, as Postgres does.
fn within(bound: &LoadBound, mut cells: Vec<(Origin, WireCell)>) -> Vec<(Origin, WireCell)> {
    let mut origins: BTreeSet<Origin> = cells.iter().map(|(origin, _)| *origin).collect();
    if cells.len() <= bound.max_cells && origins.len() <= MAX_UNSUMMED_ORIGINS {
        return cells;
    }
    cells.retain(|(origin, _)| !bound.linked.contains(origin));
    origins.retain(|origin| is_process(*origin) && !bound.linked.contains(origin));
    let mut sums = BTreeMap::<_, WireCell>::new();
    for (_, cell) in cells.extract_if(.., |(it, _)| *it == TOTALS || is_process(*it)) {
        sums.entry((Arc::clone(&cell.counter), cell.epoch))
            .and_modify(|sum| sum.used += cell.used)
            .or_insert(cell);
    }
    cells.extend(sums.into_values().map(|sum| (SUMS, sum)));
    cells.extend(origins.into_iter().map(marker));
    cells
}
