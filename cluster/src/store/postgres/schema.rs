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
use crate::error::StoreError;

/// One migration, never edited after a release.
struct Migration {
    /// The oldest schema version whose programs can still use the store after this migration. Set
    /// it to the migration's own version if older programs would fail or do harm.
    works_with: i64,
    sql: &'static str,
}

/// In order; the first is version 1.
const MIGRATIONS: [Migration; 10] = [
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0001_usage_and_cells.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0002_entities.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0003_fleet.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0004_sealed_by_end.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0005_usage_details.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0006_heartbeat_tag.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0007_audit_start.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0008_usage_summary.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0009_stored_object.sql"),
    },
    Migration {
        works_with: 1,
        sql: include_str!("../migrations/postgres/0010_usage_by_start.sql"),
    },
];

/// The schema version of this program.
pub(super) const KNOWN: i64 = MIGRATIONS.len() as i64;

// A number that no other program uses in the same database.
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
    /// 0 if there are no tables.
    version: i64,
    /// The oldest version of a program that can use it; 0 if the schema is not newer than this
    /// program.
    needs: i64,
}

/// Checks that this program can use the schema. Returns true for an older one, if `may_migrate`.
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

/// Applies all migrations that are left.
pub(super) async fn migrate(client: &mut Client) -> Result<(), StoreError> {
    while step(client).await? {}
    Ok(())
}

/// Refuses a database that cannot store every text. One without an encoding (`SQL_ASCII`) stores
/// bytes unchanged: an existing store in it stays usable, because only nodes write there.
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
async fn step(client: &mut Client) -> Result<bool, StoreError> {
    let apply = async {
        let transaction = client.transaction().await?;
        transaction.batch_execute(PATIENCE).await?;
        transaction.batch_execute(LOCK).await?;
        transaction.batch_execute(CREATE_VERSIONS).await?;
        let row = transaction.query_one(SELECT_VERSIONS, &[&KNOWN]).await?;
        let done: i64 = row.try_get(0)?;
        let next = usize::try_from(done).ok();
        let Some(migration) = next.and_then(|next| MIGRATIONS.get(next)) else {
            transaction.rollback().await?;
            return Ok(None);
        };
        let version = done + 1;
        transaction.batch_execute(migration.sql).await?;
        let note = [&version as _, &migration.works_with as _];
        transaction.execute(NOTE_VERSION, &note).await?;
        transaction.commit().await?;
        Ok(Some(version))
    };
    match apply.await {
        Ok(Some(version)) => {
            tracing::info!(version, "store schema migrated");
            Ok(true)
        }
        Ok(None) => Ok(false),
        Err(error) => Err(failed("migrate the schema", error)),
    }
}

fn failed(action: &'static str, error: tokio_postgres::Error) -> StoreError {
    DatabaseError::from(error).during(action)
}
