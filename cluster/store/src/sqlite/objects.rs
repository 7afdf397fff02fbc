//! Objects that providers keep for virtual keys.

use std::time::Duration;

use cluster_core::origin::NodeKey;
use policy::Timestamp;
use rusqlite::{Connection, Row, Transaction, params};

use super::fleet::now;
use super::{bytes, signed, unsigned};
use crate::fleet::millis;
use crate::objects::last_states;
use crate::record::{JOB_LEASE, StoredObject, UsageRecord};
use crate::{ObjectQuery, PURGE_BATCH};

const WRITE: &str = concat!(
    "INSERT OR REPLACE INTO stored_object (id, owner, kind, provider, credential, endpoint,
        created_at_ms, expires_at_ms, body, job, job_node, job_until_ms)
    VALUES (?1, ?2, ?3, ?4, ?5, ?6, ?7, ?8, ?9, ?10, ?11, ",
    now!(),
    " + ?12)"
);

const DELETE: &str = "DELETE FROM stored_object WHERE id = ?1 AND owner = ?2";

macro_rules! select {
    ($rest:literal) => {
        concat!(
            "SELECT id, owner, kind, provider, credential, endpoint, created_at_ms, expires_at_ms,
                body, job FROM stored_object ",
            $rest
        )
    };
}

const SELECT: &str = select!("WHERE id = ?1 ORDER BY owner <> ?2 LIMIT 1");

const SELECT_NEWEST: &str = select!(
    "WHERE owner = ?1 AND kind = ?2 AND body IS NOT NULL AND (?3 IS NULL OR (created_at_ms, id) < (
        SELECT created_at_ms, id FROM stored_object WHERE id = ?3 AND owner = ?1))
    ORDER BY created_at_ms DESC, id DESC LIMIT ?4"
);

const SELECT_OLDEST: &str = select!(
    "WHERE owner = ?1 AND kind = ?2 AND body IS NOT NULL AND (?3 IS NULL OR (created_at_ms, id) > (
        SELECT created_at_ms, id FROM stored_object WHERE id = ?3 AND owner = ?1))
    ORDER BY created_at_ms, id LIMIT ?4"
);

const CLAIM: &str = concat!(
    "UPDATE stored_object SET job_node = ?1, job_until_ms = ",
    now!(),
    " + ?2 WHERE (id, owner) IN (
        SELECT id, owner FROM stored_object
        WHERE job IS NOT NULL AND (job_node = ?1 OR job_until_ms <= ",
    now!(),
    ") ORDER BY job_node <> ?1, job_until_ms LIMIT ?3)
    RETURNING id, owner, kind, provider, credential, endpoint, created_at_ms, expires_at_ms, body,
        job"
);

const EXPIRE: &str = concat!(
    "DELETE FROM stored_object WHERE (id, owner) IN (
        SELECT id, owner FROM stored_object WHERE expires_at_ms <= ",
    now!(),
    " LIMIT ?1)"
);

/// Writes or deletes the stored objects that these new usage records have changed. `node` watches their jobs.
pub(super) fn write<'a>(
    transaction: &Transaction<'_>,
    node: NodeKey,
    records: impl Iterator<Item = &'a UsageRecord>,
) -> rusqlite::Result<()> {
    for object in last_states(records) {
        if object.deleted {
            let mut delete = transaction.prepare_cached(DELETE)?;
            delete.execute([&object.id, &object.owner])?;
            continue;
        }
        transaction.prepare_cached(WRITE)?.execute(params![
            object.id,
            object.owner,
            object.kind,
            object.provider,
            object.credential,
            object.endpoint.cast_signed(),
            signed(object.created_at.0),
            signed(object.expires_at.0),
            object.body,
            object.job,
            bytes(node),
            millis(JOB_LEASE),
        ])?;
    }
    Ok(())
}

pub(super) fn find(
    reader: &Connection,
    ids: &[&str],
    owner: &str,
) -> rusqlite::Result<Vec<StoredObject>> {
    let mut select = reader.prepare_cached(SELECT)?;
    let mut found = Vec::new();
    for id in ids {
        found.extend(select.query_map([id, owner], read)?.next().transpose()?);
    }
    Ok(found)
}

pub(super) fn list(
    reader: &Connection,
    query: ObjectQuery<'_>,
) -> rusqlite::Result<Vec<StoredObject>> {
    let mut select = reader.prepare_cached(if query.oldest_first {
        SELECT_OLDEST
    } else {
        SELECT_NEWEST
    })?;
    let parameters = params![query.owner, query.kind, query.after, query.limit];
    select.query_map(parameters, read)?.collect()
}

pub(super) fn claim_jobs(
    writer: &Connection,
    node: NodeKey,
    lease: Duration,
    limit: u32,
) -> rusqlite::Result<Vec<StoredObject>> {
    let mut claim = writer.prepare_cached(CLAIM)?;
    let parameters = params![bytes(node), millis(lease), limit];
    claim.query_map(parameters, read)?.collect()
}

pub(super) fn expire(writer: &Connection) -> rusqlite::Result<u64> {
    Ok(writer.execute(EXPIRE, [PURGE_BATCH])? as u64)
}

fn read(row: &Row<'_>) -> rusqlite::Result<StoredObject> {
    Ok(StoredObject {
        id: row.get(0)?,
        owner: row.get(1)?,
        kind: row.get(2)?,
        provider: row.get(3)?,
        credential: row.get(4)?,
        endpoint: row.get::<_, i64>(5)?.cast_unsigned(),
        created_at: Timestamp(unsigned(row.get(6)?)),
        expires_at: Timestamp(unsigned(row.get(7)?)),
        body: row.get(8)?,
        job: row.get(9)?,
        deleted: false,
    })
}
