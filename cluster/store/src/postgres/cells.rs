//! Counter cells in Postgres.
//!
//! All transactions acquire locks in the same order, which prevents deadlocks: the shared advisory
//! lock of writers of usage, rows of `usage_record`, rows of `origin` by number, cells by counter,
//! epoch and origin. Statements that remove cells skip locked rows.
//!
//! Writers of usage send several statements without waiting for each response; `try_join!` with `biased`
//! keeps their order. After an error, Postgres turns their `COMMIT` into a rollback, and the pool closes
//! the connection.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::{Duration, Instant};

use cluster_core::bound::COUNTER_BYTES;
use cluster_core::fold::{Folded, TOTALS, is_marker};
use cluster_core::message::WireCell;
use cluster_core::origin::Origin;
use cluster_core::site::SITE_BOOT;
use cluster_core::sums::is_sum_or_marker;
use policy::Timestamp;
use tokio_postgres::Statement;
use tokio_postgres::types::ToSql;

use super::fold;
use super::query::{Client, QueryError, QueryResult, clean, signed};
use crate::fleet::ENDED_KEPT_MS;
use crate::record::{UsageRecord, charges_from_json};
use crate::{AddedCells, CellSums, RecordPosition, UNKNOWN_NODE, origin_id};

/// The maximum number of expired cells that one statement removes. `EXPIRE_FOR` bounds the time of
/// all statements.
const EXPIRE_AT_ONCE: i64 = 10_000;
const EXPIRE_FOR: Duration = Duration::from_secs(3);

const KNOW_ORIGINS: &str = "
    INSERT INTO origin (number, node, boot)
    SELECT number, node::uuid, boot
    FROM unnest($1::bigint[], $2::text[], $3::bigint[]) AS known (number, node, boot)
    WHERE node::uuid <> $4::text::uuid AND NOT is_folded(node::uuid, boot)
    ON CONFLICT DO NOTHING";

// Adds the charges of usage records to cells. Sums saturate, because an overflow would fail the batch on
// every retry. If the process is folded (it has ended, and its cells were merged into shared totals), its
// late records go to those totals.
const ADD_CHARGES: &str = "
    INSERT INTO counter_cells AS cell (counter, epoch, boot, expires_at_ms, amount, site_changed_at)
    SELECT counter, epoch, (SELECT CASE WHEN is_folded($7::text::uuid, $8) THEN 1 ELSE $1::bigint END),
        expires_at_ms, amount, CASE WHEN $6 THEN clock_timestamp() END
    FROM unnest($2::text[], $3::bigint[], $4::bigint[], $5::bigint[])
        AS addition (counter, epoch, expires_at_ms, amount)
    ORDER BY counter COLLATE \"C\", epoch
    ON CONFLICT (counter, epoch, boot) DO UPDATE SET
        amount = CASE
            WHEN cell.amount > 9223372036854775807 - excluded.amount THEN 9223372036854775807
            ELSE cell.amount + excluded.amount
        END,
        expires_at_ms = greatest(cell.expires_at_ms, excluded.expires_at_ms),
        site_changed_at = excluded.site_changed_at";

// Raises each cell to the usage that its process has reported. Folded processes are skipped: they have ended,
// and the shared totals of ended processes already include their cells.
const RAISE_CELLS: &str = "
    INSERT INTO counter_cells AS cell (counter, epoch, boot, expires_at_ms, amount, live)
    SELECT counter, epoch, number, expires_at_ms, 0, used
    FROM unnest($1::text[], $2::bigint[], $3::bigint[], $4::bigint[], $5::bigint[])
        AS told (counter, epoch, number, expires_at_ms, used)
    WHERE current_setting('tyr.adds_usage', true) = 'on' AND number <> ALL (ARRAY(
        SELECT number FROM unnest($6::bigint[], $7::text[], $8::bigint[]) AS known (number, node, boot)
        WHERE is_folded(node::uuid, boot)))
    ORDER BY counter COLLATE \"C\", epoch, number
    ON CONFLICT (counter, epoch, boot) DO UPDATE SET
        live = greatest(cell.live, excluded.live),
        expires_at_ms = greatest(cell.expires_at_ms, excluded.expires_at_ms)
    WHERE cell.live < excluded.live";

// Every transaction that adds usage shares this lock, so that no process is folded (merged into the totals of
// ended processes) meanwhile.
pub(super) const SHARE_USAGE: &str = "SELECT pg_advisory_xact_lock_shared(8391747294018458)";

// Begins a transaction that holds the shared usage lock. Statements are pipelined, so if `BEGIN` fails, the
// next one would commit alone. To prevent that, this sets the variable `tyr.adds_usage` for the transaction,
// and the following statements write nothing without it.
pub(super) const BEGIN_USAGE: &str =
    "BEGIN; SET LOCAL tyr.adds_usage = on; SELECT pg_advisory_xact_lock_shared(8391747294018458)";

// Selects the charges of one process only. Its records are numbered in commit order, because one
// thread stores them. That does not hold across processes.
const SELECT_ADDED: &str = "
    SELECT seq, charges FROM usage_record
    WHERE boot = $1 AND seq > $2 AND node IN ($4::text::uuid, $5::text::uuid)
    ORDER BY seq LIMIT $3";

const EXPIRE_CELLS: &str = "
    DELETE FROM counter_cells WHERE (counter, epoch, boot) IN (
        SELECT counter, epoch, boot FROM counter_cells WHERE expires_at_ms <= $1
        LIMIT $2 FOR UPDATE SKIP LOCKED)";

// Removes ended cells that need no sealing, which is the storing of a period's final total. Only calendar
// windows are sealed. The fifth part of a counter's name is its kind of window, followed by any generation (a
// number for resets) after `#`.
const EXPIRE_REST: &str = "
    DELETE FROM counter_cells WHERE (counter, epoch, boot) IN (
        SELECT counter, epoch, boot FROM counter_cells
        WHERE expires_at_ms <= least($1, (extract(epoch FROM now()) * 1000)::bigint) - $3::bigint
        AND NOT (amount > 0 AND split_part(split_part(counter, '/', 5), '#', 1) = 'calendar')
        LIMIT $2 FOR UPDATE SKIP LOCKED)";

/// Selects which expired cells are removed.
#[derive(Clone, Copy, Debug)]
pub(super) enum ExpiryScope {
    All,
    /// Only cells that need no sealing and that ended at least ten minutes ago, also by the database's clock.
    NeedsNoSealing,
}

/// The amount that new records add to a cell, and its expiry, by counter and epoch.
type ChargeSums<'a> = BTreeMap<(Cow<'a, str>, i64), (u64, Timestamp)>;

/// Adds the charges of new records of the origin, and commits the transaction of [`BEGIN_USAGE`].
pub(super) async fn add_and_commit(
    client: &Client,
    origin: Origin,
    additions: ChargeSums<'_>,
) -> QueryResult<()> {
    if additions.is_empty() {
        return Ok(client.batch_execute("COMMIT").await?);
    }
    let (number, is_site) = (origin_id::derive(origin), origin.boot == SITE_BOOT);
    let (counters, epochs, expiries, amounts): (Vec<_>, Vec<_>, Vec<_>, Vec<_>) = additions
        .into_iter()
        .map(|((counter, epoch), (amount, end))| (counter, epoch, signed(end.0), signed(amount)))
        .collect();
    let know = client.prepare_cached(KNOW_ORIGINS).await?;
    let add = client.prepare_cached(ADD_CHARGES).await?;
    let parameters: [&(dyn ToSql + Sync); 8] = [
        &number,
        &counters,
        &epochs,
        &expiries,
        &amounts,
        &is_site,
        &origin.node.to_string(),
        &signed(origin.boot),
    ];
    let origins = Origins::of([origin]);
    tokio::try_join!(
        biased;
        origins.store(client, &know),
        client.execute(&add, &parameters),
        client.batch_execute("COMMIT"),
    )?;
    Ok(())
}

/// Raises cells to the usage that their processes reported, if that is larger. The shared totals of folded
/// (ended and merged) processes count only if `cells` also has the marker cells that name those processes.
/// Without such totals, this takes one round trip.
pub(super) async fn raise(client: &mut Client, cells: &[(Origin, WireCell)]) -> QueryResult<()> {
    let of_totals = Folded::of(cells);
    if let Some(ended) = &of_totals {
        fold::extend(client, ended).await?;
    }
    let counts = |(origin, cell): &&(Origin, WireCell)| {
        !is_marker(cell)
            && !is_sum_or_marker(*origin, cell)
            && (*origin != TOTALS || of_totals.is_some())
    };
    let cells: Vec<_> = cells.iter().filter(counts).cloned().collect();
    let totals = cells.iter().filter(|(origin, _)| *origin == TOTALS);
    let totals: Vec<&str> = totals.map(|(_, cell)| &*cell.counter).collect();
    let origins = Origins::of(cells.iter().map(|(origin, _)| *origin));
    let reported = ReportedCells::of(&cells);
    let parameters = reported.parameters(&origins);
    let know = client.prepare_cached(KNOW_ORIGINS).await?;
    let raise = client.prepare_cached(RAISE_CELLS).await?;
    let begin = async {
        tokio::try_join!(biased; client.batch_execute(BEGIN_USAGE), origins.store(client, &know))
    };
    let finish = async {
        tokio::try_join!(biased; client.execute(&raise, &parameters), client.batch_execute("COMMIT"))
    };
    if totals.is_empty() {
        tokio::try_join!(biased; begin, finish)?;
    } else {
        begin.await?;
        // Move the rows of folded processes into their shared total first. The reported total already
        // includes those rows, so they would count twice if they stayed.
        fold::move_rows(client, &totals).await?;
        finish.await?;
    }
    Ok(())
}

/// Origins in the order of their numbers, as one array per column.
struct Origins {
    numbers: Vec<i64>,
    nodes: Vec<String>,
    boots: Vec<i64>,
}

impl Origins {
    fn of(origins: impl IntoIterator<Item = Origin>) -> Self {
        let rows = BTreeSet::from_iter(origins).into_iter();
        let rows = BTreeMap::from_iter(rows.map(|origin| (origin_id::derive(origin), origin)));
        Self {
            numbers: rows.keys().copied().collect(),
            nodes: rows.values().map(|it| it.node.to_string()).collect(),
            boots: rows.values().map(|it| signed(it.boot)).collect(),
        }
    }

    /// Stores in the table `origin` which node and boot each origin number stands for. `know` is the prepared
    /// [`KNOW_ORIGINS`].
    async fn store(&self, client: &Client, know: &Statement) -> Result<u64, tokio_postgres::Error> {
        let unknown = UNKNOWN_NODE.to_string();
        client
            .execute(know, &[&self.numbers, &self.nodes, &self.boots, &unknown])
            .await
    }
}

/// Returns the charges of the next `limit` records of the origin.
pub(super) async fn added(
    client: &mut Client,
    origin: Origin,
    after: RecordPosition,
    limit: u32,
) -> QueryResult<AddedCells> {
    let select = client.prepare_cached(SELECT_ADDED).await?;
    let parameters: [&(dyn ToSql + Sync); 5] = [
        &signed(origin.boot),
        &after.0,
        &i64::from(limit),
        &origin.node.to_string(),
        &UNKNOWN_NODE.to_string(),
    ];
    let rows = client.query(&select, &parameters).await?;
    let (mut sums, mut position) = (CellSums::default(), after);
    for row in &rows {
        position = RecordPosition(row.try_get(0)?);
        sums.add_charges(&charges_from_json(row.try_get(1)?).map_err(QueryError::content)?);
    }
    Ok(AddedCells {
        cells: sums.cells(),
        position,
        complete: rows.len() < limit as usize,
    })
}

/// Removes expired cells. Skips cells that are being written, and stops after [`EXPIRE_FOR`]; the
/// next call continues. Removes a limited number per statement: one statement for millions would
/// exceed its timeout, every time.
pub(super) async fn expire(
    client: &mut Client,
    now: Timestamp,
    scope: ExpiryScope,
) -> QueryResult<u64> {
    let (now, kept) = (signed(now.0), signed(ENDED_KEPT_MS));
    let parameters: [&(dyn ToSql + Sync); 3] = [&now, &EXPIRE_AT_ONCE, &kept];
    let (expire, parameters) = match scope {
        ExpiryScope::All => (EXPIRE_CELLS, &parameters[..2]),
        ExpiryScope::NeedsNoSealing => (EXPIRE_REST, &parameters[..]),
    };
    let expire = client.prepare_cached(expire).await?;
    let (begun, mut removed) = (Instant::now(), 0);
    loop {
        let some = client.execute(&expire, parameters).await?;
        removed += some;
        if some < EXPIRE_AT_ONCE.unsigned_abs() || begun.elapsed() > EXPIRE_FOR {
            return Ok(removed);
        }
    }
}

/// Sums up the charges of new records.
pub(super) fn sum_charges<'a>(batch: &[&'a UsageRecord]) -> ChargeSums<'a> {
    let mut names: HashMap<&str, Cow<'a, str>> = HashMap::new();
    let mut sums = ChargeSums::new();
    for record in batch {
        for charge in &record.charges {
            let name = names
                .entry(&charge.counter)
                .or_insert_with(|| counter_name(&charge.counter));
            let sum = sums.entry((name.clone(), charge.epoch)).or_default();
            sum.0 = sum.0.saturating_add(charge.amount);
            sum.1 = charge.expires_at.max(sum.1);
        }
    }
    sums
}

/// The usage totals that processes have reported, one for each cell, as one array per column.
#[derive(Default)]
struct ReportedCells<'a> {
    counters: Vec<Cow<'a, str>>,
    epochs: Vec<i64>,
    numbers: Vec<i64>,
    expiries: Vec<i64>,
    used: Vec<i64>,
}

impl<'a> ReportedCells<'a> {
    fn of(cells: &'a [(Origin, WireCell)]) -> Self {
        // Keep only the largest total of each cell, because one statement may write a row only once.
        let mut largest: BTreeMap<(Cow<'a, str>, i64, i64), (u64, Timestamp)> = BTreeMap::new();
        for (origin, cell) in cells {
            let key = (
                counter_name(&cell.counter),
                cell.epoch,
                origin_id::derive(*origin),
            );
            let (used, expires_at) = largest.entry(key).or_default();
            *used = cell.used.max(*used);
            *expires_at = cell.expires_at.max(*expires_at);
        }
        let mut columns = Self::default();
        for ((counter, epoch, number), (used, expires_at)) in largest {
            columns.counters.push(counter);
            columns.epochs.push(epoch);
            columns.numbers.push(number);
            columns.expiries.push(signed(expires_at.0));
            columns.used.push(signed(used));
        }
        columns
    }

    fn parameters<'b>(&'b self, origins: &'b Origins) -> [&'b (dyn ToSql + Sync); 8] {
        [
            &self.counters,
            &self.epochs,
            &self.numbers,
            &self.expiries,
            &self.used,
            &origins.numbers,
            &origins.nodes,
            &origins.boots,
        ]
    }
}

/// Returns a counter's name for the store, truncated if it is too long for an index. Such a counter
/// starts at zero after a restart, because it is not found under its full name, but no batch fails.
pub(super) fn counter_name(counter: &str) -> Cow<'_, str> {
    if counter.len() > COUNTER_BYTES {
        tracing::warn!(
            bytes = counter.len(),
            "counter name is too long for the store"
        );
        clean(&counter[..counter.floor_char_boundary(COUNTER_BYTES)])
    } else {
        clean(counter)
    }
}
