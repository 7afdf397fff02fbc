//! Moves the cells and leases of ended processes into totals. `cluster_core::fold` explains the scheme.
//!
//! The set of folded processes is written first, while no usage is being stored. From then on, their
//! reported totals are ignored, and their late records are added to the totals directly. Their rows are
//! moved afterwards, some counters at a time. Every sum is right between any two of these steps.
//!
//! For example, two ended processes have cells of 30 and 12 on a counter whose total is 100. One
//! step deletes both cells and raises the total to 142, in one transaction. A late record of 3 from
//! either process then makes it 145.

use cluster_core::fold::{Folded, OTHER_NODES};
use cluster_core::origin::Origin;

use super::cells::SHARE_USAGE;
use super::query::{Client, QueryResult, Transaction, node_of, signed, unsigned};

/// Takes the usage lock exclusively, which waits for all transactions that share it through
/// `cells::SHARE_USAGE`.
const EXCLUDE_USAGE: &str = "SELECT pg_advisory_xact_lock(8391747294018458)";

const BEGIN_MOVE: &str = "SET LOCAL statement_timeout = '60s'; SET LOCAL jit = off; SELECT pg_advisory_xact_lock(8391747294018459)";

const SELECT_FOLDED: &str = "SELECT node::text, boot FROM folded_process";

const INSERT_FOLDED: &str = "INSERT INTO folded_process SELECT node::uuid, boot FROM unnest($1::text[], $2::bigint[]) AS entry (node, boot)";

// The SQL condition for a cell of a folded process, one that has ended and whose usage belongs in the shared
// totals. Its second part covers rows of version 0.1, whose column `boot` has the boot itself instead of the
// hashed number of an origin.
macro_rules! is_folded_cell {
    () => {
        "(boot IN (SELECT number FROM origin WHERE is_folded(node, origin.boot))
            OR boot < 4611686018427387904 AND is_folded('00000000-0000-0000-0000-000000000000', boot))"
    };
}

const SELECT_COUNTERS: &str = concat!(
    "(SELECT counter FROM counter_cells WHERE ", is_folded_cell!(), " ORDER BY counter LIMIT 20000)
    UNION (SELECT counter FROM limit_lease
        WHERE boot >= 6 AND (last_epoch = period OR epochs <> '{}') AND is_folded(node, boot) LIMIT 20000)"
);

// Removes the leases that folded (ended) processes held on strict limits. Their unused amounts are summed up
// under the reserved holder number 5, and count as used until an operator releases them. A lease of a sliding
// window expires by itself, so it only loses its settled usage, which the totals already include.
const MOVE_LEASES: &str = "
    WITH sliding AS (
        UPDATE limit_lease SET epochs = '{}', settled = '{}'
        WHERE counter = ANY($1) AND last_epoch <> period AND boot >= 6 AND is_folded(node, boot)
    ), ended AS (
        DELETE FROM limit_lease
        WHERE counter = ANY($1) AND last_epoch = period AND boot >= 6 AND is_folded(node, boot)
        RETURNING *
    ), rest AS (
        SELECT ended.counter, period, ended.expires_at_ms,
            CASE WHEN lapses_at IS NULL THEN leased ELSE 0 END::numeric
                + coalesce(settled[array_position(epochs, period)], 0)
                - coalesce(greatest(amount, live), 0) AS unused
        FROM ended LEFT JOIN counter_cells AS cell
            ON (cell.counter, epoch, cell.boot) = (ended.counter, period, holder)
    )
    INSERT INTO limit_lease AS known (counter, period, holder, node, boot, name, version, epochs, settled,
        leased, held, last_epoch, expires_at_ms, renewed_at)
    SELECT counter, period, 5, '00000000-0000-0000-0000-000000000000', 5, 'ended', 1, '{}', '{}',
        least(sum(unused), 9223372036854775807), 0, period, max(expires_at_ms), 'epoch'
    FROM rest WHERE unused > 0 GROUP BY counter, period
    ON CONFLICT (counter, period, holder) DO UPDATE SET
        leased = least(excluded.leased::numeric + CASE WHEN known.lapses_at IS NULL THEN known.leased ELSE 0 END,
            9223372036854775807),
        version = known.version + 1, lapses_at = NULL";

// Moves the cells of folded (ended) processes into the shared totals. `amount` remains the sum of the usage
// records, because a reconciliation compares it with the records.
const MOVE_CELLS: &str = concat!(
    "WITH taken AS (DELETE FROM counter_cells WHERE counter = ANY($1) AND ", is_folded_cell!(), " RETURNING *)
    INSERT INTO counter_cells AS total (counter, epoch, boot, expires_at_ms, amount, live)
    SELECT counter, epoch, 1, max(expires_at_ms), least(sum(amount), 9223372036854775807),
        least(sum(greatest(amount, live)), 9223372036854775807)
    FROM taken GROUP BY counter, epoch ORDER BY counter, epoch
    ON CONFLICT (counter, epoch, boot) DO UPDATE SET
        amount = least(total.amount::numeric + excluded.amount, 9223372036854775807),
        live = least(greatest(total.amount, total.live)::numeric + excluded.live, 9223372036854775807),
        expires_at_ms = greatest(total.expires_at_ms, excluded.expires_at_ms)"
);

const FORGET_ORIGINS: &str = "DELETE FROM origin WHERE is_folded(node, boot)";

// Selects the latest boot (start time) of the processes whose usage a node without a cluster may merge into
// the totals. The database's time caps it, so that a wrong clock cannot include processes that have yet to
// start.
const SELECT_STANDALONE_LIMIT: &str = "
    SELECT least($1::bigint - 1, (extract(epoch FROM now()) * 1000)::bigint)
    WHERE NOT EXISTS (SELECT FROM node_heartbeat WHERE beat_at > now() - interval '1 day')";

pub(super) async fn read(transaction: &Transaction<'_>) -> QueryResult<Folded> {
    let mut entries = Vec::new();
    for row in transaction.query_typed(SELECT_FOLDED, &[]).await? {
        entries.push(Origin {
            node: node_of(row.try_get(0)?)?,
            boot: unsigned(row.try_get(1)?),
        });
    }
    Ok(Folded::from_entries(entries))
}

/// Adds `ended` to the stored set of folded processes, whose usage belongs in the shared totals from then on.
/// It blocks all writers of usage while it changes the set.
pub(super) async fn extend(client: &mut Client, ended: &Folded) -> QueryResult<()> {
    let transaction = client.transaction().await?;
    if !read(&transaction).await?.includes(ended) {
        transaction.batch_execute(EXCLUDE_USAGE).await?;
        let folded = read(&transaction).await?.union(ended);
        let entries = folded
            .entries()
            .map(|it| (it.node.to_string(), signed(it.boot)));
        let (nodes, boots): (Vec<_>, Vec<_>) = entries.unzip();
        transaction
            .batch_execute("DELETE FROM folded_process")
            .await?;
        transaction
            .execute(INSERT_FOLDED, &[&nodes, &boots])
            .await?;
    }
    Ok(transaction.commit().await?)
}

/// Marks these ended processes as folded, and moves their cells and leases on some counters into the shared
/// totals. Returns true if more may be left.
pub(super) async fn step(client: &mut Client, ended: &Folded) -> QueryResult<bool> {
    extend(client, ended).await?;
    let transaction = client.transaction().await?;
    // While the shared lock is held, no further ended process can be merged into the totals ("folded"),
    // so all statements below agree on which processes are.
    transaction.batch_execute(SHARE_USAGE).await?;
    transaction.batch_execute(BEGIN_MOVE).await?;
    let rows = transaction.query(SELECT_COUNTERS, &[]).await?;
    let counters = rows
        .iter()
        .map(|row| row.try_get(0))
        .collect::<Result<Vec<&str>, _>>()?;
    if counters.is_empty() {
        transaction.batch_execute(FORGET_ORIGINS).await?;
    } else {
        move_rows(transaction.client(), &counters).await?;
    }
    transaction.commit().await?;
    Ok(!counters.is_empty())
}

/// Moves the cells and leases of folded processes on these counters into the totals. The caller
/// must hold [`SHARE_USAGE`].
pub(super) async fn move_rows(
    client: &tokio_postgres::Client,
    counters: &[&str],
) -> QueryResult<()> {
    client.batch_execute(BEGIN_MOVE).await?;
    client.execute(MOVE_LEASES, &[&counters]).await?;
    client.execute(MOVE_CELLS, &[&counters]).await?;
    Ok(())
}

/// Like [`step`], for a node without a cluster: it treats every process that started before `me` as ended. It
/// does nothing while a cluster uses the store.
pub(super) async fn step_alone(client: &mut Client, me: Origin) -> QueryResult<bool> {
    let Some(row) = client
        .query_opt(SELECT_STANDALONE_LIMIT, &[&signed(me.boot)])
        .await?
    else {
        return Ok(false);
    };
    let earlier = Origin {
        node: OTHER_NODES,
        boot: unsigned(row.try_get(0)?),
    };
    let earlier = Folded::from_entries([earlier]);
    // Most databases need one step, and the second only confirms that nothing is left.
    Ok(step(client, &earlier).await? && step(client, &earlier).await?)
}
