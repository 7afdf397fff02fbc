//! Sums of the leases that edge sites hold, for operators. No decision depends on them.
//!
//! Sites can hold a million leases, so Postgres adds them up, and only the sums leave it.

use std::collections::HashMap;
use std::time::Duration;

use cluster_core::origin::NodeKey;
use cluster_core::site::{SITE_BOOT, SiteScope};
use policy::{CounterId, Timestamp};
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::PostgresStore;
use super::cells::counter_name;
use super::query::{QueryResult, signed, unsigned};
use super::sites::node_in;
use crate::StoreError;
use crate::site_contact::installation_of;
use crate::site_overview::{BudgetLeases, LeaseSum};

const TIMEOUT: Duration = Duration::from_secs(35);
const SETTINGS: &str = "SET LOCAL statement_timeout = '30s'; SET LOCAL jit = off";

// Precedes each query. Usage that was stored after a claim came out of its lease.
const OPEN_LEASES: &str = "
    WITH open AS (
        SELECT lease.counter, period, node,
            greatest(leased - greatest(cell.amount - settled[1], 0), 0) AS unspent
        FROM limit_lease AS lease LEFT JOIN counter_cells AS cell
            ON (cell.counter, cell.epoch, cell.boot) = (lease.counter, period, holder)
        WHERE lease.boot = $1 AND leased > 0 AND lapses_at IS NULL AND lease.expires_at_ms > $2
    )";

const BY_INSTALLATION: &str = "
    SELECT uuid_send(node) AS node, count(*), least(sum(unspent), 9e18)::bigint AS amount
    FROM open GROUP BY open.node";

const BY_BUDGET: &str = "
    SELECT sums.* FROM unnest($3::text[], $4::bigint[]) WITH ORDINALITY AS budget (counter, period, place),
        LATERAL (
            SELECT count(*), least(coalesce(sum(unspent), 0), 9e18)::bigint AS amount FROM open
            WHERE (open.counter, open.period) = (budget.counter, budget.period)
        ) AS sums
    ORDER BY place";

const OF_SITE: &str = "
    SELECT uuid_send(node) AS node, counter, array_agg(period) AS periods, array_agg(unspent) AS amounts
    FROM open WHERE node BETWEEN $3::text::uuid AND $4::text::uuid GROUP BY open.node, counter
    ORDER BY max(unspent) DESC, counter, open.node LIMIT $5";

fn lease_sum(row: &Row) -> QueryResult<LeaseSum> {
    Ok(LeaseSum {
        count: unsigned(row.try_get("count")?),
        amount: unsigned(row.try_get("amount")?),
    })
}

impl PostgresStore {
    /// Scans all leases.
    pub fn leases_by_installation(
        &self,
        now: Timestamp,
    ) -> Result<HashMap<NodeKey, LeaseSum>, StoreError> {
        let sums = self.select_open_leases(BY_INSTALLATION, now, &[], |row| {
            Ok((node_in(row)?, lease_sum(row)?))
        });
        sums.map(HashMap::from_iter)
    }

    /// Returns one sum for each budget, of its present period.
    pub fn leases_by_budget(
        &self,
        budgets: &[CounterId],
        now: Timestamp,
    ) -> Result<Vec<LeaseSum>, StoreError> {
        let (counters, periods): (Vec<_>, Vec<_>) = budgets
            .iter()
            .map(|id| (counter_name(&id.to_string()).into_owned(), id.epoch(now)))
            .unzip();
        self.select_open_leases(BY_BUDGET, now, &[&counters, &periods], lease_sum)
    }

    /// Returns at most `limit` entries, the largest leases first.
    pub fn leases_of_site(
        &self,
        site: &SiteScope,
        limit: usize,
        now: Timestamp,
    ) -> Result<Vec<BudgetLeases>, StoreError> {
        let [first, last] =
            [0, u64::MAX].map(|installation| site.origin(installation).node.to_string());
        self.select_open_leases(
            OF_SITE,
            now,
            &[&first, &last, &signed(limit as u64)],
            |row| {
                let periods: Vec<i64> = row.try_get("periods")?;
                let amounts: Vec<i64> = row.try_get("amounts")?;
                Ok(BudgetLeases {
                    installation: installation_of(node_in(row)?),
                    counter: row.try_get("counter")?,
                    periods: periods
                        .into_iter()
                        .zip(amounts.into_iter().map(unsigned))
                        .collect(),
                })
            },
        )
    }

    /// The `parameters` of `query` begin with `$3`.
    fn select_open_leases<T: Send>(
        &self,
        query: &str,
        now: Timestamp,
        parameters: &[&(dyn ToSql + Sync)],
        read_row: fn(&Row) -> QueryResult<T>,
    ) -> Result<Vec<T>, StoreError> {
        let first: &[&(dyn ToSql + Sync)] = &[&signed(SITE_BOOT), &signed(now.0)];
        let parameters = [first, parameters].concat();
        let query = format!("{OPEN_LEASES}{query}");
        self.call_for(TIMEOUT, "read the leases of sites", async |client| {
            let transaction = client.transaction().await?;
            transaction.batch_execute(SETTINGS).await?;
            let rows = transaction.query(query.as_str(), &parameters).await?;
            transaction.commit().await?;
            rows.iter().map(read_row).collect()
        })
    }
}
