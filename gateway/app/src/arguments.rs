//! The commands and options of the binary.

use std::path::PathBuf;

use clap::{Args, Parser, Subcommand};

use crate::commands;

/// A gateway for LLM traffic.
#[derive(Parser)]
#[command(name = "tyr", version = concat!(env!("CARGO_PKG_VERSION"), env!("TYR_BUILD_NOTE")))]
pub(crate) struct Cli {
    #[command(subcommand)]
    pub(crate) command: Command,
}

#[derive(Subcommand)]
pub(crate) enum Command {
    /// Run a node.
    Serve {
        /// One YAML file, or a directory whose `*.yaml` files are merged [default:
        /// conf/tyr.yaml, tyr.yaml, or without them one for the providers whose keys
        /// are in the environment, such as OPENAI_API_KEY]
        #[arg(long)]
        conf: Option<PathBuf>,
        /// Take over the listening sockets of the running process; send SIGQUIT
        /// to that one.
        #[arg(long)]
        upgrade: bool,
    },
    /// Run a broker, which connects the nodes of `cluster.type: broker`.
    Broker(ConfArgs),
    /// Write a first configuration for the providers whose keys are in the
    /// environment, and for model servers on this machine.
    Init {
        /// The new file.
        #[arg(long, default_value = "tyr.yaml")]
        conf: PathBuf,
    },
    /// Validate the configuration; prints every error as `file:line: path: message`.
    Check {
        /// One YAML file, or a directory whose `*.yaml` files are merged.
        #[arg(long, default_value_os_t = commands::usual_configuration())]
        conf: PathBuf,
        /// Also resolve `env.` and `file.` references.
        #[arg(long)]
        resolve: bool,
        /// Exit with status 1 on warnings, too.
        #[arg(long)]
        strict: bool,
        /// Check the files of `tyr apply`, which may refer to entities that they lack.
        #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "default")]
        source: Option<String>,
    },
    /// Show what a file would change on a running node; exits with 2 if it changes something.
    Plan(commands::PlanArgs),
    #[command(flatten)]
    Admin(commands::AdminCommand),
    /// Explain what would happen to a request; needs TYR_ADMIN_TOKEN.
    Explain(commands::explain::Arguments),
    /// Sign in with your account in a browser, and get a virtual key of your own.
    Login(commands::LoginArguments),
    /// Revoke the key of `tyr login`, and remove it from this machine.
    Logout(commands::LoginArguments),
    /// Print the completions for a shell.
    Completions { shell: clap_complete::Shell },
    /// Print the virtual key of `tyr login`, for example for Claude Code's `apiKeyHelper`.
    Token,
    /// Print the JSON Schema of the configuration.
    Schema,
    /// Convert the configuration of another gateway; settings without a
    /// counterpart are listed on stderr.
    #[command(subcommand)]
    Import(commands::ImportSource),
    /// Work with the audit log of the admin API.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Show or test a cluster as one of its nodes sees it; needs TYR_ADMIN_TOKEN.
    #[command(subcommand)]
    Cluster(commands::cluster::ClusterCommand),
    /// Copy prompts between a node and YAML files; needs TYR_ADMIN_TOKEN.
    #[command(subcommand)]
    Prompts(commands::prompts::PromptsCommand),
    /// Encrypt all stored secrets with the first key of `encryption.keys`.
    /// Running nodes need that key first.
    RotateKeys(ConfArgs),
    /// Check the SQLite database and copy it to a file; the node may keep running.
    Backup(commands::BackupArgs),
    /// Replace the SQLite database of a stopped node by a backup; keeps later revocations and usage.
    Restore(commands::RestoreArgs),
    /// Migrate the schema of the store, or copy a SQLite store to Postgres.
    Migrate {
        /// One YAML file, or a directory whose `*.yaml` files are merged.
        #[arg(long, default_value_os_t = commands::usual_configuration())]
        conf: PathBuf,
        /// Copy all data of this SQLite file to the Postgres database in the
        /// configuration; the node must be stopped.
        #[arg(long, value_name = "sqlite:PATH")]
        from: Option<String>,
    },
    /// Ends the programs of MCP servers when the node is killed, which starts this.
    #[command(hide = true)]
    GuardPrograms,
}

#[derive(Subcommand)]
pub(crate) enum AuditCommand {
    /// List changes, newest first; --json has the values before and after. Needs TYR_ADMIN_TOKEN.
    List(Box<commands::AuditListArgs>),
    /// Check that no row was altered, removed, inserted or moved.
    Verify(ConfArgs),
}

#[derive(Args)]
pub(crate) struct ConfArgs {
    /// One YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = commands::usual_configuration())]
    pub(crate) conf: PathBuf,
}
