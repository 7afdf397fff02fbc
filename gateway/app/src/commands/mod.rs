//! Commands that run next to a node, or without one.
//!
//! Results go to stdout and errors to stderr. The exit code is 0 only if
//! everything was done. A command reads only the parts of the configuration that
//! it needs, so a job needs no secrets of providers.

mod apply;
mod audit;
mod backup;
mod broker;
mod check;
pub(crate) mod cluster;
mod compare;
pub(crate) mod explain;
mod import;
mod init;
mod keys;
mod limits;
mod local_servers;
mod login;
mod migrate;
mod node;
mod opening_balances;
mod people;
mod plan;
pub(crate) mod prompts;
mod providers;
mod rotate;
mod sessions;
mod sites;
mod spreadsheet;
mod starter;
mod status;
mod usage;
mod usage_export;

use std::fmt::Display;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::process::ExitCode;

use ::cluster::{RestoreError, StandaloneStore, StartError, StoreConfig};
use cluster_store::StoreError;
use gateway_admin::client::AdminClientError;
use gateway_config::encryption::KeyRing;
use gateway_config::{Environment, Problem};

pub(crate) use self::audit::{AuditListArgs, list_audit, verify_audit};
pub(crate) use self::backup::{BackupArgs, RestoreArgs, backup, restore};
pub(crate) use self::broker::broker;
pub(crate) use self::check::check;
pub(crate) use self::import::{ImportSource, import_configuration};
pub(crate) use self::init::{default_configuration, init, usual_configuration};
pub(crate) use self::login::{LoginArguments, login, logout, token};
pub(crate) use self::migrate::migrate;
use self::node::NodeArgs;
pub(crate) use self::plan::{PlanArgs, plan};
pub(crate) use self::rotate::rotate_keys;
use crate::startup::store_config;

/// The commands for daily work with a running gateway.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum AdminCommand {
    /// Store the entities of YAML files for all nodes, in one transaction.
    Apply {
        #[command(flatten)]
        arguments: apply::ApplyArgs,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List applies and rollbacks, or show the changes of one.
    History {
        #[command(flatten)]
        arguments: apply::HistoryArgs,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Undo an apply.
    Rollback {
        #[command(flatten)]
        arguments: apply::RollbackArgs,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Print stored entities, without secrets, as a file for `tyr apply`.
    Export {
        /// Only the entities of this source.
        #[arg(long)]
        source: Option<String>,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List what needs attention: failing providers and nodes, refusing budgets, expiring keys.
    Status {
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List, create, rotate and revoke virtual keys.
    Keys {
        #[command(subcommand)]
        command: keys::KeysCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List people with their teams, machines and spend, and lock them out.
    People {
        #[command(subcommand)]
        command: people::PeopleCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List, raise and reset limits and budgets.
    Limits {
        #[command(subcommand)]
        command: limits::LimitsCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Show usage and cost, by default for the last 30 days.
    #[command(args_conflicts_with_subcommands = true)]
    Usage {
        #[command(subcommand)]
        command: Option<usage::UsageCommand>,
        #[command(flatten)]
        arguments: Box<usage::UsageArgs>,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Find requests, and see why they failed.
    Requests {
        #[command(flatten)]
        arguments: usage::RequestsArgs,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Show what the sessions of agents cost, and why their caches missed.
    Sessions {
        #[command(subcommand)]
        command: sessions::SessionsCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// List, create and delete edge sites.
    Sites {
        #[command(subcommand)]
        command: sites::SitesCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
    /// Test, pause and resume providers.
    Providers {
        #[command(subcommand)]
        command: providers::ProvidersCommand,
        #[command(flatten)]
        node: NodeArgs,
    },
}

impl AdminCommand {
    pub(crate) fn run(&self) -> Result<String, CommandError> {
        match self {
            Self::Apply { arguments, node } => apply::apply(arguments, &node.client()?),
            Self::History { arguments, node } => apply::history(arguments, &node.client()?),
            Self::Rollback { arguments, node } => apply::rollback(arguments, &node.client()?),
            Self::Export { source, node } => apply::export(source, &node.client()?),
            Self::Status { node } => status::run(&node.client()?),
            Self::Keys { command, node } => keys::run(command, &node.client()?),
            Self::People { command, node } => people::run(command, &node.client()?),
            Self::Limits { command, node } => limits::run(command, &node.client()?),
            Self::Usage {
                command,
                arguments,
                node,
            } => match command {
                Some(usage::UsageCommand::Compare(files)) => compare::run(files, &node.client()?),
                Some(usage::UsageCommand::Export(command)) => {
                    usage_export::run(command, &node.client()?)
                }
                None => usage::usage(arguments, &node.client()?),
            },
            Self::Requests { arguments, node } => usage::requests(arguments, &node.client()?),
            Self::Sessions { command, node } => sessions::run(command, &node.client()?),
            Self::Sites { command, node } => sites::run(command, &node.client()?),
            Self::Providers { command, node } => providers::run(command, &node.client()?),
        }
    }
}

/// Prints the completions of a command line for a shell.
pub(crate) fn completions(shell: clap_complete::Shell, mut cli: clap::Command) -> ExitCode {
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut cli, "tyr", &mut script);
    print(&String::from_utf8_lossy(&script))
}

/// Why a command failed. Steps that the command has already reported as done are not undone.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error("the configuration is invalid:\n{}", lines(.0))]
    Configuration(Vec<Problem>),
    /// The input files of a command such as `tyr apply` are invalid, or the caller may not apply them.
    #[error("nothing was changed:\n{}", .0.join("\n"))]
    RefusedFiles(Vec<String>),
    /// The settings of the store or of the command are wrong.
    #[error("store: {0}")]
    Settings(String),
    /// The command needs an existing SQLite database, and there is none at this path.
    #[error("no database at {}: run this command in the directory in which tyr serve runs", .0.display())]
    NoDatabase(PathBuf),
    #[error("{0}")]
    Open(#[from] StartError),
    /// A call of the store failed. The command can be repeated.
    #[error("{0}")]
    Store(#[from] StoreError),
    /// The admin API is unreachable or refused the call.
    #[error(transparent)]
    AdminApi(#[from] AdminClientError),
    /// A usage report of a provider, or the file or database of another gateway, cannot be read.
    #[error("{input}: {reason}")]
    Unreadable {
        /// The file, or the flag that names the database.
        input: String,
        reason: String,
    },
    #[error("cannot write {}: {reason}", file.display())]
    File { file: PathBuf, reason: String },
    #[error("cannot restore {}: {source}", file.display())]
    Restore { file: PathBuf, source: RestoreError },
    /// Any other failure, with a complete message for the operator.
    #[error("{0}")]
    CheckFailed(String),
}

impl CommandError {
    fn unreadable(input: impl Display, reason: impl Display) -> Self {
        Self::Unreadable {
            input: input.to_string(),
            reason: reason.to_string(),
        }
    }

    fn not_written(file: &Path, reason: impl Display) -> Self {
        Self::File {
            file: file.to_owned(),
            reason: reason.to_string(),
        }
    }
}

fn lines(problems: &[Problem]) -> String {
    let lines: Vec<String> = problems.iter().map(Problem::to_string).collect();
    lines.join("\n")
}

/// The store of a configuration, and the keys for its secrets.
struct OpenedStore {
    store: StandaloneStore,
    ring: KeyRing,
}

/// Opens the store of the configuration at `conf`. `change` adjusts its settings first.
fn open(
    conf: &Path,
    change: impl FnOnce(StoreConfig) -> StoreConfig,
) -> Result<OpenedStore, CommandError> {
    let (config, ring) = settings(conf)?;
    let store = ::cluster::open_store(&change(config))?;
    Ok(OpenedStore { store, ring })
}

/// Opens the store of a node that has run before. A wrong path must not create an empty database, whose
/// audit log would pass verification.
fn open_existing(conf: &Path) -> Result<OpenedStore, CommandError> {
    let (config, ring) = settings(conf)?;
    if let StoreConfig::Sqlite { path } = &config {
        require_database(path)?;
    }
    let store = ::cluster::open_store(&config)?;
    Ok(OpenedStore { store, ring })
}

fn require_database(path: &Path) -> Result<(), CommandError> {
    if path.is_file() {
        return Ok(());
    }
    let shown = std::path::absolute(path).unwrap_or_else(|_| path.to_owned());
    Err(CommandError::NoDatabase(shown))
}

/// Returns the settings of the store of the configuration at `conf`, and its keys.
fn settings(conf: &Path) -> Result<(StoreConfig, KeyRing), CommandError> {
    let environment = Environment::of_process();
    let (settings, ring) = gateway_config::load(conf)
        .and_then(|document| gateway_config::store_and_keys(&document, &environment))
        .map_err(CommandError::Configuration)?;
    let config = store_config(&settings, &environment)
        .map_err(|error| CommandError::Settings(format!("{error:#}")))?;
    Ok((config, ring))
}

/// Prints text. Fails if stdout is closed.
pub(crate) fn print(text: &str) -> ExitCode {
    match std::io::stdout().lock().write_all(text.as_bytes()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(_) => ExitCode::FAILURE,
    }
}

/// Writes a line to stderr. Errors are ignored.
pub(crate) fn print_error(line: &str) {
    let _ = writeln!(std::io::stderr().lock(), "{line}");
}

/// Prints the `warnings` of a response to a write.
fn print_warnings(warnings: &serde_json::Value) {
    let warnings = warnings.as_array().into_iter().flatten();
    for warning in warnings.filter_map(serde_json::Value::as_str) {
        print_error(&format!("warning: {warning}"));
    }
}
