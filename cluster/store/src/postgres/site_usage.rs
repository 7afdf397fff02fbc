//! The usage that the nodes of a hub and its edge sites learn of each other.

use cluster_core::message::WireCell;
use cluster_core::origin::Origin;
use cluster_core::site::SITE_BOOT;
use policy::Timestamp;
use proto::site as wire;

use super::PostgresStore;
use super::query::{QueryError, QueryResult, node_of, signed, unsigned};
use crate::site_contact::SiteChanges;
use crate::{StoreError, origin_id};

const SELECT_USAGE: &str = "
    SELECT counter, epoch,
        least(coalesce(sum(greatest(amount, live)) FILTER (WHERE boot <> $2), 0), 9223372036854775807)::bigint,
        coalesce(max(greatest(amount, live)) FILTER (WHERE boot = $2), 0)
    FROM counter_cells WHERE counter = ANY($1) AND expires_at_ms > $3 GROUP BY counter, epoch";

// A row gets its time before its transaction commits, so each poll overlaps with the previous ones.
const SELECT_CHANGES: &str = "
    SELECT (extract(epoch FROM now()) * 1000)::bigint,
        (extract(epoch FROM pg_postmaster_start_time()) * 1000)::bigint + pg_relation_filenode('limit_lease')::bigint,
        (SELECT coalesce(json_agg(json_build_array(node, counter, epoch, amount, expires_at_ms)), '[]')::text
            FROM counter_cells AS cell JOIN origin ON number = cell.boot
            WHERE site_changed_at > to_timestamp($1::bigint / 1000.0) - interval '5 seconds')";

impl PostgresStore {
    /// Reads what all but one site have used of these counters.
    pub fn usage_of_others(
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
                        own: unsigned(row.try_get(3)?),
                    })
                })
                .collect()
        })
    }

    /// `since` is [`SiteChanges::until`] of the previous call.
    pub fn site_changes(&self, since: Timestamp) -> Result<SiteChanges, StoreError> {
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
            Ok(SiteChanges {
                until: Timestamp(unsigned(row.try_get(0)?)),
                store_id: unsigned(row.try_get(1)?),
                cells: cells.collect::<QueryResult<_>>()?,
            })
        })
    }
}
