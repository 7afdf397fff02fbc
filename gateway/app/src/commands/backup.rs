//! `tyr backup FILE` and `tyr restore FILE`, for a SQLite store, and `tyr restore --accept-dump` for Postgres.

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
    #[arg(required_unless_present = "accept_dump")]
    file: Option<PathBuf>,
    /// One YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = usual_configuration())]
    conf: PathBuf,
    /// Also restore keys and admin tokens deleted since the backup. Revoked ones stay revoked.
    #[arg(long)]
    undelete: bool,
    /// For Postgres: keep stopped nodes from writing back the changes that a restored dump lacks.
    #[arg(long, conflicts_with_all = ["file", "undelete"])]
    accept_dump: bool,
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

pub(crate) fn restore(arguments: &RestoreArgs) -> Result<String, CommandError> {
    match &arguments.file {
        Some(file) if !arguments.accept_dump => restore_sqlite(file, arguments),
        _ => accept_dump(&arguments.conf),
    }
}

/// Marks a restored Postgres database, so that the nodes let it undo the changes since the dump.
fn accept_dump(conf: &Path) -> Result<String, CommandError> {
    let (config, ring) = settings(conf)?;
    if let StoreConfig::Sqlite { .. } = config {
        return Err(CommandError::Settings(
            "--accept-dump is for Postgres; for SQLite, run `tyr restore FILE`".to_owned(),
        ));
    }
    let store = cluster::open_store(&config)?;
    if store.has_running_node()? {
        return Err(CommandError::CheckFailed(
            "a node runs on this database, and writes back what the dump lacks: stop all nodes, \
             restore the dump again, and repeat this command"
                .to_owned(),
        ));
    }
    store
        .accept_dump(&audit_row("accept_dump", String::new()), &audit_key(&ring))
        .map_err(|error| CommandError::CheckFailed(format!("cannot accept the dump: {error}")))?;
    Ok("accepted the database as it is: start the nodes now\n\
        they write back only revocations, rotations and deletions of keys, and usage\n"
        .to_owned())
}

fn audit_row(action: &str, name: String) -> Change {
    Change {
        at: SystemClock.now(),
        actor: "tyr restore".to_owned(),
        peer: "command line".to_owned(),
        action: action.to_owned(),
        kind: "store".to_owned(),
        name,
        before: None,
        after: None,
    }
}

/// Replaces the database of a stopped node.
fn restore_sqlite(file: &Path, arguments: &RestoreArgs) -> Result<String, CommandError> {
    let (store, ring) = settings(&arguments.conf)?;
    let document = gateway_config::load(&arguments.conf).map_err(CommandError::Configuration)?;
    let data_dir = Environment::of_process()
        .secret(&document.file.server.data_dir.0)
        .map_err(CommandError::CheckFailed)?;
    let restore = Restore {
        backup: file,
        database: sqlite_path(&store)?,
        data_dir: Path::new(&data_dir),
        change: audit_row("restore", file.display().to_string()),
        audit_key: audit_key(&ring),
        is_from_hub,
    };
    let summary = restore
        .run(|earlier, later| kept_after_restore(earlier, later, arguments.undelete))
        .map_err(|source| CommandError::Restore {
            file: file.to_owned(),
            source,
        })?;
    warn_of_losses(&summary);
    // Print the absolute path, which reveals if the command ran in the wrong directory.
    let database =
        std::path::absolute(restore.database).unwrap_or_else(|_| restore.database.to_owned());
    let mut text = format!(
        "restored {} from {}\nlater revocations and related changes kept: {}\nlater usage records kept: {}\n",
        database.display(),
        file.display(),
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
