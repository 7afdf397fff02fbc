//! Recalls of the leases of edge sites. They pass through Postgres, because a site may be connected to
//! any node.

use std::collections::BTreeSet;

use cluster_core::lease_message::{LeaseGrant, LeaseRequest};
use cluster_core::origin::{NodeKey, Origin};
use cluster_core::site::{Recall, SITE_BOOT};

use super::PostgresStore;
use super::cells::counter_name;
use super::query::{Client, QueryResult, node_of};
use super::sites::CONNECTED_SECONDS;
use crate::{StoreError, origin_id};

// A site is asked again once it has answered, or after a second.
const RECALL: &str = "
    WITH connected AS (
        SELECT node FROM site_node WHERE seen_at > now() - make_interval(secs => $5)
    ), recalled AS (
        UPDATE limit_lease SET recalled_at = now() WHERE (counter, period, holder) IN (
            SELECT counter, period, holder FROM limit_lease
            JOIN unnest($1::text[], $2::bigint[], $3::bool[]) AS short (counter, period, from_all)
                USING (counter, period)
            WHERE (from_all OR is_idle) AND leased > held AND holder <> $4 AND node IN (TABLE connected)
                AND coalesce(recalled_at < greatest(renewed_at, now() - interval '1 second'), true)
            FOR UPDATE OF limit_lease SKIP LOCKED)
    )
    SELECT node::text FROM connected WHERE node = ANY($6::text[]::uuid[])";

const SELECT_RECALLS: &str = "
    SELECT node::text, counter, (extract(epoch FROM recalled_at) * 1000)::bigint FROM limit_lease
    WHERE recalled_at > now() - interval '2 seconds'";

/// Asks the connected sites for the leases that these requests lack. Sites do not renew their leases,
/// so this also corrects which of them are stranded.
pub(super) async fn recall(
    client: &Client,
    requests: &[LeaseRequest],
    grants: &mut [LeaseGrant],
) -> QueryResult<()> {
    let short = requests
        .iter()
        .zip(&*grants)
        .filter_map(|(request, grant)| {
            let from_all = Recall::after(request, grant)? == Recall::AllSites;
            Some((
                counter_name(&request.claim.counter),
                request.claim.period,
                from_all,
            ))
        });
    let (counters, periods, from_all): (Vec<_>, Vec<_>, Vec<_>) = short.collect();
    let Some(first) = requests.first().filter(|_| !counters.is_empty()) else {
        return Ok(());
    };
    let caller = origin_id::derive(first.claim.holder);
    let others = grants.iter_mut().flat_map(|grant| &mut grant.others);
    let of_sites: Vec<_> = others
        .filter(|lease| lease.holder.boot == SITE_BOOT)
        .collect();
    let holders: Vec<_> = of_sites
        .iter()
        .map(|lease| lease.holder.node.to_string())
        .collect();
    let rows = client
        .query(
            RECALL,
            &[
                &counters,
                &periods,
                &from_all,
                &caller,
                &CONNECTED_SECONDS,
                &holders,
            ],
        )
        .await?;
    let connected = rows
        .iter()
        .map(|row| node_of(row.try_get(0)?))
        .collect::<QueryResult<BTreeSet<NodeKey>>>()?;
    for lease in of_sites {
        lease.is_stranded = !connected.contains(&lease.holder.node);
    }
    Ok(())
}

impl PostgresStore {
    /// Returns the holder, the counter and the time of each recall of the last two seconds.
    pub fn site_recalls(&self) -> Result<BTreeSet<(Origin, String, i64)>, StoreError> {
        self.call("read recalled leases", async |client| {
            let select = client.prepare_cached(SELECT_RECALLS).await?;
            let rows = client.query(&select, &[]).await?;
            rows.iter()
                .map(|row| {
                    let holder = Origin {
                        node: node_of(row.try_get(0)?)?,
                        boot: SITE_BOOT,
                    };
                    Ok((holder, row.try_get(1)?, row.try_get(2)?))
                })
                .collect()
        })
    }
}
