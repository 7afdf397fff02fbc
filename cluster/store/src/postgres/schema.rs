//! Migrates the tables, forward only.
//!
//! Each migration is applied exactly once, however many nodes start at the same time: it is one
//! transaction that first acquires an advisory lock. After a failure the schema stays as the last
//! complete migration left it.
//!
//! A schema newer than this program is accepted if its newest migration permits it (`works_with`),
//! so that a cluster can be upgraded node by node.

use tokio_postgres::Client;

use super::connect::DatabaseError;
use super::shared_database;
use crate::error::StoreError;

/// Migrations in order, never edited after a release. The first is version 1.
const MIGRATIONS: [&str; 32] = [
    include_str!("../migrations/postgres/0001_usage_and_cells.sql"),
    include_str!("../migrations/postgres/0002_entities.sql"),
    include_str!("../migrations/postgres/0003_fleet.sql"),
    include_str!("../migrations/postgres/0004_sealed_by_end.sql"),
    include_str!("../migrations/postgres/0005_usage_details.sql"),
    include_str!("../migrations/postgres/0006_heartbeat_tag.sql"),
    include_str!("../migrations/postgres/0007_audit_start.sql"),
    include_str!("../migrations/postgres/0008_usage_summary.sql"),
    include_str!("../migrations/postgres/0009_stored_object.sql"),
    include_str!("../migrations/postgres/0010_usage_by_start.sql"),
    include_str!("../migrations/postgres/0011_limit_lease.sql"),
    include_str!("../migrations/postgres/0012_request_search.sql"),
    include_str!("../migrations/postgres/0013_sites.sql"),
    include_str!("../migrations/postgres/0014_content.sql"),
    include_str!("../migrations/postgres/0015_usage_coverage.sql"),
    include_str!("../migrations/postgres/0016_site_health.sql"),
    include_str!("../migrations/postgres/0017_site_ledger.sql"),
    include_str!("../migrations/postgres/0018_refusal_summary.sql"),
    include_str!("../migrations/postgres/0019_primary_keys.sql"),
    include_str!("../migrations/postgres/0020_folded_processes.sql"),
    include_str!("../migrations/postgres/0021_heartbeat_address.sql"),
    include_str!("../migrations/postgres/0022_usage_gap.sql"),
    include_str!("../migrations/postgres/0023_failure_concern.sql"),
    include_str!("../migrations/postgres/0024_estimate_summary.sql"),
    include_str!("../migrations/postgres/0025_usage_rollup.sql"),
    include_str!("../migrations/postgres/0026_exact_figures.sql"),
    include_str!("../migrations/postgres/0027_usage_export.sql"),
    include_str!("../migrations/postgres/0028_usage_writer.sql"),
    include_str!("../migrations/postgres/0029_sessions.sql"),
    include_str!("../migrations/postgres/0030_budget_list.sql"),
    include_str!("../migrations/postgres/0031_usage_sums.sql"),
    include_str!("../migrations/postgres/0032_job_leases.sql"),
];

/// The oldest schema version that a Tyr release may know and still use the store after the last
/// migration. Set it to the version of a new migration if older releases would fail or do harm.
const WORKS_WITH: i64 = 1;

/// The schema version of this program.
pub(super) const KNOWN: i64 = MIGRATIONS.len() as i64;

// The advisory lock for migrations. Its key is an arbitrary number that other programs are unlikely to use.
const LOCK: &str = "SELECT pg_advisory_xact_lock(8391747294018457)";

// A migration has no time limit. Other nodes wait for it at most a minute.
const PATIENCE: &str = "SET LOCAL statement_timeout = 0; SET LOCAL lock_timeout = '60s'";

const SELECT_ENCODING: &str = "
    SELECT current_setting('server_encoding'),
        format('CREATE DATABASE %I OWNER %I ENCODING ''UTF8'' LC_COLLATE ''C'' LC_CTYPE ''C'' \
            TEMPLATE template0', current_database() || '_utf8', current_user)";

const HAS_VERSIONS: &str = "SELECT to_regclass('tyr_schema') IS NOT NULL";

const CREATE_VERSIONS: &str = "
    CREATE TABLE IF NOT EXISTS tyr_schema (
        version    BIGINT      NOT NULL PRIMARY KEY,
        works_with BIGINT      NOT NULL, -- the oldest program's version that may use this one
        applied_at TIMESTAMPTZ NOT NULL DEFAULT now()
    )";

const SELECT_VERSIONS: &str = "
    SELECT coalesce(max(version), 0),
        coalesce(max(works_with) FILTER (WHERE version > $1), 0)
    FROM tyr_schema";

const NOTE_VERSION: &str = "INSERT INTO tyr_schema (version, works_with) VALUES ($1, $2)";

/// The schema version of the database.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct SchemaVersion {
    /// The number of the last applied migration; 0 if Tyr has no tables yet.
    version: i64,
    /// The schema version that a Tyr release must know to use this database. 0 if the schema is not
    /// newer than this program.
    needs: i64,
}

/// Returns true if the schema is older than this program and must be migrated. Fails if it is older
/// and `may_migrate` is false, or if it is too new.
pub(super) async fn needs_migration(
    client: &Client,
    may_migrate: bool,
) -> Result<bool, StoreError> {
    let found = read_version(client)
        .await
        .map_err(|error| failed("read the schema version", error))?;
    encoding(client, found).await?;
    check_version(found)?;
    if found.version >= KNOWN {
        return Ok(false);
    }
    if !may_migrate {
        return Err(StoreError::SchemaTooOld {
            found: found.version,
            known: KNOWN,
        });
    }
    Ok(true)
}

/// Applies all migrations that are left. Creates `schema` if it is missing.
pub(super) async fn migrate(client: &mut Client, schema: Option<&str>) -> Result<(), StoreError> {
    while step(client, schema).await? {}
    Ok(())
}

/// Returns the names of the tables and indexes that are new after a version.
pub(super) fn names_after(version: usize) -> Vec<&'static str> {
    let names = MIGRATIONS.into_iter().map(created_names);
    let earlier: Vec<_> = names.clone().take(version).flatten().collect();
    let later = names.skip(version).flatten();
    later.filter(|name| !earlier.contains(name)).collect()
}

/// Returns the names of the tables and indexes that a migration creates, except those with `IF NOT
/// EXISTS`. A test compares the result with a migrated database.
fn created_names(migration: &'static str) -> impl Iterator<Item = &'static str> {
    let lines = migration.lines();
    let required = lines.filter(|line| !line.contains("IF NOT EXISTS"));
    required.filter_map(|line| {
        let mut statements = ["CREATE TABLE ", "CREATE INDEX ", "CREATE UNIQUE INDEX "].into_iter();
        let rest = statements.find_map(|it| line.strip_prefix(it))?;
        rest.split(' ').next()
    })
}

/// Refuses a database whose encoding is not UTF-8. An existing store with `SQL_ASCII` stays usable:
/// that encoding stores bytes unchanged, and only Tyr writes there.
async fn encoding(client: &Client, found: SchemaVersion) -> Result<(), StoreError> {
    let read = async {
        let row = client.query_one(SELECT_ENCODING, &[]).await?;
        Ok((row.try_get(0)?, row.try_get(1)?))
    };
    let (encoding, create): (String, String) = read
        .await
        .map_err(|error| failed("read the encoding of the database", error))?;
    match &*encoding {
        "UTF8" => Ok(()),
        "SQL_ASCII" if found.version > 0 => Ok(()),
        _ => Err(StoreError::NotUtf8 {
            found: encoding,
            create,
        }),
    }
}

fn check_version(found: SchemaVersion) -> Result<(), StoreError> {
    if found.version <= KNOWN {
        return Ok(());
    }
    if found.needs > KNOWN {
        return Err(StoreError::SchemaTooNew {
            found: found.version,
            known: KNOWN,
        });
    }
    let version = found.version;
    tracing::info!(
        version,
        known = KNOWN,
        "the store schema is newer but compatible"
    );
    Ok(())
}

async fn read_version(client: &Client) -> Result<SchemaVersion, tokio_postgres::Error> {
    if !client.query_one(HAS_VERSIONS, &[]).await?.try_get(0)? {
        return Ok(SchemaVersion {
            version: 0,
            needs: 0,
        });
    }
    let row = client.query_one(SELECT_VERSIONS, &[&KNOWN]).await?;
    Ok(SchemaVersion {
        version: row.try_get(0)?,
        needs: row.try_get(1)?,
    })
}

/// Applies the next migration. Returns false if there is none left.
async fn step(client: &mut Client, schema: Option<&str>) -> Result<bool, StoreError> {
    let fail = |error| failed("migrate the schema", error);
    let transaction = client.transaction().await.map_err(fail)?;
    let done = lock(transaction.client(), schema).await.map_err(fail)?;
    let next = usize::try_from(done).unwrap_or(usize::MAX);
    let Some(migration) = MIGRATIONS.get(next) else {
        transaction.rollback().await.map_err(fail)?;
        return Ok(false);
    };
    // Names are checked under the migration lock, so existing tables cannot come from a node that
    // starts at the same time.
    let taken = shared_database::taken(transaction.client(), &names_after(next)).await;
    let names = taken.map_err(fail)?;
    if !names.is_empty() {
        return Err(StoreError::NamesTaken { names });
    }
    let version = done + 1;
    transaction.batch_execute(migration).await.map_err(fail)?;
    transaction
        .execute(NOTE_VERSION, &[&version, &WORKS_WITH.min(version)])
        .await
        .map_err(fail)?;
    transaction.commit().await.map_err(fail)?;
    tracing::info!(version, "store schema migrated");
    Ok(true)
}

/// Takes the migration lock, which makes other migrating nodes wait until the transaction ends. Returns the
/// schema version.
async fn lock(client: &Client, schema: Option<&str>) -> Result<i64, tokio_postgres::Error> {
    client.batch_execute(PATIENCE).await?;
    client.batch_execute(LOCK).await?;
    if let Some(schema) = schema {
        shared_database::create_schema(client, schema).await?;
    }
    client.batch_execute(CREATE_VERSIONS).await?;
    client
        .query_one(SELECT_VERSIONS, &[&KNOWN])
        .await?
        .try_get(0)
}

fn failed(action: &'static str, error: tokio_postgres::Error) -> StoreError {
    DatabaseError::from(error).during(action)
}
