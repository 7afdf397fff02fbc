//! Test values and fakes for this crate.

#[path = "../tests/postgres/mod.rs"]
#[allow(dead_code, unreachable_pub, reason = "the gateway's tests use it too")]
pub(crate) mod postgres;

#[path = "../core/src/simulation/lease_table.rs"]
#[allow(dead_code, reason = "the simulation uses it too")]
pub(crate) mod lease_table;

#[path = "../core/src/simulation/site_ledger.rs"]
pub(crate) mod site_ledger;

#[path = "../tests/wait/mod.rs"]
mod wait;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use cluster_core::config::{ClusterConfig, PartitionPolicy};
use cluster_core::entity::{Change, Entity, EntityWrite, Expect};
use cluster_core::heartbeat::HeartbeatRow;
use cluster_core::message::{Outcome, WireCell};
use cluster_core::origin::{NodeKey, Origin};
use policy::{Cell, Charge, NanoUsd, Timestamp, Usage};
pub(crate) use wait::{until, within};

use crate::audit::{AuditHead, AuditKey, AuditRow};
use crate::error::{StoreError, WriteError};
use crate::record::AttemptDetails;
use crate::record::{Basis, EndReason, StoredObject, UsageDetails, UsageRecord};
use crate::store::{
    AddedCells, CellCursor, CellLoadOptions, ClusterStore, LoadedCells, MemoryStore, ObjectQuery,
    ReconciliationQuery, RecordPosition, Store, StoredUsage, SummaryQuery, UsagePage, UsageQuery,
    UsageSummary, WindowSealRequest, WindowSealResult, WrittenEntities,
};

/// The expiry of the cells of test records.
pub(crate) const EXPIRY: Timestamp = Timestamp(2_000_000_000_000);

/// A process of a node.
pub(crate) const fn origin(node: u128, boot: u64) -> Origin {
    Origin {
        node: NodeKey(node),
        boot,
    }
}

/// The configuration of a member `name` of a cluster without secrets and peers.
pub(crate) fn cluster_config(name: &str, gossip: SocketAddr, grpc: SocketAddr) -> ClusterConfig {
    ClusterConfig {
        name: "cluster-of-tests".to_owned(),
        node_id: name.to_owned(),
        region: "eu".to_owned(),
        zone: String::new(),
        secrets: Vec::new(),
        gossip_bind: gossip,
        gossip_advertise: gossip,
        grpc_bind: grpc,
        grpc_port: grpc.port(),
        peers: Vec::new(),
        discovery: None,
        brokers: None,
        suspicion: Duration::from_secs(10),
        failure_threshold: 3,
        dial_timeout: Duration::from_secs(10),
        sync_interval: Duration::from_millis(100),
        partition: PartitionPolicy::Share,
        leases: cluster_core::config::LeaseConfig::default(),
        forget_after: Duration::from_secs(600),
        tls: None,
        protocol_max: 2,
        build: "test".to_owned(),
        tasks: Vec::new(),
        fatal,
    }
}

/// A record with a unique id for each number, which adds `number` nano-dollars and one request.
pub(crate) fn record(number: u64) -> UsageRecord {
    UsageRecord {
        request_id: format!("{number:032x}"),
        key: "demo".to_owned(),
        team: Some("search".to_owned()),
        customer: None,
        user: Some("ada".to_owned()),
        rule: None,
        model_requested: "gpt \"5\"\n".to_owned(),
        model_served: Some("gpt-5-2026".to_owned()),
        provider: Some("openai".to_owned()),
        credential: None,
        endpoint: "chat_completions".to_owned(),
        stream: number.is_multiple_of(2),
        usage: Usage {
            input: number,
            cache_read: 1,
            cache_write: 2,
            cache_write_1h: 3,
            output: 4,
            reasoning: 5,
            web_search: number % 3,
            ..Usage::default()
        },
        cost: NanoUsd(number),
        basis: Basis::Reported,
        status: 200,
        started_at: Timestamp(1_764_000_000_000 + number),
        first_byte_ms: Some(12),
        duration_ms: 340,
        attempts: 1,
        end: EndReason::Success,
        upstream_request_id: Some("req_é".to_owned()),
        tags: (0..number % 3)
            .map(|tag| (format!("tag-{tag}"), format!("{} \"é\"", number % 2)))
            .collect(),
        details: number.is_multiple_of(5).then(|| Box::new(details("flex"))),
        objects: Vec::new(),
        charges: vec![charge("usd", 7, number), charge("requests", 9, 1)],
    }
}

/// A response of a virtual key, which never expires.
pub(crate) fn stored_object(id: &str, owner: &str) -> StoredObject {
    StoredObject {
        id: id.to_owned(),
        kind: "response".to_owned(),
        owner: owner.to_owned(),
        provider: "openai".to_owned(),
        credential: "main".to_owned(),
        endpoint: 7,
        created_at: Timestamp(1_764_000_000_000),
        expires_at: StoredObject::NEVER,
        body: None,
        job: None,
        deleted: false,
    }
}

/// Details with every field set.
pub(crate) fn details(tier: &str) -> UsageDetails {
    let mut details = UsageDetails {
        service_tier: Some(tier.to_owned()),
        speed: Some("fast".to_owned()),
        inference_geo: Some("us".to_owned()),
        models: Vec::new(),
        ..UsageDetails::default()
    };
    let usage = Usage {
        input: 3,
        image_output: 4,
        ..Usage::default()
    };
    details.add("image-1", &usage, NanoUsd(5));
    details.add_attempt(AttemptDetails {
        began_ms: None,
        is_quota_exhausted: false,
        error: None,
        provider: "openai".to_owned(),
        model: "gpt".to_owned(),
        credential: "main".to_owned(),
        outcome: "first_byte_timeout".to_owned(),
        duration_ms: 6,
        cost: NanoUsd(7),
    });
    details
}

pub(crate) fn charge(counter: &str, epoch: i64, amount: u64) -> Charge {
    Charge {
        counter: counter.into(),
        epoch,
        amount,
        expires_at: EXPIRY,
    }
}

/// The settled amount of one cell.
pub(crate) fn amount(cells: &[Cell], counter: &str) -> u64 {
    cells
        .iter()
        .filter(|cell| cell.counter == counter)
        .map(|cell| cell.amount)
        .sum()
}

/// A query for the newest records of all keys.
pub(crate) fn newest(limit: u32) -> UsageQuery<'static> {
    UsageQuery {
        limit,
        older_than: None,
    }
}

/// Asserts that the store holds exactly the records with these numbers, each counted once.
pub(crate) fn assert_exactly(store: &dyn Store, numbers: impl IntoIterator<Item = u64>) {
    let mut numbers: Vec<u64> = numbers.into_iter().collect();
    numbers.sort_unstable();
    // In pages, because a statement has a time limit.
    let (mut ids, mut older_than) = (Vec::new(), None::<String>);
    loop {
        let query = UsageQuery {
            older_than: older_than.as_deref(),
            ..newest(500)
        };
        let page = store.recent_usage(query).expect("a readable store");
        ids.extend(page.records.into_iter().map(|record| record.request_id));
        older_than = page.next;
        if older_than.is_none() {
            break;
        }
    }
    ids.reverse();
    let expected: Vec<String> = numbers.iter().map(|n| record(*n).request_id).collect();
    assert_eq!(ids, expected);
    let cells = store
        .load_cells(Timestamp(0))
        .expect("a readable store")
        .cells();
    assert_eq!(amount(&cells, "usd"), numbers.iter().sum::<u64>());
    assert_eq!(amount(&cells, "requests"), numbers.len() as u64);
}

/// A store in memory that fails on demand and outlives the node that uses it.
#[derive(Clone, Debug, Default)]
pub(crate) struct FlakyStore {
    pub(crate) inner: Arc<MemoryStore>,
    /// Calls that fail before anything is done.
    pub(crate) refuse: Arc<AtomicUsize>,
    /// Calls that fail after the commit, as if the response was lost.
    pub(crate) lose_answer: Arc<AtomicUsize>,
    /// The request id of a record that the store rejects.
    pub(crate) rejected: Arc<Mutex<Option<String>>>,
    /// Calls made.
    pub(crate) calls: Arc<AtomicU64>,
    /// Cluster calls block while this is locked.
    pub(crate) gate: Arc<Mutex<()>>,
    /// A team that is deleted after the next page of entities was read.
    pub(crate) delete_next: Arc<Mutex<Option<String>>>,
}

impl FlakyStore {
    /// Makes every write fail, or none.
    pub(crate) fn set_down(&self, down: bool) {
        self.refuse
            .store(if down { usize::MAX } else { 0 }, Ordering::SeqCst);
    }
}

impl Store for FlakyStore {
    fn record_usage(&self, origin: Origin, batch: &[UsageRecord]) -> Result<u64, StoreError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        if spend(&self.refuse) {
            return Err(down("write"));
        }
        let rejected = self.rejected.lock().unwrap().clone();
        if batch
            .iter()
            .any(|one| Some(&one.request_id) == rejected.as_ref())
        {
            return Err(StoreError::Rejected {
                action: "store usage records",
                source: "a constraint".into(),
            });
        }
        let fresh = self.inner.record_usage(origin, batch)?;
        if spend(&self.lose_answer) {
            return Err(down("read the response"));
        }
        Ok(fresh)
    }

    fn load(&self, loading: CellLoadOptions) -> Result<LoadedCells, StoreError> {
        self.inner.load(loading)
    }

    fn check(&self) -> Result<(), StoreError> {
        match self.refuse.load(Ordering::SeqCst) {
            0 => Ok(()),
            _ => Err(down("query the store")),
        }
    }

    fn merge_cells(
        &self,
        me: Origin,
        after: &CellCursor,
    ) -> Result<Option<CellCursor>, StoreError> {
        self.inner.merge_cells(me, after)
    }

    fn added_cells(
        &self,
        origin: Origin,
        after: RecordPosition,
        limit: u32,
    ) -> Result<AddedCells, StoreError> {
        self.inner.added_cells(origin, after, limit)
    }

    fn expire_cells(&self, now: Timestamp) -> Result<u64, StoreError> {
        self.inner.expire_cells(now)
    }

    fn usage(&self, request_id: &str) -> Result<Option<UsageRecord>, StoreError> {
        self.inner.usage(request_id)
    }

    fn recent_usage(&self, query: UsageQuery<'_>) -> Result<UsagePage, StoreError> {
        self.inner.recent_usage(query)
    }

    fn reconcile(&self, query: &ReconciliationQuery) -> Result<StoredUsage, StoreError> {
        self.inner.reconcile(query)
    }

    fn summarise(&self, query: &SummaryQuery) -> Result<UsageSummary, StoreError> {
        self.inner.summarise(query)
    }

    fn object(&self, id: &str, owner: &str) -> Result<Option<StoredObject>, StoreError> {
        self.try_to(|inner| inner.object(id, owner))
    }

    fn list_objects(&self, query: ObjectQuery<'_>) -> Result<Vec<StoredObject>, StoreError> {
        self.try_to(|inner| inner.list_objects(query))
    }

    fn claim_jobs(
        &self,
        node: NodeKey,
        lease: Duration,
        limit: u32,
    ) -> Result<Vec<StoredObject>, StoreError> {
        self.try_to(|inner| inner.claim_jobs(node, lease, limit))
    }

    fn expire_objects(&self) -> Result<u64, StoreError> {
        self.inner.expire_objects()
    }

    fn usage_count(&self) -> Result<u64, StoreError> {
        self.inner.usage_count()
    }

    fn write_entities(
        &self,
        writes: &[EntityWrite],
        change: &Change,
        key: &AuditKey,
    ) -> Result<WrittenEntities, WriteError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        if spend(&self.refuse) {
            return Err(down("write entities").into());
        }
        let written = self.inner.write_entities(writes, change, key)?;
        if spend(&self.lose_answer) {
            return Err(down("read the response").into());
        }
        Ok(written)
    }

    fn entities_since(&self, after: u64, limit: u32) -> Result<Vec<Entity>, StoreError> {
        if spend(&self.refuse) {
            return Err(down("read entities"));
        }
        let page = self.inner.entities_since(after, limit);
        if let Some(name) = self
            .delete_next
            .lock()
            .expect("no test panics in it")
            .take()
        {
            let delete = [entity_write(&name, Expect::Any, None)];
            let key = AuditKey::keyless();
            let deleted = self.inner.write_entities(&delete, &change(&name), &key);
            deleted.expect("it is there");
        }
        page
    }

    fn ensure_revision(&self, seen: u64) -> Result<(u64, bool), StoreError> {
        self.inner.ensure_revision(seen)
    }

    fn audit_rows(&self, after_seq: u64, limit: u32) -> Result<Vec<AuditRow>, StoreError> {
        self.inner.audit_rows(after_seq, limit)
    }

    fn audit_head(&self) -> Result<Option<AuditHead>, StoreError> {
        self.inner.audit_head()
    }
}

impl FlakyStore {
    /// Runs `call`, unless the store is down or its response is lost.
    fn try_to<T>(
        &self,
        call: impl FnOnce(&MemoryStore) -> Result<T, StoreError>,
    ) -> Result<T, StoreError> {
        self.calls.fetch_add(1, Ordering::SeqCst);
        drop(self.gate.lock());
        if spend(&self.refuse) {
            return Err(down("reach the store"));
        }
        let done = call(&self.inner)?;
        match spend(&self.lose_answer) {
            true => Err(down("read the response")),
            false => Ok(done),
        }
    }
}

impl ClusterStore for FlakyStore {
    fn cells_by_origin(&self, now: Timestamp) -> Result<Vec<(Origin, Cell)>, StoreError> {
        self.try_to(|inner| inner.cells_by_origin(now))
    }

    fn flush_cells(&self, cells: &[(Origin, WireCell)]) -> Result<(), StoreError> {
        self.try_to(|inner| inner.flush_cells(cells))
    }

    fn expire_windows(&self, now: Timestamp) -> Result<u64, StoreError> {
        self.inner.expire_windows(now)
    }

    fn heartbeat(
        &self,
        origin: Origin,
        name: &str,
        region: &str,
        tag: &[u8],
    ) -> Result<(), StoreError> {
        self.try_to(|inner| inner.heartbeat(origin, name, region, tag))
    }

    fn heartbeats(&self) -> Result<Vec<HeartbeatRow>, StoreError> {
        self.try_to(|inner| inner.heartbeats())
    }

    fn acquire_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        lease: Duration,
    ) -> Result<Option<u64>, StoreError> {
        self.try_to(|inner| inner.acquire_lease(scope, task, me, lease))
    }

    fn release_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        term: u64,
    ) -> Result<(), StoreError> {
        self.try_to(|inner| inner.release_lease(scope, task, me, term))
    }

    fn purge_sealed(&self, sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        self.try_to(|inner| inner.purge_sealed(sealing))
    }

    fn current_term(&self, scope: &str, task: &str) -> Result<Option<u64>, StoreError> {
        self.try_to(|inner| inner.current_term(scope, task))
    }

    fn save_outcome(&self, outcome: &Outcome) -> Result<bool, StoreError> {
        self.try_to(|inner| inner.save_outcome(outcome))
    }

    fn outcomes(&self) -> Result<Vec<Outcome>, StoreError> {
        self.try_to(|inner| inner.outcomes())
    }

    fn seal_windows(&self, sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        self.try_to(|inner| inner.seal_windows(sealing))
    }
}

fn spend(failures: &AtomicUsize) -> bool {
    let take = |left: usize| match left {
        0 => None,
        usize::MAX => Some(usize::MAX),
        left => Some(left - 1),
    };
    failures
        .fetch_update(Ordering::SeqCst, Ordering::SeqCst, take)
        .is_ok()
}

fn down(action: &'static str) -> StoreError {
    StoreError::Failed {
        action,
        source: "the store is down".into(),
    }
}

/// A fatal error handler that fails the test.
pub(crate) fn fatal(why: &str) {
    panic!("fatal error: {why}");
}

/// The creation of a team, for the audit log.
pub(crate) fn change(name: &str) -> Change {
    Change {
        at: Timestamp(1_764_000_000_123),
        actor: "ops".to_owned(),
        peer: "127.0.0.1:4000".to_owned(),
        action: "create".to_owned(),
        kind: "team".to_owned(),
        name: name.to_owned(),
        before: None,
        after: Some("{\"name\":\"***\"}".to_owned()),
    }
}

pub(crate) fn entity_write(name: &str, expect: Expect, body: Option<&str>) -> EntityWrite {
    EntityWrite {
        kind: "team".to_owned(),
        name: name.to_owned(),
        expect,
        body: body.map(str::to_owned),
        changed_at: None,
    }
}
