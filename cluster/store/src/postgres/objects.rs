//! Objects that providers keep for virtual keys.

use std::borrow::Cow;
use std::time::Duration;

use cluster_core::origin::NodeKey;
use policy::Timestamp;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::query::{Client, QueryResult, arrays, clean, push_row, signed, unsigned};
use crate::fleet::millis;
use crate::objects::last_states;
use crate::record::{JOB_LEASE, StoredObject, UsageRecord};
use crate::{ObjectQuery, PURGE_BATCH};

const WRITE: &str = "
    INSERT INTO stored_object (id, owner, kind, provider, credential, body, job, endpoint,
        created_at_ms, expires_at_ms, job_node, job_until_ms)
    SELECT state.*, $11::text::uuid, (extract(epoch FROM now()) * 1000)::bigint + $12::bigint
    FROM unnest($1::text[], $2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[],
        $8::bigint[], $9::bigint[], $10::bigint[]) AS state
    ON CONFLICT (id, owner) DO UPDATE SET
        kind = excluded.kind, provider = excluded.provider, credential = excluded.credential,
        endpoint = excluded.endpoint, created_at_ms = excluded.created_at_ms,
        expires_at_ms = excluded.expires_at_ms, body = excluded.body, job = excluded.job,
        job_node = excluded.job_node, job_until_ms = excluded.job_until_ms";

const DELETE: &str = "
    DELETE FROM stored_object USING unnest($1::text[], $2::text[]) AS gone (id, owner)
    WHERE stored_object.id = gone.id AND stored_object.owner = gone.owner";

macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT id, owner, kind, provider, credential, endpoint, created_at_ms, expires_at_ms,
                body, job FROM stored_object ",
            $rest
        )
    };
}

const SELECT: &str = select!(
    "WHERE (id, owner) IN (
        SELECT DISTINCT ON (id) id, owner FROM stored_object WHERE id = ANY($1) ORDER BY id, owner <> $2)"
);

const SELECT_NEWEST: &str = select!(
    "WHERE owner = $1 AND kind = $2 AND body IS NOT NULL AND ($3::text IS NULL
        OR (created_at_ms, id) < (
            SELECT created_at_ms, id FROM stored_object WHERE id = $3 AND owner = $1))
    ORDER BY created_at_ms DESC, id DESC LIMIT $4"
);

const SELECT_OLDEST: &str = select!(
    "WHERE owner = $1 AND kind = $2 AND body IS NOT NULL AND ($3::text IS NULL
        OR (created_at_ms, id) > (
            SELECT created_at_ms, id FROM stored_object WHERE id = $3 AND owner = $1))
    ORDER BY created_at_ms, id LIMIT $4"
);

// Claims pending jobs for a node. With `SKIP LOCKED`, two nodes that claim at the same time get
// different jobs. The leases of strict limits that a stopped process has left for its jobs stop counting with
// the takeover (see `lease_limits`). So they get 20 more seconds, in which the node leases these amounts.
const CLAIM: &str = "
    WITH due AS MATERIALIZED (
        SELECT id, owner, job_node, job_until_ms FROM stored_object
        WHERE job IS NOT NULL AND (job_node = $1::text::uuid
            OR job_until_ms <= (extract(epoch FROM now()) * 1000)::bigint)
        ORDER BY job_node <> $1::text::uuid, job_until_ms LIMIT $3 FOR UPDATE SKIP LOCKED
    ), unwatched AS MATERIALIZED (
        SELECT job_node, to_timestamp(min(job_until_ms) / 1000.0) AS since FROM due
        WHERE job_until_ms <= (extract(epoch FROM now()) * 1000)::bigint GROUP BY job_node
    ), prolonged AS (
        UPDATE limit_lease SET lapses_at = greatest(lapses_at, now() + INTERVAL '20 s')
        WHERE EXISTS (SELECT FROM unwatched) AND (counter, period, holder) IN (
            SELECT counter, period, holder FROM limit_lease JOIN unwatched ON node = job_node
            WHERE leased > 0 AND lapses_at > renewed_at + INTERVAL '1 minute' AND lapses_at >= since
            FOR UPDATE OF limit_lease SKIP LOCKED)
    )
    UPDATE stored_object SET job_node = $1::text::uuid,
        job_until_ms = (extract(epoch FROM now()) * 1000)::bigint + $2::bigint
    WHERE (id, owner) IN (SELECT id, owner FROM due)
    RETURNING id, owner, kind, provider, credential, endpoint, created_at_ms, expires_at_ms, body,
        job";

const EXPIRE: &str = "
    DELETE FROM stored_object WHERE (id, owner) IN (
        SELECT id, owner FROM stored_object
        WHERE expires_at_ms <= (extract(epoch FROM now()) * 1000)::bigint
        LIMIT $1 FOR UPDATE SKIP LOCKED)";

/// Writes or deletes the stored objects that these new usage records have changed. `node` watches their jobs.
pub(super) async fn write(
    client: &Client,
    node: NodeKey,
    records: impl Iterator<Item = &UsageRecord>,
) -> QueryResult<()> {
    let (mut states, mut gone) = (States::default(), [Vec::new(), Vec::new()]);
    for object in last_states(records) {
        if object.deleted {
            push_row(&mut gone, [clean(&object.id), clean(&object.owner)]);
        } else {
            states.push(object);
        }
    }
    if !gone[0].is_empty() {
        let delete = client.prepare_cached(DELETE).await?;
        client.execute(&delete, &[&gone[0], &gone[1]]).await?;
    }
    if !states.numbers[0].is_empty() {
        let write = client.prepare_cached(WRITE).await?;
        let (node, lease) = (node.to_string(), millis(JOB_LEASE));
        let mut parameters = Vec::from_iter(arrays(&states.texts));
        parameters.extend(arrays(&states.optional));
        parameters.extend(arrays(&states.numbers));
        parameters.push(&node);
        parameters.push(&lease);
        client.execute(&write, &parameters).await?;
    }
    Ok(())
}

/// Objects as one array per column, in the order of [`WRITE`].
#[derive(Default)]
struct States<'a> {
    texts: [Vec<Cow<'a, str>>; 5],
    optional: [Vec<Option<Cow<'a, str>>>; 2],
    numbers: [Vec<i64>; 3],
}

impl<'a> States<'a> {
    fn push(&mut self, object: &'a StoredObject) {
        let texts = [
            &object.id,
            &object.owner,
            &object.kind,
            &object.provider,
            &object.credential,
        ];
        let optional = [&object.body, &object.job].map(|text| text.as_deref().map(clean));
        let numbers = [
            object.endpoint.cast_signed(),
            signed(object.created_at.0),
            signed(object.expires_at.0),
        ];
        push_row(&mut self.texts, texts.map(|text| clean(text)));
        push_row(&mut self.optional, optional);
        push_row(&mut self.numbers, numbers);
    }
}

pub(super) async fn find(
    client: &mut Client,
    ids: &[&str],
    owner: &str,
) -> QueryResult<Vec<StoredObject>> {
    let select = client.prepare_cached(SELECT).await?;
    let ids = Vec::from_iter(ids.iter().map(|id| clean(id)));
    let rows = client.query(&select, &[&ids, &clean(owner)]).await?;
    rows.iter().map(read).collect()
}

pub(super) async fn list(
    client: &mut Client,
    query: ObjectQuery<'_>,
) -> QueryResult<Vec<StoredObject>> {
    let select = if query.oldest_first {
        SELECT_OLDEST
    } else {
        SELECT_NEWEST
    };
    let select = client.prepare_cached(select).await?;
    let after = query.after.map(clean);
    let limit = i64::from(query.limit);
    let parameters: [&(dyn ToSql + Sync); 4] =
        [&clean(query.owner), &clean(query.kind), &after, &limit];
    let rows = client.query(&select, &parameters).await?;
    rows.iter().map(read).collect()
}

pub(super) async fn claim_jobs(
    client: &mut Client,
    node: NodeKey,
    lease: Duration,
    limit: u32,
) -> QueryResult<Vec<StoredObject>> {
    let claim = client.prepare_cached(CLAIM).await?;
    let parameters: [&(dyn ToSql + Sync); 3] =
        [&node.to_string(), &millis(lease), &i64::from(limit)];
    let rows = client.query(&claim, &parameters).await?;
    rows.iter().map(read).collect()
}

pub(super) async fn expire(client: &mut Client) -> QueryResult<u64> {
    let expire = client.prepare_cached(EXPIRE).await?;
    Ok(client.execute(&expire, &[&i64::from(PURGE_BATCH)]).await?)
}

fn read(row: &Row) -> QueryResult<StoredObject> {
    Ok(StoredObject {
        id: row.try_get(0)?,
        owner: row.try_get(1)?,
        kind: row.try_get(2)?,
        provider: row.try_get(3)?,
        credential: row.try_get(4)?,
        endpoint: row.try_get::<_, i64>(5)?.cast_unsigned(),
        created_at: Timestamp(unsigned(row.try_get(6)?)),
        expires_at: Timestamp(unsigned(row.try_get(7)?)),
        body: row.try_get(8)?,
        job: row.try_get(9)?,
        deleted: false,
    })
}
