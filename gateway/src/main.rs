//! The command line of Tyr. Everything else is in the library.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Args, Parser, Subcommand};
use gateway::commands;

/// Fewer page faults and less contention than the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// A gateway for LLM traffic.
#[derive(Parser)]
#[command(name = "tyr", version)]
struct Cli {
    #[command(subcommand)]
    command: Command,
}

#[derive(Subcommand)]
enum Command {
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
    /// environment.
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
    },
    /// Explain what would happen to a request; needs TYR_ADMIN_TOKEN.
    Explain(gateway::commands::explain::Arguments),
    /// Sign in with your account in a browser, and get a virtual key of your own.
    Login(commands::LoginArguments),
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
enum AuditCommand {
    /// Check that no row was altered, removed, inserted or moved.
    Verify(ConfArgs),
}

#[derive(Args)]
struct ConfArgs {
    /// One YAML file, or a directory whose `*.yaml` files are merged.
    #[arg(long, default_value_os_t = commands::usual_configuration())]
    conf: PathBuf,
}

/// The token for the admin API, or the session of `tyr login`.
fn admin_token() -> Option<String> {
    let token = std::env::var("TYR_ADMIN_TOKEN").ok();
    token.or_else(commands::session)
}

fn main() -> ExitCode {
    match Cli::parse().command {
        Command::Serve { conf, upgrade } => {
            match conf.map_or_else(commands::default_configuration, Ok) {
                Ok(conf) => gateway::startup::serve(&conf, upgrade),
                Err(error) => {
                    eprintln!("tyr: {error}");
                    ExitCode::FAILURE
                }
            }
        }
        Command::Broker(ConfArgs { conf }) => commands::broker(&conf),
        Command::Init { conf } => commands::init(&conf),
        Command::Check {
            conf,
            resolve,
            strict,
        } => commands::check(&conf, resolve, strict),
        Command::Explain(arguments) => commands::explain::explain(&arguments, admin_token()),
        Command::Login(arguments) => commands::login(&arguments),
        Command::Token => commands::token(),
        Command::Schema => commands::schema(),
        Command::Import(source) => commands::import_configuration(&source),
        Command::Audit(AuditCommand::Verify(ConfArgs { conf })) => commands::verify_audit(&conf),
        Command::Cluster(command) => commands::cluster::run(&command, admin_token()),
        Command::Prompts(command) => commands::prompts::run(&command, admin_token()),
        Command::RotateKeys(ConfArgs { conf }) => commands::rotate_keys(&conf),
        Command::GuardPrograms => gateway_mcp::guard_programs(),
        Command::Migrate { conf, from } => commands::migrate(&conf, from.as_deref()),
    }
}
