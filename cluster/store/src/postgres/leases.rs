//! The leases of strict limits in Postgres. The function `lease_limits` grants them.

use std::borrow::Cow;
use std::time::Duration;

use cluster_core::lease::STRANDED_AFTER;
use cluster_core::lease_message::{
    Claim, LeaseCall, LeaseGrant, LeaseGrants, LeaseRequest, OpenLease,
};
use cluster_core::origin::Origin;
use policy::{CounterId, Timestamp};
use serde::Serialize;

use super::cells::counter_name;
use super::query::{Client, QueryError, QueryResult, clean, node_of, signed, unsigned};
use crate::fleet::ENDED_KEPT_MS;
use crate::origin_id;

// A restart or failover changes the first part of the ID, a restore from a dump the second.
const LEASE: &str = "
    SELECT (extract(epoch FROM pg_postmaster_start_time()) * 1000000)::bigint
            + pg_relation_filenode('limit_lease')::bigint,
        coalesce(json_agg(json_build_array(granted, taken, others) ORDER BY ordinality), '[]')::text
    FROM lease_limits($1::text::json, make_interval(secs => $2)) WITH ORDINALITY";

// A returned lease is needed until the cells have its usage, and until no older claim can arrive.
const EXPIRE: &str = "
    DELETE FROM limit_lease WHERE (counter, period, holder) IN (
        SELECT counter, period, holder FROM limit_lease AS lease
        WHERE renewed_at < now() - make_interval(secs => $2)
            AND (expires_at_ms < least($1, (extract(epoch FROM now()) * 1000)::bigint) - $2 * 1000
                OR leased = 0 AND NOT EXISTS (
                    SELECT FROM unnest(epochs, settled) AS part (epoch, total)
                    LEFT JOIN counter_cells AS cell ON cell.counter = lease.counter
                        AND cell.epoch = part.epoch AND cell.boot = lease.holder
                    WHERE total > coalesce(greatest(amount, live), 0)))
        LIMIT 20000 FOR UPDATE SKIP LOCKED)";

/// A claim, as `lease_limits` takes it.
#[derive(Serialize)]
struct ClaimRecord<'a> {
    counter: Cow<'a, str>,
    period: i64,
    holder: i64,
    node: String,
    boot: i64,
    name: Cow<'a, str>,
    version: i64,
    epochs: Vec<i64>,
    settled: Vec<i64>,
    leased: i64,
    held: i64,
    last_epoch: i64,
    expires_at_ms: i64,
    ttl_seconds: Option<u64>,
    #[serde(flatten)]
    request: Option<RequestRecord>,
}

#[derive(Serialize)]
struct RequestRecord {
    kept: i64,
    needed: i64,
    smallest: i64,
    room: i64,
    nodes: i64,
    from_epoch: i64,
    to_epoch: i64,
    is_idle: Option<bool>,
}

/// The node, boot, amount and unused amount of a lease, and whether it is stranded.
type OpenLeaseRecord<'a> = (&'a str, u64, u64, u64, bool);

impl<'a> ClaimRecord<'a> {
    fn new(claim: &'a Claim, request: Option<&LeaseRequest>, is_idle: Option<bool>) -> Self {
        // Settled usage outlasts a lease that expires by time.
        let id = claim
            .ttl
            .and_then(|_| claim.counter.parse::<CounterId>().ok());
        let window_end = id.and_then(|id| id.expires_at(claim.last_epoch));
        Self {
            counter: counter_name(&claim.counter),
            period: claim.period,
            holder: origin_id::derive(claim.holder),
            node: claim.holder.node.to_string(),
            boot: signed(claim.holder.boot),
            name: clean(&claim.node),
            version: signed(claim.version),
            epochs: claim.settled.iter().map(|(epoch, _)| *epoch).collect(),
            settled: claim.settled.iter().map(|(_, it)| signed(*it)).collect(),
            leased: signed(claim.leased),
            held: signed(claim.held),
            last_epoch: claim.last_epoch,
            expires_at_ms: signed(window_end.unwrap_or(claim.expires_at).0),
            ttl_seconds: claim.ttl.map(|ttl| ttl.as_secs()),
            request: request.map(|request| RequestRecord {
                kept: signed(request.retained),
                needed: signed(request.needed),
                smallest: signed(request.minimum_grant),
                room: signed(request.remaining_limit),
                nodes: signed(request.nodes),
                from_epoch: *request.epochs.start(),
                to_epoch: *request.epochs.end(),
                is_idle,
            }),
        }
    }
}

/// `are_idle` has one value for each request of a site, and none for a node.
pub(super) async fn lease(
    client: &Client,
    call: &LeaseCall,
    are_idle: &[bool],
) -> QueryResult<LeaseGrants> {
    let reports = call
        .reports
        .iter()
        .map(|claim| ClaimRecord::new(claim, None, None));
    let requests = call.requests.iter().enumerate().map(|(index, request)| {
        ClaimRecord::new(&request.claim, Some(request), are_idle.get(index).copied())
    });
    let claims: Vec<_> = reports.chain(requests).collect();
    let claims = serde_json::to_string(&claims).map_err(QueryError::content)?;
    let statement = client.prepare_cached(LEASE).await?;
    let row = client
        .query_one(&statement, &[&claims, &STRANDED_AFTER.as_secs_f64()])
        .await?;
    let grants: Vec<_> = serde_json::from_str(row.try_get(1)?).map_err(QueryError::content)?;
    let grants = grants
        .into_iter()
        .map(|(amount, taken, leases)| grant(amount, taken, leases));
    let mut grants = grants.collect::<QueryResult<Vec<_>>>()?;
    super::site_recalls::recall(client, &call.requests, &mut grants).await?;
    Ok(LeaseGrants {
        store_id: unsigned(row.try_get(0)?),
        grants,
    })
}

fn grant(amount: u64, taken: u64, leases: Vec<OpenLeaseRecord<'_>>) -> QueryResult<LeaseGrant> {
    let mut others = Vec::new();
    for (node, boot, amount, unused, is_stranded) in leases {
        let node = node_of(node)?;
        others.push(OpenLease {
            holder: Origin { node, boot },
            amount,
            unused,
            is_stranded,
        });
    }
    others.sort_by_key(|lease| lease.holder);
    Ok(LeaseGrant {
        amount,
        taken,
        others,
    })
}

/// Removes the rows that are no longer needed.
pub(super) async fn expire(client: &Client, now: Timestamp) -> QueryResult<()> {
    let expire = client.prepare_cached(EXPIRE).await?;
    let kept = Duration::from_millis(ENDED_KEPT_MS).as_secs_f64();
    client.execute(&expire, &[&signed(now.0), &kept]).await?;
    super::site_leases::expire(client, now).await
}
