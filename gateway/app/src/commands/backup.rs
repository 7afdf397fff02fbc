//! `tyr backup FILE` and `tyr restore FILE`, for a SQLite store.

use std::path::{Path, PathBuf};

use cluster::{Change, Restore, StoreConfig};
use cluster_store::{RestoreSummary, back_up_sqlite};
use gateway_config::Environment;
use gateway_entities::{audit_key, is_from_hub, kept_after_restore};
use gateway_net::clock::SystemClock;
use policy::Clock;

use super::{CommandError, print_error, require_database, settings, usual_configuration};

#[derive(Debug, clap::Args)]
pub(crate) struct BackupArgs {
    /// The file to create, or a directory for a timestamped file.
    file: PathBuf,
    /// One YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = usual_configuration())]
    conf: PathBuf,
}

#[derive(Debug, clap::Args)]
pub(crate) struct RestoreArgs {
    /// A backup, or the snapshot from before a migration.
    file: PathBuf,
    /// One YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = usual_configuration())]
    conf: PathBuf,
    /// Also restore keys and admin tokens deleted since the backup. Revoked ones stay revoked.
    #[arg(long)]
    undelete: bool,
}

/// Copies the database, even while its node runs.
pub(crate) fn backup(arguments: &BackupArgs) -> Result<String, CommandError> {
    let (store, _) = settings(&arguments.conf)?;
    let database = sqlite_path(&store)?;
    require_database(database)?;
    let mut file = arguments.file.clone();
    if file.is_dir() {
        let time = SystemClock.now().to_rfc3339().replace(['-', ':'], "");
        file.push(format!("tyr-{time}.db"));
    }
    if file.exists() {
        return Err(CommandError::not_written(&file, "it exists already"));
    }
    back_up_sqlite(database, &file).map_err(|error| CommandError::not_written(&file, error))?;
    Ok(format!(
        "saved {} as {}\n",
        database.display(),
        file.display()
    ))
}

/// Replaces the database of a stopped node.
pub(crate) fn restore(arguments: &RestoreArgs) -> Result<String, CommandError> {
    let (store, ring) = settings(&arguments.conf)?;
    let document = gateway_config::load(&arguments.conf).map_err(CommandError::Configuration)?;
    let data_dir = Environment::of_process()
        .secret(&document.file.server.data_dir.0)
        .map_err(CommandError::CheckFailed)?;
    let restore = Restore {
        backup: &arguments.file,
        database: sqlite_path(&store)?,
        data_dir: Path::new(&data_dir),
        change: Change {
            at: SystemClock.now(),
            actor: "tyr restore".to_owned(),
            peer: "command line".to_owned(),
            action: "restore".to_owned(),
            kind: "store".to_owned(),
            name: arguments.file.display().to_string(),
            before: None,
            after: None,
        },
        audit_key: audit_key(&ring),
        is_from_hub,
    };
    let summary = restore
        .run(|earlier, later| kept_after_restore(earlier, later, arguments.undelete))
        .map_err(|source| CommandError::Restore {
            file: arguments.file.clone(),
            source,
        })?;
    warn_of_losses(&summary);
    // Print the absolute path, which reveals if the command ran in the wrong directory.
    let database =
        std::path::absolute(restore.database).unwrap_or_else(|_| restore.database.to_owned());
    let mut text = format!(
        "restored {} from {}\nlater revocations and related changes kept: {}\nlater usage records kept: {}\n",
        database.display(),
        arguments.file.display(),
        summary.kept_changes.unwrap_or(0),
        summary.kept_records,
    );
    if let Some(replaced) = &summary.replaced {
        text += &format!("the replaced database is {}\n", replaced.display());
    }
    Ok(text)
}

fn warn_of_losses(summary: &RestoreSummary) {
    if summary.kept_changes.is_none() {
        print_error(
            "warning: no record of later revocations is left: repeat those in the `tyr::audit` log lines",
        );
    }
    if !summary.is_complete {
        print_error(
            "warning: the former database is missing, damaged or does not reach back to the backup: \
             later usage, erasures and deletions of keys may be lost",
        );
    }
    if !summary.undone_erasures.is_empty() {
        print_error(&format!(
            "warning: the backup contains data that was erased later; erasures to repeat: {}",
            summary.undone_erasures.len()
        ));
    }
}

fn sqlite_path(store: &StoreConfig) -> Result<&Path, CommandError> {
    match store {
        StoreConfig::Sqlite { path } => Ok(path),
        StoreConfig::Postgres(_) => Err(CommandError::Settings(
            "this command is for SQLite; for Postgres, use pg_dump and pg_restore as in docs/operations.md".to_owned(),
        )),
    }
}
