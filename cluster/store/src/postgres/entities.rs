//! Entities, their revision and the audit log in Postgres.
//!
//! A write first updates the single revision row and so holds its lock. The preconditions and the
//! head of the log therefore stay valid until its commit, also if other nodes write.

use std::collections::HashMap;

use cluster_core::entity::{Change, Entity, EntityWrite};
use policy::Timestamp;
use tokio_postgres::Row;
use tokio_postgres::types::ToSql;

use super::listener;
use super::query::{Client, QueryResult, Transaction, digest, signed, unsigned};
use crate::audit::{self, AuditHead, AuditKey, AuditRow};
use crate::error::WriteError;
use crate::{REVISION_GAP, WrittenEntities, check_expectation};

const RAISE_REVISION: &str =
    "UPDATE entity_revision SET revision = revision + $1 RETURNING revision";

// One step per second of the clock, at least: after a second restore, a node that missed the first
// one must not raise the revision to a number that the others have seen. The clock counts from 2026,
// so that revisions stay exact as numbers of JavaScript.
const RAISE_LOST: &str = "
    WITH raised AS (
        UPDATE entity_revision SET revision = greatest(
            $1::bigint + $2::bigint,
            (extract(epoch FROM clock_timestamp() - timestamptz '2026-01-01 00:00Z')
                * $2::bigint)::bigint)
        WHERE revision < $1 RETURNING revision
    )
    SELECT coalesce((SELECT revision FROM raised), (SELECT revision FROM entity_revision)),
        EXISTS (SELECT 1 FROM raised)";

// One lookup in the primary key for each name, whatever the statistics of the table say.
const SELECT_REVISIONS: &str = "
    SELECT (SELECT revision FROM entity
        WHERE kind = wanted.kind AND name = wanted.name AND body IS NOT NULL)
    FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (kind, name, number)
    ORDER BY number";

// If a change writes an entity twice, the later write counts.
const WRITE_ENTITIES: &str = "
    INSERT INTO entity (kind, name, revision, body, changed_at_ms)
    SELECT DISTINCT ON (kind, name) kind, name, $3::bigint, body, changed_at_ms
    FROM unnest($1::text[], $2::text[], $4::text[], $5::bigint[])
        WITH ORDINALITY AS written (kind, name, body, changed_at_ms, number)
    ORDER BY kind, name, number DESC
    ON CONFLICT (kind, name) DO UPDATE SET
        revision = excluded.revision,
        body = excluded.body,
        changed_at_ms = excluded.changed_at_ms";

// Includes all entities with the revision of the last row.
const SELECT_SINCE: &str = "
    SELECT kind, name, revision, body, changed_at_ms FROM entity
    WHERE revision > $1 AND revision <= coalesce(
        (SELECT revision FROM entity WHERE revision > $1 ORDER BY revision LIMIT 1 OFFSET $2),
        9223372036854775807)
    ORDER BY revision, kind, name";

const SELECT_HEAD: &str = "SELECT seq, hash, key_id, mac FROM audit_head";

const WRITE_HEAD: &str = "
    INSERT INTO audit_head (one, seq, hash, key_id, mac) VALUES (1, $1, $2, $3, $4)
    ON CONFLICT (one) DO UPDATE SET
        seq = excluded.seq, hash = excluded.hash, key_id = excluded.key_id, mac = excluded.mac";

const INSERT_AUDIT: &str = "
    INSERT INTO audit_log (
        seq, revision, at_ms, actor, peer, action, kind, name, before, after, key_id, previous, hash)
    VALUES ($1, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13)";

const SELECT_AUDIT: &str = "
    SELECT seq, revision, at_ms, actor, peer, action, kind, name, before, after, key_id, previous,
        hash
    FROM audit_log WHERE seq > $1 ORDER BY seq LIMIT $2";

/// Performs and commits one write with its audit row. The inner error means that nothing was
/// written.
pub(super) async fn write(
    client: &mut Client,
    writes: &[EntityWrite],
    change: &Change,
    key: &AuditKey,
) -> QueryResult<Result<WrittenEntities, WriteError>> {
    let transaction = client.transaction().await?;
    let raise = i64::from(!writes.is_empty());
    let raised = transaction.prepare_cached(RAISE_REVISION).await?;
    let raised = transaction.query_one(&raised, &[&raise]).await?;
    let revision = unsigned(raised.try_get(0)?);
    let entities = match write_all(&transaction, writes, revision, change.at).await? {
        Ok(entities) => entities,
        Err(refused) => {
            transaction.rollback().await?;
            return Ok(Err(refused));
        }
    };
    let head = transaction.prepare_cached(SELECT_HEAD).await?;
    let head = transaction.query_opt(&head, &[]).await?;
    let head = head.as_ref().map(read_head).transpose()?;
    let last = last_rows(&transaction, head.as_ref()).await?;
    let next = audit::verify_tail(head.as_ref(), &last, key)
        .and_then(|()| audit::next(head.as_ref(), change, revision, key));
    let (row, head) = match next {
        Ok(next) => next,
        Err(refused) => {
            transaction.rollback().await?;
            return Ok(Err(refused.into()));
        }
    };
    append(&transaction, &row, &head).await?;
    if !entities.is_empty() {
        // Listeners receive it with the commit, or not at all.
        transaction.batch_execute(listener::NOTIFY).await?;
    }
    transaction.commit().await?;
    Ok(Ok(WrittenEntities { entities, row }))
}

/// Takes two round trips for any number of entities, because all other writers wait meanwhile.
async fn write_all(
    transaction: &Transaction<'_>,
    writes: &[EntityWrite],
    revision: u64,
    at: Timestamp,
) -> QueryResult<Result<Vec<Entity>, WriteError>> {
    if writes.is_empty() {
        return Ok(Ok(Vec::new()));
    }
    let kinds = Vec::from_iter(writes.iter().map(|write| write.kind.as_str()));
    let names = Vec::from_iter(writes.iter().map(|write| write.name.as_str()));
    let select = transaction.prepare_cached(SELECT_REVISIONS).await?;
    let rows = transaction.query(&select, &[&kinds, &names]).await?;
    let mut written = HashMap::with_capacity(writes.len());
    let mut entities = Vec::with_capacity(writes.len());
    for (write, row) in writes.iter().zip(rows) {
        let stored = row.try_get::<_, Option<i64>>(0)?.map(unsigned);
        let earlier = written.insert(
            (&write.kind, &write.name),
            write.body.is_some().then_some(revision),
        );
        if let Err(refused) = check_expectation(write, earlier.unwrap_or(stored)) {
            return Ok(Err(refused));
        }
        entities.push(crate::entity_after(write, revision, at));
    }
    let bodies = Vec::from_iter(writes.iter().map(|write| write.body.as_deref()));
    let times = Vec::from_iter(entities.iter().map(|entity| signed(entity.changed_at.0)));
    let insert = transaction.prepare_cached(WRITE_ENTITIES).await?;
    let parameters: [&(dyn ToSql + Sync); 5] = [&kinds, &names, &signed(revision), &bodies, &times];
    transaction.execute(&insert, &parameters).await?;
    Ok(Ok(entities))
}

/// Reads up to two rows, from the row of the head on.
async fn last_rows(
    transaction: &Transaction<'_>,
    head: Option<&AuditHead>,
) -> QueryResult<Vec<AuditRow>> {
    let before = head.map_or(0, |head| head.seq.saturating_sub(1));
    rows_after(transaction, before, 2).await
}

/// Reads the next `limit` rows of the log after a number.
pub(super) async fn rows_after(
    transaction: &Transaction<'_>,
    seq: u64,
    limit: u32,
) -> QueryResult<Vec<AuditRow>> {
    let select = transaction.prepare_cached(SELECT_AUDIT).await?;
    let page: [&(dyn ToSql + Sync); 2] = [&signed(seq), &i64::from(limit)];
    let rows = transaction.query(&select, &page).await?;
    rows.iter().map(read_row).collect()
}

async fn append(
    transaction: &Transaction<'_>,
    row: &AuditRow,
    head: &AuditHead,
) -> QueryResult<()> {
    let change = &row.change;
    let insert = transaction.prepare_cached(INSERT_AUDIT).await?;
    let parameters: [&(dyn ToSql + Sync); 13] = [
        &signed(row.seq),
        &signed(row.revision),
        &signed(change.at.0),
        &change.actor,
        &change.peer,
        &change.action,
        &change.kind,
        &change.name,
        &change.before,
        &change.after,
        &row.key_id,
        &row.previous.as_slice(),
        &row.hash.as_slice(),
    ];
    transaction.execute(&insert, &parameters).await?;
    let keep = transaction.prepare_cached(WRITE_HEAD).await?;
    let parameters: [&(dyn ToSql + Sync); 4] = [
        &signed(head.seq),
        &head.hash.as_slice(),
        &head.key_id,
        &head.mac.as_slice(),
    ];
    transaction.execute(&keep, &parameters).await?;
    Ok(())
}

/// Reads entities after a revision, ordered by revision.
pub(super) async fn since(client: &mut Client, after: u64, limit: u32) -> QueryResult<Vec<Entity>> {
    let select = client.prepare_cached(SELECT_SINCE).await?;
    let last = i64::from(limit.max(1) - 1);
    let rows = client.query(&select, &[&signed(after), &last]).await?;
    let entity = |row: &Row| -> QueryResult<Entity> {
        Ok(Entity {
            kind: row.try_get(0)?,
            name: row.try_get(1)?,
            revision: unsigned(row.try_get(2)?),
            body: row.try_get::<_, Option<String>>(3)?.map(Into::into),
            changed_at: Timestamp(unsigned(row.try_get(4)?)),
        })
    };
    rows.iter().map(entity).collect()
}

pub(super) async fn ensure_revision(client: &mut Client, seen: u64) -> QueryResult<(u64, bool)> {
    let raise = client.prepare_cached(RAISE_LOST).await?;
    let row = client
        .query_one(&raise, &[&signed(seen), &signed(REVISION_GAP)])
        .await?;
    Ok((unsigned(row.try_get(0)?), row.try_get(1)?))
}

pub(super) async fn audit_rows(
    client: &mut Client,
    after_seq: u64,
    limit: u32,
) -> QueryResult<Vec<AuditRow>> {
    let select = client.prepare_cached(SELECT_AUDIT).await?;
    let parameters: [&(dyn ToSql + Sync); 2] = [&signed(after_seq), &i64::from(limit)];
    let rows = client.query(&select, &parameters).await?;
    rows.iter().map(read_row).collect()
}

pub(super) async fn audit_head(client: &mut Client) -> QueryResult<Option<AuditHead>> {
    let select = client.prepare_cached(SELECT_HEAD).await?;
    let row = client.query_opt(&select, &[]).await?;
    row.as_ref().map(read_head).transpose()
}

fn read_head(row: &Row) -> QueryResult<AuditHead> {
    Ok(AuditHead {
        seq: unsigned(row.try_get(0)?),
        hash: digest(row, 1)?,
        key_id: row.try_get(2)?,
        mac: digest(row, 3)?,
    })
}

fn read_row(row: &Row) -> QueryResult<AuditRow> {
    Ok(AuditRow {
        seq: unsigned(row.try_get(0)?),
        revision: unsigned(row.try_get(1)?),
        change: Change {
            at: Timestamp(unsigned(row.try_get(2)?)),
            actor: row.try_get(3)?,
            peer: row.try_get(4)?,
            action: row.try_get(5)?,
            kind: row.try_get(6)?,
            name: row.try_get(7)?,
            before: row.try_get(8)?,
            after: row.try_get(9)?,
        },
        key_id: row.try_get(10)?,
        previous: digest(row, 11)?,
        hash: digest(row, 12)?,
    })
}
