//! `tyr import bifrost|litellm FILE`.
//!
//! The result goes to stdout, and the notes go to stderr. With `--database`, the result is a second file
//! with LiteLLM's keys and teams, because `tyr apply` stores these while settings stay in a node's file.

use std::path::{Path, PathBuf};
use std::process::ExitCode;

use clap::Subcommand;
use cluster_store::PostgresConfig;
use gateway_config::Environment;
use gateway_import::{Format, ImportError, Imported, LiteLlmDatabase, import};
use gateway_net::clock::SystemClock;
use policy::Clock;

use super::{CommandError, opening_balances, print, print_error};

const DATABASE_FLAG: &str = "--database";

/// A configuration of another gateway.
#[derive(Debug, Subcommand)]
pub(crate) enum ImportSource {
    /// Convert Bifrost's `config.json`.
    Bifrost {
        /// The file to convert.
        file: PathBuf,
    },
    /// Convert LiteLLM's `config.yaml`, or the keys, teams and spend in its database.
    Litellm {
        /// The file to convert.
        file: PathBuf,
        /// Instead, print this Postgres database's keys and teams for `tyr apply`. The database is only
        /// read. `env.NAME` or `file.PATH` hides the password.
        #[arg(long, value_name = "URL")]
        database: Option<String>,
        /// Write the current spend to this file, for `tyr limits opening-balance --from`.
        #[arg(long, value_name = "PATH", requires = "database")]
        balances_to: Option<PathBuf>,
        /// Keep keys active despite losing this restriction, named as in the notes; may be repeated.
        #[arg(
            long,
            value_name = "RESTRICTION",
            requires = "database",
            value_delimiter = ','
        )]
        ignore: Vec<String>,
    },
}

/// Converts the configuration and prints the result; notes go to stderr.
pub(crate) fn import_configuration(source: &ImportSource) -> Result<ExitCode, CommandError> {
    let imported = match source {
        ImportSource::Bifrost { file } => import_file(Format::Bifrost, file),
        ImportSource::Litellm {
            file,
            database: None,
            ..
        } => import_file(Format::LiteLlm, file),
        ImportSource::Litellm {
            file,
            database: Some(url),
            balances_to,
            ignore,
        } => import_database(file, url, balances_to.as_deref(), ignore),
    };
    Ok(print_result(&imported?))
}

fn import_file(format: Format, file: &Path) -> Result<Imported, CommandError> {
    let bytes =
        std::fs::read(file).map_err(|error| CommandError::unreadable(file.display(), error))?;
    import(format, &bytes, file).map_err(|error| CommandError::unreadable(file.display(), error))
}

fn import_database(
    file: &Path,
    url: &str,
    balances_to: Option<&Path>,
    ignored: &[String],
) -> Result<Imported, CommandError> {
    let bytes =
        std::fs::read(file).map_err(|error| CommandError::unreadable(file.display(), error))?;
    let (imported, balances) =
        read_database(url)?
            .import(&bytes, file, ignored)
            .map_err(|error| match error {
                ImportError::MissingTable(_) | ImportError::Json(_) => {
                    CommandError::unreadable(DATABASE_FLAG, error)
                }
                _ => CommandError::unreadable(file.display(), error),
            })?;
    if let Some(path) = balances_to {
        opening_balances::write_file(path, &balances)?;
    } else if !balances.is_empty() {
        print_error("warning: budgets will start at zero; pass --balances-to to keep their spend");
    }
    Ok(imported)
}

fn read_database(url: &str) -> Result<LiteLlmDatabase, CommandError> {
    let url = Environment::of_process()
        .secret(url)
        .map_err(|error| CommandError::unreadable(DATABASE_FLAG, error))?;
    let read_at = SystemClock.now();
    let rows = PostgresConfig::from_url(&url)
        .map_err(|error| CommandError::unreadable(DATABASE_FLAG, error))?
        .read_tables(&LiteLlmDatabase::tables(), &LiteLlmDatabase::SECRET_COLUMNS)
        .map_err(|error| CommandError::unreadable(DATABASE_FLAG, error))?;
    Ok(LiteLlmDatabase { rows, read_at })
}

fn print_result(imported: &Imported) -> ExitCode {
    for line in imported.report() {
        print_error(&line);
    }
    let printed = print(&imported.yaml);
    if !imported.problems.is_empty() {
        print_error("tyr: the result is not valid yet: correct these lines");
    }
    for problem in &imported.problems {
        print_error(&problem.to_string());
    }
    if let Some(why) = imported.unusable {
        print_error(&format!("tyr: the result can serve no request: {why}"));
    }
    if imported.problems.is_empty() && imported.unusable.is_none() {
        printed
    } else {
        ExitCode::FAILURE
    }
}
