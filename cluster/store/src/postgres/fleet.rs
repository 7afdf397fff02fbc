//! The cluster part of the Postgres store: heartbeats, leader leases and results of leader tasks. All
//! times are those of the server, so that leases expire for all nodes at once.

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster_core::fold::Folded;
use cluster_core::heartbeat::HeartbeatRow;
use cluster_core::lease_message::{LeaseCall, LeaseGrants, LedgerCursor, LedgerUpdate};
use cluster_core::message::{Outcome, WireCell};
use cluster_core::origin::Origin;
use cluster_core::sums::LoadBound;
use cluster_core::view::ForgottenLeases;
use policy::{Cell, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::cells::{self, ExpiryScope};
use super::query::{QueryResult, Transaction, digest, node_of, signed, unsigned};
use super::{PostgresStore, leases, seal, stranded_leases};
use crate::fleet::{HEARTBEAT_KEPT, ServerTime, millis};
use crate::{
    CellLoadOptions, ClusterStore, EntityChangeNotifier, StoreError, WindowSealRequest,
    WindowSealResult,
};

// Selects the database's time, and the start of the newest usage record. Request ids sort by time.
const NOW: &str = "
    SELECT (extract(epoch FROM clock_timestamp()) * 1000)::bigint,
        (SELECT started_at_ms FROM usage_record ORDER BY request_id DESC LIMIT 1)";

const BEAT: &str = "
    INSERT INTO node_heartbeat AS known (node, boot, name, region, tag, address, beat_at)
    VALUES ($1::text::uuid, $2, $3, $4, $5, $6, now())
    ON CONFLICT (node) DO UPDATE SET
        boot = excluded.boot, name = excluded.name, region = excluded.region,
        tag = excluded.tag, address = excluded.address, beat_at = excluded.beat_at
    WHERE known.boot <= excluded.boot";

const SELECT_BEATS: &str = "
    SELECT node::text, boot, name, region,
        (extract(epoch FROM now() - beat_at) * 1000)::bigint, tag, address
    FROM node_heartbeat ORDER BY node";

const FORGET_BEATS: &str =
    "DELETE FROM node_heartbeat WHERE beat_at < now() - $1::bigint * interval '1 millisecond'";

// Acquires or renews the lease of a leader task. A renewal keeps the term (the lease's fencing number), and a
// new holder gets a larger one. The clock is read when the row is locked, not at the start of the
// transaction.
const TAKE_TERM: &str = "
    INSERT INTO leader_term AS held (scope, task, term, node, boot, lease_until)
    VALUES ($1, $2, 1, $3::text::uuid, $4,
        clock_timestamp() + $5::bigint * interval '1 millisecond')
    ON CONFLICT (scope, task) DO UPDATE SET
        term = held.term + CASE
            WHEN held.node = excluded.node AND held.boot = excluded.boot
                AND held.lease_until > clock_timestamp() THEN 0
            ELSE 1
        END,
        node = excluded.node,
        boot = excluded.boot,
        lease_until = clock_timestamp() + $5::bigint * interval '1 millisecond'
    WHERE held.lease_until <= clock_timestamp() OR held.node = excluded.node
    RETURNING term";

const RELEASE_TERM: &str = "
    UPDATE leader_term SET lease_until = clock_timestamp()
    WHERE scope = $1 AND task = $2 AND node = $3::text::uuid AND boot = $4 AND term = $5";

// Reads a task's term. `FOR SHARE` keeps any node from acquiring the next term until the transaction ends.
const SELECT_TERM: &str = "SELECT term FROM leader_term WHERE scope = $1 AND task = $2 FOR SHARE";

const READ_TERM: &str = "SELECT term FROM leader_term WHERE scope = $1 AND task = $2";

const READ_HOLDER: &str = "
    SELECT node::text, boot, (extract(epoch FROM lease_until - clock_timestamp()) * 1000)::bigint
    FROM leader_term WHERE scope = $1 AND task = $2 AND lease_until > clock_timestamp()";

const IS_HELD: &str = "
    SELECT 1 FROM leader_term
    WHERE scope = $1 AND task = $2 AND node = $3::text::uuid AND boot = $4 AND term = $5
        AND lease_until > clock_timestamp()
    FOR SHARE";

// Stores a task's result unless one with a larger term exists. `$7` is true if the result has the
// current term, which also replaces a larger term from before a restore.
const KEEP_OUTCOME: &str = "
    INSERT INTO leader_outcome AS kept (scope, task, term, hash, at_ms, body)
    VALUES ($1, $2, $3, $4, $5, $6)
    ON CONFLICT (scope, task) DO UPDATE SET
        term = excluded.term, hash = excluded.hash, at_ms = excluded.at_ms, body = excluded.body
    WHERE kept.term <= excluded.term OR $7";

const SELECT_OUTCOMES: &str =
    "SELECT scope, task, term, hash, at_ms, body FROM leader_outcome ORDER BY scope, task";

impl ClusterStore for PostgresStore {
    fn cells_by_origin(&self, now: Timestamp) -> Result<Vec<(Origin, Cell)>, StoreError> {
        let loading = CellLoadOptions::new(now, true, None);
        Ok(self.load_within(loading, None)?.by_origin)
    }

    fn cells_or_sums(
        &self,
        now: Timestamp,
        bound: &LoadBound,
    ) -> Result<Vec<(Origin, Cell)>, StoreError> {
        let loading = CellLoadOptions::new(now, true, None);
        Ok(self.load_within(loading, Some(bound))?.by_origin)
    }

    fn flush_cells(&self, reported: &[(Origin, WireCell)]) -> Result<(), StoreError> {
        if reported.is_empty() {
            return Ok(());
        }
        self.call("store counters", async |client| {
            cells::raise(client, reported).await
        })
    }

    fn fold(&self, ended: &Folded) -> Result<bool, StoreError> {
        self.call_for(super::load::LIMIT, "fold ended processes", async |client| {
            super::fold::step(client, ended).await
        })
    }

    fn expire_windows(&self, now: Timestamp) -> Result<u64, StoreError> {
        self.call("remove expired counters", async |client| {
            // Removes the heartbeats of nodes that stopped days ago.
            let forget = client.prepare_cached(FORGET_BEATS).await?;
            client.execute(&forget, &[&millis(HEARTBEAT_KEPT)]).await?;
            leases::expire(client, now).await?;
            cells::expire(client, now, ExpiryScope::NeedsNoSealing).await
        })
    }

    fn heartbeat(
        &self,
        origin: Origin,
        name: &str,
        region: &str,
        address: Option<SocketAddr>,
        tag: &[u8],
    ) -> Result<(), StoreError> {
        self.call("store a heartbeat", async |client| {
            let beat = client.prepare_cached(BEAT).await?;
            let row: [&(dyn ToSql + Sync); 6] = [
                &origin.node.to_string(),
                &signed(origin.boot),
                &name,
                &region,
                &tag,
                &address.map(|address| address.to_string()),
            ];
            client.execute(&beat, &row).await?;
            Ok(())
        })
    }

    fn lease_limits(&self, call: &LeaseCall) -> Result<LeaseGrants, StoreError> {
        self.call("lease strict limits", async |client| {
            leases::lease(client, call, &[]).await
        })
    }

    fn read_ledger(
        &self,
        since: Option<&LedgerCursor>,
        now: Timestamp,
    ) -> Result<LedgerUpdate, StoreError> {
        self.call("read stranded leases", async |client| {
            stranded_leases::read(client, since, now).await
        })
    }

    fn forget_leases(&self, node: &str, now: Timestamp) -> Result<ForgottenLeases, StoreError> {
        stranded_leases::forget(self, node, now)
    }

    fn reconnects(&self) -> u64 {
        self.reconnects.load(Ordering::Relaxed)
    }

    fn server_time(&self) -> Result<Option<ServerTime>, StoreError> {
        self.call("read the time", async |client| {
            let now = client.prepare_cached(NOW).await?;
            let row = client.query_one(&now, &[]).await?;
            let time = |ms| Timestamp(unsigned(ms));
            Ok(Some(ServerTime {
                clock: time(row.try_get(0)?),
                newest_record: row.try_get::<_, Option<i64>>(1)?.map(time),
            }))
        })
    }

    fn heartbeats(&self) -> Result<Vec<HeartbeatRow>, StoreError> {
        self.call("read heartbeats", async |client| {
            let select = client.prepare_cached(SELECT_BEATS).await?;
            let rows = client.query(&select, &[]).await?;
            let beat = |row: &Row| -> QueryResult<HeartbeatRow> {
                let node = node_of(row.try_get(0)?)?;
                let boot = unsigned(row.try_get(1)?);
                Ok(HeartbeatRow {
                    origin: Origin { node, boot },
                    name: row.try_get(2)?,
                    region: row.try_get(3)?,
                    stale_for: Duration::from_millis(unsigned(row.try_get(4)?)),
                    tag: row.try_get(5)?,
                    address: row
                        .try_get::<_, Option<&str>>(6)?
                        .and_then(|text| text.parse().ok()),
                    is_authentic: false,
                })
            };
            rows.iter().map(beat).collect()
        })
    }

    fn acquire_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        lease: Duration,
    ) -> Result<Option<u64>, StoreError> {
        self.call("acquire a lease", async |client| {
            let take = client.prepare_cached(TAKE_TERM).await?;
            let row: [&(dyn ToSql + Sync); 5] = [
                &scope,
                &task,
                &me.node.to_string(),
                &signed(me.boot),
                &millis(lease),
            ];
            let taken = client.query_opt(&take, &row).await?;
            Ok(taken.map(|row| row.try_get(0)).transpose()?.map(unsigned))
        })
    }

    fn release_lease(
        &self,
        scope: &str,
        task: &str,
        me: Origin,
        term: u64,
    ) -> Result<(), StoreError> {
        self.call("release a lease", async |client| {
            let release = client.prepare_cached(RELEASE_TERM).await?;
            let row: [&(dyn ToSql + Sync); 5] = [
                &scope,
                &task,
                &me.node.to_string(),
                &signed(me.boot),
                &signed(term),
            ];
            client.execute(&release, &row).await?;
            Ok(())
        })
    }

    fn current_term(&self, scope: &str, task: &str) -> Result<Option<u64>, StoreError> {
        self.call("read a lease", async |client| {
            let read = client.prepare_cached(READ_TERM).await?;
            let row = client.query_opt(&read, &[&scope, &task]).await?;
            Ok(row.map(|row| row.try_get(0)).transpose()?.map(unsigned))
        })
    }

    fn lease_holder(
        &self,
        scope: &str,
        task: &str,
    ) -> Result<Option<(Origin, Duration)>, StoreError> {
        self.call("read the holder of a lease", async |client| {
            let read = client.prepare_cached(READ_HOLDER).await?;
            let Some(row) = client.query_opt(&read, &[&scope, &task]).await? else {
                return Ok(None);
            };
            let (node, boot) = (node_of(row.try_get(0)?)?, unsigned(row.try_get(1)?));
            let left = Duration::from_millis(unsigned(row.try_get(2)?));
            Ok(Some((Origin { node, boot }, left)))
        })
    }

    fn save_outcome(&self, outcome: &Outcome) -> Result<bool, StoreError> {
        self.call("store a task result", async |client| {
            let transaction = client.transaction().await?;
            let taken = transaction.prepare_cached(SELECT_TERM).await?;
            let taken = transaction
                .query_opt(&taken, &[&outcome.scope, &outcome.task])
                .await?;
            let taken = taken.map(|row| row.try_get(0)).transpose()?.map(unsigned);
            if taken > Some(outcome.term) {
                return Ok(false);
            }
            let keep = transaction.prepare_cached(KEEP_OUTCOME).await?;
            let row: [&(dyn ToSql + Sync); 7] = [
                &outcome.scope,
                &outcome.task,
                &signed(outcome.term),
                &outcome.hash.as_slice(),
                &signed(outcome.at.0),
                &&*outcome.body,
                &(taken == Some(outcome.term)),
            ];
            let kept = transaction.execute(&keep, &row).await?;
            transaction.commit().await?;
            Ok(kept == 1)
        })
    }

    fn outcomes(&self) -> Result<Vec<Outcome>, StoreError> {
        self.call("read task results", async |client| {
            let select = client.prepare_cached(SELECT_OUTCOMES).await?;
            let rows = client.query(&select, &[]).await?;
            let outcome = |row: &Row| -> QueryResult<Outcome> {
                Ok(Outcome {
                    scope: row.try_get(0)?,
                    task: row.try_get(1)?,
                    term: unsigned(row.try_get(2)?),
                    hash: digest(row, 3)?,
                    at: Timestamp(unsigned(row.try_get(4)?)),
                    body: row.try_get::<_, &[u8]>(5)?.into(),
                })
            };
            rows.iter().map(outcome).collect()
        })
    }

    fn seal_windows(&self, sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        self.call("seal windows", async |client| {
            seal::seal(client, sealing).await
        })
    }

    fn purge_sealed(&self, sealing: WindowSealRequest) -> Result<WindowSealResult, StoreError> {
        self.call("remove sealed windows", async |client| {
            seal::purge(client, sealing).await
        })
    }

    fn listen(&self, notifier: EntityChangeNotifier) {
        if let Some(runtime) = &self.runtime {
            let (link, reconnects) = (Arc::clone(&self.link), Arc::clone(&self.reconnects));
            runtime.spawn(async move { link.listen(notifier, &reconnects).await });
        }
    }
}

/// Returns true if `me` holds the task's lease with this term. No node can acquire the next term
/// until the transaction ends.
pub(super) async fn is_held(
    transaction: &Transaction<'_>,
    scope: &str,
    task: &str,
    me: Origin,
    term: u64,
) -> QueryResult<bool> {
    let held = transaction.prepare_cached(IS_HELD).await?;
    let row: [&(dyn ToSql + Sync); 5] = [
        &scope,
        &task,
        &me.node.to_string(),
        &signed(me.boot),
        &signed(term),
    ];
    Ok(transaction.query_opt(&held, &row).await?.is_some())
}
