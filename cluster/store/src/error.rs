//! Errors of the store. Messages never contain secrets.

use std::error::Error;

/// A call to the store failed. The transaction may have been committed; every call can be repeated
/// as it is.
#[derive(Debug, thiserror::Error)]
pub enum StoreError {
    /// The database refused the call or did not respond. The calling thread retries.
    #[error("cannot {action}: {source}")]
    Failed {
        action: &'static str,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// The database rejects the data and would reject it again. Nothing was changed; the caller
    /// stores the rest without it.
    #[error("cannot {action}: {source}")]
    Rejected {
        action: &'static str,
        #[source]
        source: Box<dyn Error + Send + Sync>,
    },
    /// The files of the database are corrupt. The operator restores a backup.
    #[error("the database is damaged ({finding}): restore an intact backup")]
    Damaged { finding: String },
    /// The database's encoding is not UTF-8, so it cannot store all characters. Nothing was changed. The
    /// operator must create another database.
    #[error(
        "the database uses the encoding {found}, but Tyr needs UTF8. Create a database with \
         {create} and configure it in `store`"
    )]
    NotUtf8 {
        found: String,
        /// The SQL statement that creates a database with the right encoding.
        create: String,
    },
    /// A connection pooler in transaction mode loses the session. The pooler needs other
    /// settings, or the node connects to Postgres directly.
    #[error(
        "a connection pooler in transaction mode loses the settings of sessions ({reason}): connect to \
         Postgres directly, or set `pool_mode = session` in PgBouncer"
    )]
    TransactionPooler { reason: String },
    /// Objects of another application have names that a migration needs. Nothing was changed.
    #[error(
        "the database already has {}, which Tyr did not create: set `store.schema` to give Tyr a \
         schema of its own, or use another database",
        names.join(", ")
    )]
    NamesTaken { names: Vec<String> },
    /// Data can be copied into an empty database only. Nothing was changed.
    #[error("the database already contains data of Tyr: use an empty one")]
    NotEmpty,
    /// A newer version of Tyr migrated this store. Nothing was changed.
    #[error(
        "the store has schema version {found}, but this version of Tyr supports at most {known}: \
         run a newer version"
    )]
    SchemaTooNew { found: i64, known: i64 },
    /// The database is unreachable. Nothing was changed; the store reconnects by itself and tries
    /// about twice a second.
    #[error("cannot reach the store: {reason}")]
    Unavailable { reason: String },
    /// The schema is older than this program, and `store.migrate: false` forbids to migrate it.
    /// Nothing was changed.
    #[error(
        "the store has schema version {found}, but this version of Tyr needs {known}, and \
         `store.migrate` is false: run `tyr migrate`"
    )]
    SchemaTooOld { found: i64, known: i64 },
    /// The audit log was started with a key and this node has none. Nothing was changed.
    #[error(
        "the audit log is signed with key '{known}', but this node has no key: add it to \
         `encryption.keys`"
    )]
    AuditKeyMissing { known: String },
    /// The audit log was altered, or the value of the key that it was signed with has changed. Nothing was
    /// written, because a new row would hide the alteration.
    #[error("the audit log is not valid at row {seq}: run `tyr audit verify`")]
    AuditBroken {
        /// The number of the row that failed the check. It is 0 if the log has rows but lacks its head, the
        /// separately stored reference to the last row.
        seq: u64,
    },
}

/// Why a write of entities failed. After a [`WriteError::Store`], the write may still have been committed.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    /// An entity has another revision than the writer expected.
    #[error("the entity has changed since it was read")]
    Stale {
        /// The entity's current revision; `None` if the entity does not exist.
        found: Option<u64>,
    },
    /// The store failed. Either all entities were written or none.
    #[error(transparent)]
    Store(#[from] StoreError),
}

/// Why a backup could not be restored. The SQLite database keeps its content.
#[derive(Debug, thiserror::Error)]
pub enum BackupError {
    #[error("the file is not an intact backup: {0}")]
    InvalidBackup(String),
    #[error(
        "the backup is of an edge site whose present database is lost or damaged, so it would \
         spend its allowance again: start the site with an empty database instead"
    )]
    SiteStateLost,
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Write(#[from] WriteError),
}

impl StoreError {
    pub fn failed(action: &'static str, source: impl Into<Box<dyn Error + Send + Sync>>) -> Self {
        Self::Failed {
            action,
            source: source.into(),
        }
    }
}
