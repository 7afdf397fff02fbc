//! The hub's ledger in Postgres: what decides the share of a site, and the leases that it gets.

use std::sync::Arc;

use cluster_core::lease_message::{LeaseCall, LeaseGrant, SiteTotal};
use cluster_core::origin::Origin;
use cluster_core::site::{
    CLAIMS_PER_ROUND, IDLE_SITE_AFTER, LeaseKey, LedgerEntry, SiteRequest, USE_HALF_LIFE,
};
use policy::Timestamp;
use proto::site as wire;
use serde_json::json;
use tokio_postgres::Row;

use super::cells::counter_name;
use super::query::{Client, QueryResult, signed, unsigned};
use super::sites::CONNECTED_SECONDS;
use super::{PostgresStore, leases};
use crate::fleet::ENDED_KEPT_MS;
use crate::{StoreError, origin_id};

// The columns are the fields of `LedgerEntry`. A site can claim any amount, so sums are capped.
const SELECT_ENTRIES: &str = "
    WITH connected AS (
        SELECT ARRAY(SELECT node FROM site_node WHERE site = $3 AND node <> $5::text::uuid
            AND seen_at > now() - make_interval(secs => $6)) AS siblings
    )
    SELECT version, settled, recorded, least(coalesce(used, 0), 9e18)::bigint,
        least(coalesce(idle, 0), 9e18)::bigint, least(coalesce(of_siblings, 0), 9e18)::bigint,
        least(coalesce(of_offline, 0), 9e18)::bigint, cardinality(siblings)::bigint,
        least(coalesce(own_use, 0), 9e18)::bigint, least(coalesce(other_use, 0), 9e18)::bigint
    FROM connected, unnest($1::text[], $2::bigint[]) WITH ORDINALITY AS claim (counter, period), LATERAL (
        SELECT max(version) FILTER (WHERE holder = $4) AS version,
            max(settled[1]) FILTER (WHERE holder = $4) AS settled,
            sum(leased) FILTER (WHERE is_other AND is_idle) AS idle,
            sum(leased) FILTER (WHERE is_other AND is_of_site) AS of_siblings,
            sum(leased) FILTER (WHERE is_other AND is_of_site AND node <> ALL(siblings)) AS of_offline
        FROM (
            SELECT *, holder <> $4 AND coalesce(lapses_at > now(), true) AS is_other,
                name = 'site/' || $3 AS is_of_site
            FROM limit_lease WHERE counter = claim.counter AND period = claim.period) AS lease
    ) AS leases, LATERAL (
        SELECT max(greatest(amount, live)) FILTER (WHERE boot = $4) AS recorded,
            sum(greatest(amount, live)) FILTER (WHERE boot <> $4) AS used
        FROM counter_cells WHERE counter = claim.counter AND epoch = claim.period
    ) AS cells, LATERAL (
        SELECT sum(recent) FILTER (WHERE site = $3) AS own_use, sum(recent) FILTER (WHERE site <> $3) AS other_use
        FROM (
            SELECT site, amount * power(0.5, greatest(date_part('epoch', now() - spent_at), 0) / $7) AS recent
            FROM site_use WHERE counter = claim.counter AND spent_at > now() - make_interval(secs => $8)) AS site
    ) AS uses
    ORDER BY ordinality";

const ADD_USE_AND_SELECT_TOTALS: &str = "
    WITH claim AS (
        SELECT * FROM unnest($1::text[], $2::bigint[], $3::bigint[]) WITH ORDINALITY AS claim (counter, period, spent)
    ), added AS (
        INSERT INTO site_use AS known
        SELECT counter, $4, sum(spent), now() FROM claim WHERE spent > 0 GROUP BY counter ORDER BY counter
        ON CONFLICT (counter, site) DO UPDATE SET spent_at = now(), amount = excluded.amount
            + known.amount * power(0.5, least(greatest(date_part('epoch', now() - known.spent_at), 0) / $5, 64))
    )
    SELECT version, amount FROM claim LEFT JOIN site_total USING (counter, period) ORDER BY ordinality";

// The settled usage only grows, and the sum with the lease only shrinks.
const RETURN_LEASES: &str = "
    UPDATE limit_lease AS lease SET version = claim.version, held = 0, renewed_at = now(),
        settled = ARRAY[lease.settled[1] + least(greatest(claim.settled - lease.settled[1], 0), leased)],
        leased = least(claim.kept, leased - least(greatest(claim.settled - lease.settled[1], 0), leased))
    FROM json_to_recordset($2::text::json)
        AS claim (counter TEXT, period BIGINT, version BIGINT, settled BIGINT, kept BIGINT)
    WHERE (lease.counter, lease.period, holder) = (claim.counter, claim.period, $1)
        AND lease.version < claim.version
    RETURNING lease.counter, lease.period";

// In the order in which `lease_limits` takes its locks.
const SUM_LEASES: &str = "
    SELECT sum_site_leases(counter, period) FROM (
        SELECT * FROM unnest($1::text[], $2::bigint[]) AS budget (counter, period)
        ORDER BY hashtext(counter) & 63) AS budget";

const EXPIRE: &str = "
    WITH totals AS (
        DELETE FROM site_total WHERE (counter, period) IN (
            SELECT counter, period FROM site_total
            WHERE expires_at_ms < least($1, (extract(epoch FROM now()) * 1000)::bigint) - $2
            LIMIT 20000 FOR UPDATE SKIP LOCKED)
    )
    DELETE FROM site_use WHERE (counter, site) IN (
        SELECT counter, site FROM site_use WHERE spent_at < now() - make_interval(secs => $3)
        LIMIT 20000 FOR UPDATE SKIP LOCKED)";

pub(super) async fn expire(client: &Client, now: Timestamp) -> QueryResult<()> {
    client
        .execute(
            EXPIRE,
            &[
                &signed(now.0),
                &signed(ENDED_KEPT_MS),
                &IDLE_SITE_AFTER.as_secs_f64(),
            ],
        )
        .await?;
    Ok(())
}

fn ledger_entry(row: &Row) -> QueryResult<LedgerEntry> {
    let number = |column: usize| {
        row.try_get::<_, Option<i64>>(column)
            .map(|number| number.map_or(0, unsigned))
    };
    Ok(LedgerEntry {
        version: number(0)?,
        settled: number(1)?,
        recorded: number(2)?,
        used_by_others: number(3)?,
        leased_by_idle_others: number(4)?,
        leased_by_siblings: number(5)?,
        leased_by_offline_siblings: number(6)?,
        connected_siblings: number(7)?,
        recent_use: number(8)?,
        recent_use_of_others: number(9)?,
    })
}

impl PostgresStore {
    /// Returns one entry for each claim.
    pub fn ledger_entries(
        &self,
        site: &str,
        holder: Origin,
        claims: &[LeaseKey],
    ) -> Result<Vec<LedgerEntry>, StoreError> {
        let (counters, periods): (Vec<_>, Vec<_>) = claims
            .iter()
            .map(|(counter, period)| (counter_name(counter), *period))
            .unzip();
        self.call("read the ledger for a site", async |client| {
            let rows = client
                .query(
                    SELECT_ENTRIES,
                    &[
                        &counters,
                        &periods,
                        &site,
                        &origin_id::derive(holder),
                        &holder.node.to_string(),
                        &CONNECTED_SECONDS,
                        &USE_HALF_LIFE.as_secs_f64(),
                        &IDLE_SITE_AFTER.as_secs_f64(),
                    ],
                )
                .await?;
            rows.iter().map(ledger_entry).collect()
        })
    }

    /// Returns one grant for each request, and the totals of all sites with these grants.
    pub fn lease_to_site(
        &self,
        site: &str,
        requests: &[SiteRequest],
    ) -> Result<(Vec<LeaseGrant>, Vec<SiteTotal>), StoreError> {
        let (plain, are_idle): (_, Vec<_>) = requests
            .iter()
            .map(|asked| (asked.request.clone(), asked.is_idle))
            .unzip();
        let call = LeaseCall {
            reports: Vec::new(),
            requests: plain,
        };
        let columns = requests.iter().map(|SiteRequest { request, spent, .. }| {
            (
                counter_name(&request.claim.counter),
                request.claim.period,
                signed(*spent),
            )
        });
        let (counters, periods, spent): (Vec<_>, Vec<_>, Vec<_>) = columns.collect();
        self.call("lease budgets to a site", async |client| {
            let grants = leases::lease(client, &call, &are_idle).await?.grants;
            let rows = client
                .query(
                    ADD_USE_AND_SELECT_TOTALS,
                    &[
                        &counters,
                        &periods,
                        &spent,
                        &site,
                        &USE_HALF_LIFE.as_secs_f64(),
                    ],
                )
                .await?;
            let mut totals = Vec::new();
            for (request, row) in call.requests.iter().zip(rows) {
                // The allowance has no total.
                if let Some(version) = row.try_get(0)? {
                    totals.push(SiteTotal {
                        counter: Arc::clone(&request.claim.counter),
                        period: request.claim.period,
                        version: unsigned(version),
                        amount: unsigned(row.try_get(1)?),
                    });
                }
            }
            Ok((grants, totals))
        })
    }

    /// Lowers existing leases, of budgets that the site may no longer lease.
    pub fn return_site_leases(
        &self,
        holder: Origin,
        claims: &[&wire::Claim],
    ) -> Result<(), StoreError> {
        let claims = claims.iter().map(|claim| json!({
            "counter": counter_name(&claim.counter), "period": claim.period, "version": signed(claim.version),
            "settled": signed(claim.settled), "kept": signed(claim.kept),
        }));
        let claims = serde_json::Value::from_iter(claims).to_string();
        let lowered: Vec<_> = self.call("return leases of a site", async |client| {
            let rows = client
                .query(RETURN_LEASES, &[&origin_id::derive(holder), &claims])
                .await?;
            rows.iter()
                .map(|row| Ok((row.try_get(0)?, row.try_get(1)?)))
                .collect()
        })?;
        self.sum_site_leases(&lowered)
    }

    /// Updates the totals of these counters and periods after leases were lowered. Requests of nodes wait
    /// for the same locks, so it does so in batches.
    pub(super) fn sum_site_leases(&self, budgets: &[(String, i64)]) -> Result<(), StoreError> {
        for batch in budgets.chunks(CLAIMS_PER_ROUND) {
            let (counters, periods): (Vec<_>, Vec<_>) = batch.iter().cloned().unzip();
            self.call("sum up the leases of sites", async |client| {
                Ok(client.execute(SUM_LEASES, &[&counters, &periods]).await?)
            })?;
        }
        Ok(())
    }
}
