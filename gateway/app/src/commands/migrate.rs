//! `tyr migrate --conf PATH [--from sqlite:PATH]`.

use std::path::Path;

use cluster::{StoreConfig, copy_store};

use super::audit::audit_report;
use super::{CommandError, open, settings};

/// Migrates the schema of the store, even with `store.migrate: false`. With
/// `from`, copies all data of a SQLite file into it.
pub(crate) fn migrate(conf: &Path, from: Option<&str>) -> Result<String, CommandError> {
    if let Some(from) = from {
        return copy_from_sqlite(conf, from);
    }
    open(conf, migrating)?;
    Ok("the store's schema is up to date\n".to_owned())
}

fn migrating(config: StoreConfig) -> StoreConfig {
    match config {
        StoreConfig::Postgres(mut postgres) => {
            postgres.migrate = true;
            StoreConfig::Postgres(postgres)
        }
        other => other,
    }
}

fn copy_from_sqlite(conf: &Path, from: &str) -> Result<String, CommandError> {
    let path = Path::new(from.strip_prefix("sqlite:").unwrap_or(from));
    if !path.is_file() {
        let message = format!("no SQLite file at {}: correct --from", path.display());
        return Err(CommandError::CheckFailed(message));
    }
    let (config, _) = settings(conf)?;
    let StoreConfig::Postgres(postgres) = migrating(config) else {
        let message = "the configuration must name the Postgres database to copy to";
        return Err(CommandError::Settings(message.to_owned()));
    };
    let moved = copy_store(path, &postgres)?;
    let text = format!(
        "copied from {}: {} entities, {} counters, {} usage records, {} rows of the audit log\n",
        path.display(),
        moved.entities,
        moved.counters,
        moved.usage_records,
        moved.audit_rows,
    );
    // A log that was altered before is copied as it is, and reported.
    let log = audit_report(&open(conf, migrating)?)?;
    Ok(text + &log)
}
