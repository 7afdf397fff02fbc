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
        /// One YAML file, or a directory whose `*.yaml` files are merged [default: conf/tyr.yaml, tyr.yaml,
        /// or else a generated one for the provider keys in the environment, such as OPENAI_API_KEY]
        #[arg(long)]
        conf: Option<PathBuf>,
        /// Take over the listening sockets of the running process; then send it SIGQUIT.
        #[arg(long)]
        upgrade: bool,
    },
    /// Run a broker, which connects the nodes of `cluster.type: broker`.
    Broker(ConfArgs),
    /// Write a first configuration for the providers whose keys are in the
    /// environment, and for model servers on this machine.
    Init {
        /// The file to create.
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
        /// Check files for `tyr apply`, which may refer to entities defined elsewhere.
        #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "default")]
        source: Option<String>,
    },
    /// Show what a file would change on a running node; exits with 2 if anything changes.
    Plan(commands::PlanArgs),
    #[command(flatten)]
    Admin(commands::AdminCommand),
    /// Explain what would happen to a request; needs TYR_ADMIN_TOKEN.
    Explain(commands::explain::Arguments),
    /// Sign in with a browser, and get a personal virtual key.
    Login(commands::LoginArguments),
    /// Revoke the key of `tyr login`, and remove it from this machine.
    Logout(commands::LoginArguments),
    /// Print the completions for a shell.
    Completions { shell: clap_complete::Shell },
    /// Print the virtual key of `tyr login`, for example for Claude Code's `apiKeyHelper`.
    Token,
    /// Print the JSON Schema of the configuration.
    Schema,
    /// Convert another gateway's configuration; unsupported settings are listed on stderr.
    #[command(subcommand)]
    Import(commands::ImportSource),
    /// List or verify the audit log.
    #[command(subcommand)]
    Audit(AuditCommand),
    /// Show or test a cluster from one node; needs TYR_ADMIN_TOKEN.
    #[command(subcommand)]
    Cluster(commands::cluster::ClusterCommand),
    /// Copy prompts between a node and YAML files; needs TYR_ADMIN_TOKEN.
    #[command(subcommand)]
    Prompts(commands::prompts::PromptsCommand),
    /// Re-encrypt all stored secrets with the first key of `encryption.keys`. Give running nodes that key
    /// first.
    RotateKeys(ConfArgs),
    /// Check the SQLite database and copy it to a file; the node may keep running.
    Backup(commands::BackupArgs),
    /// Restore a SQLite backup, or accept a dump of Postgres; keeps later revocations and usage.
    Restore(commands::RestoreArgs),
    /// Migrate the store's schema, or copy a SQLite store to Postgres.
    Migrate {
        /// One YAML file, or a directory whose `*.yaml` files are merged.
        #[arg(long, default_value_os_t = commands::usual_configuration())]
        conf: PathBuf,
        /// Copy this SQLite file to the configured Postgres database. Stop the node first.
        #[arg(long, value_name = "sqlite:PATH")]
        from: Option<String>,
    },
    /// Started by a node, to stop its MCP server programs if the node is killed.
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
