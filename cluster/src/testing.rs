//! Test values and fakes for this crate.

#[path = "../store/tests/ports/mod.rs"]
#[allow(unreachable_pub, reason = "the gateway's tests use it too")]
pub(crate) mod ports;

#[path = "../store/tests/postgres/mod.rs"]
#[allow(dead_code, unreachable_pub, reason = "the gateway's tests use it too")]
pub(crate) mod postgres;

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
use cluster_store::audit::{AuditHead, AuditKey, AuditRow};
use cluster_store::testing::{change, entity_write};
use cluster_store::{
    AddedCells, CellCursor, CellLoadOptions, ClusterStore, LoadedCells, MemoryStore, ObjectQuery,
    ReconciliationQuery, RecordPosition, Store, StoreError, StoredObject, StoredUsage,
    SummaryQuery, UsagePage, UsageQuery, UsageRecord, UsageSummary, WindowSealRequest,
    WindowSealResult, WriteError, WrittenEntities,
};
use policy::{Cell, Timestamp};

pub(crate) use self::wait::{until, within};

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
        max_cells: cluster_core::cell::MAX_CELLS,
        tls: None,
        build: "test".to_owned(),
        tasks: Vec::new(),
        fatal,
    }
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

    fn summarise_into(
        &self,
        query: &SummaryQuery,
        sink: cluster_store::RowSink<'_>,
    ) -> Result<UsageSummary, StoreError> {
        self.inner.summarise_into(query, sink)
    }

    fn objects(&self, ids: &[&str], owner: &str) -> Result<Vec<StoredObject>, StoreError> {
        self.try_to(|inner| inner.objects(ids, owner))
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
        if spend(&self.lose_answer) {
            Err(down("read the response"))
        } else {
            Ok(done)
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
        address: Option<SocketAddr>,
        tag: &[u8],
    ) -> Result<(), StoreError> {
        self.try_to(|inner| inner.heartbeat(origin, name, region, address, tag))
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
