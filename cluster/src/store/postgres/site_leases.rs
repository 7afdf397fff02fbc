//! The leases and the usage of edge sites in Postgres.

use cluster_core::lease_message::{LeaseGrant, LeaseRequest, OpenLease};
use cluster_core::message::WireCell;
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::site::SITE_BOOT;
use policy::Timestamp;
use proto::site as wire;
use serde_json::json;

use super::PostgresStore;
use super::cells::counter_name;
use super::query::{Client, QueryError, QueryResult, node_of, signed, unsigned};
use super::sites::CONNECTED_SECONDS;
use crate::StoreError;
use crate::site_contact::SiteChanges;
use crate::store::origin_id;

const RECALL: &str = "
    WITH connected AS (
        SELECT counter, period, holder, node, recalled_at FROM limit_lease JOIN site_node USING (node)
        WHERE (counter, period) IN (SELECT * FROM unnest($1::text[], $2::bigint[]))
            AND leased > held AND holder <> $3 AND seen_at > now() - make_interval(secs => $4)
    ), recalled AS (
        UPDATE limit_lease SET recalled_at = now() WHERE (counter, period, holder) IN (
            SELECT counter, period, holder FROM limit_lease
            WHERE (counter, period, holder) IN (SELECT counter, period, holder FROM connected
                WHERE coalesce(recalled_at < now() - interval '1 second', true))
            FOR UPDATE SKIP LOCKED)
    )
    SELECT DISTINCT node::text FROM connected";

// The settled usage only grows, and the sum with the lease only shrinks.
const RETURN_LEASES: &str = "
    UPDATE limit_lease AS lease SET version = claim.version, held = 0, renewed_at = now(),
        settled = ARRAY[lease.settled[1] + least(greatest(claim.settled - lease.settled[1], 0), leased)],
        leased = least(claim.kept, leased - least(greatest(claim.settled - lease.settled[1], 0), leased))
    FROM json_to_recordset($2::text::json)
        AS claim (counter TEXT, period BIGINT, version BIGINT, settled BIGINT, kept BIGINT)
    WHERE (lease.counter, lease.period, holder) = (claim.counter, claim.period, $1)
        AND lease.version < claim.version";

const SELECT_USAGE: &str = "
    SELECT counter, epoch, least(sum(greatest(amount, live)), 9223372036854775807)::bigint FROM counter_cells
    WHERE counter = ANY($1) AND boot <> $2 AND expires_at_ms > $3 GROUP BY counter, epoch";

// A row gets its time before its transaction commits, so each poll overlaps with the previous ones.
const SELECT_CHANGES: &str = "
    SELECT (extract(epoch FROM now()) * 1000)::bigint,
        (extract(epoch FROM pg_postmaster_start_time()) * 1000)::bigint + pg_relation_filenode('limit_lease')::bigint,
        (SELECT coalesce(json_agg(json_build_array(node, counter, epoch, amount, expires_at_ms)), '[]')::text
            FROM counter_cells AS cell JOIN origin ON number = cell.boot
            WHERE site_changed_at > to_timestamp($1::bigint / 1000.0) - interval '5 seconds'),
        (SELECT coalesce(json_agg(json_build_array(node, counter)), '[]')::text FROM limit_lease
            WHERE recalled_at > greatest(to_timestamp($1::bigint / 1000.0), now() - interval '5 seconds'))";

/// Asks the connected sites for the leases that these requests lack. Sites do not renew their leases,
/// so this also corrects which of them are stranded.
pub(super) async fn recall(
    client: &Client,
    requests: &[LeaseRequest],
    grants: &mut [LeaseGrant],
) -> QueryResult<()> {
    let is_of_site = |lease: &OpenLease| lease.holder.boot == SITE_BOOT;
    let short = requests.iter().zip(&*grants).filter(|(request, grant)| {
        grant.amount < request.least && grant.others.iter().any(is_of_site)
    });
    let (counters, periods): (Vec<_>, Vec<_>) = short
        .map(|(it, _)| (counter_name(&it.claim.counter), it.claim.period))
        .unzip();
    let Some(first) = requests.first().filter(|_| !counters.is_empty()) else {
        return Ok(());
    };
    let recall = client.prepare_cached(RECALL).await?;
    let rows = client
        .query(
            &recall,
            &[
                &counters,
                &periods,
                &origin_id::derive(first.claim.holder),
                &CONNECTED_SECONDS,
            ],
        )
        .await?;
    let connected = rows
        .iter()
        .map(|row| node_of(row.try_get(0)?))
        .collect::<QueryResult<Vec<NodeKey>>>()?;
    for lease in grants
        .iter_mut()
        .flat_map(|it| &mut it.others)
        .filter(|it| is_of_site(it))
    {
        lease.is_stranded = !connected.contains(&lease.holder.node);
    }
    Ok(())
}

impl PostgresStore {
    /// Lowers existing leases, of budgets that the site may no longer lease.
    pub(crate) fn return_site_leases(
        &self,
        holder: Origin,
        claims: &[&wire::Claim],
    ) -> Result<(), StoreError> {
        let claims = claims.iter().map(|it| json!({
            "counter": counter_name(&it.counter), "period": it.period, "version": signed(it.version),
            "settled": signed(it.settled), "kept": signed(it.kept),
        }));
        let claims = serde_json::Value::from_iter(claims).to_string();
        self.call("return leases of a site", async |client| {
            client
                .execute(RETURN_LEASES, &[&origin_id::derive(holder), &claims])
                .await?;
            Ok(())
        })
    }

    /// Reads what all but one site have used of these counters.
    pub(crate) fn usage_of_others(
        &self,
        site: Origin,
        counters: &[String],
        now: Timestamp,
    ) -> Result<Vec<wire::Usage>, StoreError> {
        if counters.is_empty() {
            return Ok(Vec::new());
        }
        self.call("read the usage for a site", async |client| {
            let select = client.prepare_cached(SELECT_USAGE).await?;
            let rows = client
                .query(
                    &select,
                    &[&counters, &origin_id::derive(site), &signed(now.0)],
                )
                .await?;
            rows.iter()
                .map(|row| {
                    Ok(wire::Usage {
                        counter: row.try_get(0)?,
                        epoch: row.try_get(1)?,
                        amount: unsigned(row.try_get(2)?),
                        own: 0,
                    })
                })
                .collect()
        })
    }

    /// `since` is [`SiteChanges::until`] of the previous call.
    pub(crate) fn site_changes(&self, since: Timestamp) -> Result<SiteChanges, StoreError> {
        self.call("read the usage of sites", async |client| {
            let select = client.prepare_cached(SELECT_CHANGES).await?;
            let row = client.query_one(&select, &[&signed(since.0)]).await?;
            let origin = |node| {
                node_of(node).map(|node| Origin {
                    node,
                    boot: SITE_BOOT,
                })
            };
            let cells: Vec<(&str, String, i64, u64, u64)> =
                serde_json::from_str(row.try_get(2)?).map_err(QueryError::content)?;
            let cells = cells.into_iter().map(|(node, counter, epoch, used, end)| {
                Ok((
                    origin(node)?,
                    WireCell {
                        counter: counter.into(),
                        epoch,
                        ver: 0,
                        used,
                        held: 0,
                        expires_at: Timestamp(end),
                    },
                ))
            });
            let recalls: Vec<(&str, String)> =
                serde_json::from_str(row.try_get(3)?).map_err(QueryError::content)?;
            Ok(SiteChanges {
                until: Timestamp(unsigned(row.try_get(0)?)),
                store_id: unsigned(row.try_get(1)?),
                cells: cells.collect::<QueryResult<_>>()?,
                recalls: recalls
                    .into_iter()
                    .map(|(node, counter)| Ok((origin(node)?, counter)))
                    .collect::<QueryResult<_>>()?,
            })
        })
    }
}
