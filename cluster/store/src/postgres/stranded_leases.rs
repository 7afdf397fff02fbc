//! The leases whose holders a node cannot poll: those of failed nodes and of edge sites.

use std::sync::Arc;

use cluster_core::lease::STRANDED_AFTER;
use cluster_core::lease_message::{Claim, LedgerCursor, LedgerUpdate, SiteTotal, StrandedClaim};
use cluster_core::origin::Origin;
use cluster_core::view::{ForgottenLeases, StrandedLease};
use policy::Timestamp;
use tokio_postgres::Row;
use tokio_postgres::types::{ToSql, Type};

use super::PostgresStore;
use super::query::{Client, QueryError, QueryResult, clean, node_of, signed, unsigned};
use super::sites::CONNECTED_SECONDS;
use crate::StoreError;

/// The maximum number of stranded leases (parts of strict limits that failed nodes hold) in one read. A node
/// that reaches this bound or `TOTALS_MAX` grants no lease without the store.
const STRANDED_MAX: usize = 10_000;
const TOTALS_MAX: usize = 1_000_000;

const SELECT_STRANDED: &str = "
    SELECT counter, period, node::text, boot, name, version, epochs, settled, leased, held,
        last_epoch, expires_at_ms,
        greatest(leased - (
            SELECT coalesce(sum(greatest(greatest(amount, live)
                - coalesce(settled[array_position(epochs, epoch)], 0), 0)), 0)
            FROM counter_cells AS cell
            WHERE cell.counter = lease.counter AND cell.boot = holder AND epoch <= last_epoch
                AND cell.expires_at_ms > $2), 0)::bigint
    FROM limit_lease AS lease
    WHERE boot <> 2 AND leased > 0 AND lapses_at IS NULL AND expires_at_ms > $2
        AND renewed_at <= now() - make_interval(secs => $1)
    ORDER BY expires_at_ms DESC, counter, holder LIMIT $3";

// Selects the leases of sites that have been offline for too long, with only the earliest period of each
// budget. The recursion visits each installation (one database of a site) once, however many leases it has.
const SELECT_STRANDED_AT_SITES: &str = "
    WITH RECURSIVE installation (node) AS (
        (SELECT node FROM limit_lease WHERE boot = 2 ORDER BY node LIMIT 1)
        UNION ALL
        SELECT (SELECT node FROM limit_lease WHERE boot = 2 AND node > installation.node ORDER BY node LIMIT 1)
        FROM installation WHERE node IS NOT NULL
    ), gone AS MATERIALIZED (
        SELECT node FROM installation EXCEPT SELECT node FROM site_node WHERE offline_until > now()
    )
    SELECT name, lease.counter, leased - greatest(greatest(amount, live) - settled[1], 0) AS unused
    FROM gone, LATERAL (
        SELECT DISTINCT ON (counter) * FROM limit_lease
        WHERE boot = 2 AND node = gone.node AND leased > 0 AND lapses_at IS NULL AND expires_at_ms > $2
            AND renewed_at <= now() - make_interval(secs => $1)
        ORDER BY counter, period
    ) AS lease LEFT JOIN counter_cells AS cell ON (cell.counter, epoch, cell.boot) = (lease.counter, period, holder)
    ORDER BY unused DESC, name, lease.counter LIMIT $3";

// Selects the totals that sites have leased of each budget, if they changed since the caller's Postgres
// transaction snapshot. The store's id is computed as in `leases::LEASE`. If it has changed, all totals are
// read, because after a restore from a dump, rows may have transaction ids that lie in the future.
const SELECT_TOTALS: &str = "
    WITH store AS (
        SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint
            + pg_relation_filenode('limit_lease')::bigint AS id
    ), total AS (
        SELECT * FROM site_total WHERE (SELECT id FROM store) IS DISTINCT FROM $1 AND expires_at_ms > $3
        UNION ALL
        SELECT * FROM site_total WHERE (SELECT id FROM store) = $1
            AND changed_by >= txid_snapshot_xmin($2::text::txid_snapshot)
            AND changed_by < txid_snapshot_xmax(txid_current_snapshot())
            AND NOT txid_visible_in_snapshot(changed_by, $2::text::txid_snapshot)
        LIMIT $4
    )
    SELECT id, txid_current_snapshot()::text, (
        SELECT coalesce(json_agg(json_build_array(counter, periods)), '[]')::text FROM (
            SELECT counter, array_agg(ARRAY[period, version, amount]) AS periods FROM total GROUP BY counter
        ) AS budget)
    FROM store";

// Releases the stranded leases of a node or site. Each row keeps its version, so that a delayed report of the
// holder cannot bring the lease back. A site does not renew its leases, so its last contact shows whether it
// is alive. Its allowance (what it may spend offline) is recalled, which makes its remaining installations
// ask for their larger shares.
const FORGET: &str = "
    WITH open AS (
        SELECT counter, period, holder, boot, leased, lapses_at IS NOT NULL AS is_allowance,
            leased > 0 AND renewed_at <= now() - make_interval(secs => $1) AND node NOT IN (
                SELECT node FROM site_node WHERE seen_at > now() - make_interval(secs => $4)) AS is_stranded
        FROM limit_lease WHERE name = $3 AND expires_at_ms > $2
            AND (leased > 0 AND lapses_at IS NULL OR boot = 2 AND lapses_at > now())
        FOR UPDATE SKIP LOCKED
    ), released AS (
        UPDATE limit_lease AS lease SET
            lapses_at = CASE WHEN is_stranded THEN now() ELSE lapses_at END,
            recalled_at = CASE WHEN is_allowance THEN clock_timestamp() END
        FROM open WHERE (lease.counter, lease.period, lease.holder) = (open.counter, open.period, open.holder)
            AND (is_stranded OR is_allowance AND EXISTS (SELECT FROM open WHERE is_stranded))
    )
    SELECT count(*) FILTER (WHERE is_stranded), count(*) FILTER (WHERE leased > 0 AND NOT is_stranded),
        coalesce(json_agg(json_build_array(counter, period))
            FILTER (WHERE is_stranded AND boot = 2 AND NOT is_allowance), '[]')::text
    FROM open";

/// The total that sites have leased of a budget in one period, as (period, version, amount).
type TotalRecord = (i64, u64, u64);

/// Reads the leases that failed nodes and sites still hold, and those totals of sites' leases that changed
/// since `since`. The statements are not cached, because their best plan changes once the first site makes
/// the tables far larger.
pub(super) async fn read(
    client: &Client,
    since: Option<&LedgerCursor>,
    now: Timestamp,
) -> QueryResult<LedgerUpdate> {
    let after = STRANDED_AFTER.as_secs_f64();
    let [now, stranded_max, totals_max] =
        [now.0, STRANDED_MAX as u64, TOTALS_MAX as u64].map(signed);
    let (store_id, snapshot) = since
        .map(|cursor| (signed(cursor.store_id), &cursor.snapshot))
        .unzip();
    let stranded: [(&(dyn ToSql + Sync), Type); 3] = [
        (&after, Type::FLOAT8),
        (&now, Type::INT8),
        (&stranded_max, Type::INT8),
    ];
    let changed: [(&(dyn ToSql + Sync), Type); 4] = [
        (&store_id, Type::INT8),
        (&snapshot, Type::TEXT),
        (&now, Type::INT8),
        (&totals_max, Type::INT8),
    ];
    // Every node reads this every few seconds, so the three queries are pipelined into one round trip.
    let (of_nodes, of_sites, row) = tokio::try_join!(
        biased;
        client.query_typed(SELECT_STRANDED, &stranded),
        client.query_typed(SELECT_STRANDED_AT_SITES, &stranded),
        client.query_typed_one(SELECT_TOTALS, &changed),
    )?;
    let mut stranded_at_sites = Vec::new();
    for row in of_sites {
        let amount = unsigned(row.try_get(2)?);
        if amount > 0
            && let Ok(counter) = row.try_get::<_, &str>(1)?.parse()
        {
            stranded_at_sites.push(StrandedLease {
                node: row.try_get(0)?,
                counter,
                amount,
            });
        }
    }
    let budgets: Vec<(String, Vec<TotalRecord>)> =
        serde_json::from_str(row.try_get(2)?).map_err(QueryError::content)?;
    let totals = budgets.into_iter().flat_map(|(counter, periods)| {
        let counter: Arc<str> = counter.into();
        periods
            .into_iter()
            .map(move |(period, version, amount)| SiteTotal {
                counter: Arc::clone(&counter),
                period,
                version,
                amount,
            })
    });
    let site_totals: Vec<_> = totals.collect();
    Ok(LedgerUpdate {
        is_truncated: of_nodes.len() == STRANDED_MAX || site_totals.len() == TOTALS_MAX,
        stranded: of_nodes
            .iter()
            .map(stranded_claim)
            .collect::<QueryResult<_>>()?,
        stranded_at_sites,
        site_totals,
        cursor: LedgerCursor {
            store_id: unsigned(row.try_get(0)?),
            snapshot: row.try_get(1)?,
        },
    })
}

fn stranded_claim(row: &Row) -> QueryResult<StrandedClaim> {
    let number = |column| row.try_get(column).map(unsigned);
    let (epochs, settled): (Vec<i64>, Vec<i64>) = (row.try_get(6)?, row.try_get(7)?);
    let claim = Claim {
        counter: row.try_get::<_, &str>(0)?.into(),
        period: row.try_get(1)?,
        holder: Origin {
            node: node_of(row.try_get(2)?)?,
            boot: number(3)?,
        },
        node: row.try_get::<_, &str>(4)?.into(),
        version: number(5)?,
        settled: epochs
            .into_iter()
            .zip(settled.into_iter().map(unsigned))
            .collect(),
        leased: number(8)?,
        held: number(9)?,
        last_epoch: row.try_get(10)?,
        expires_at: Timestamp(number(11)?),
        ttl: None,
    };
    let amount = number(12)?;
    Ok(StrandedClaim { claim, amount })
}

pub(super) fn forget(
    store: &PostgresStore,
    node: &str,
    now: Timestamp,
) -> Result<ForgottenLeases, StoreError> {
    let (forgotten, of_sites) = store.call("release stranded leases", async |client| {
        let after = STRANDED_AFTER.as_secs_f64();
        let row = client
            .query_one(
                FORGET,
                &[&after, &signed(now.0), &clean(node), &CONNECTED_SECONDS],
            )
            .await?;
        let of_sites: Vec<(String, i64)> =
            serde_json::from_str(row.try_get(2)?).map_err(QueryError::content)?;
        Ok((
            ForgottenLeases {
                released: unsigned(row.try_get(0)?),
                active: unsigned(row.try_get(1)?),
            },
            of_sites,
        ))
    })?;
    store.sum_site_leases(&of_sites)?;
    Ok(forgotten)
}
