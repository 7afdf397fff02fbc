//! Runs the command that the command line names.

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::arguments::{AuditCommand, Cli, Command, ConfArgs};
use crate::{commands, startup};

/// Runs the command of this process, and returns its exit code.
pub fn run() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        // The usual status 2 would tell a pipeline that the plan is valid.
        Err(error)
            if error.use_stderr() && std::env::args_os().nth(1).is_some_and(|it| it == "plan") =>
        {
            eprint!("{error}");
            return ExitCode::FAILURE;
        }
        Err(error) => error.exit(),
    };
    match cli.command {
        Command::Plan(arguments) => commands::plan(&arguments),
        Command::Admin(command) => commands::print_outcome(command.run()),
        Command::Logout(arguments) => commands::logout(&arguments),
        Command::Completions { shell } => commands::completions(shell, Cli::command()),
        Command::Serve { conf, upgrade } => {
            match conf.map_or_else(commands::default_configuration, Ok) {
                Ok(conf) => startup::serve(&conf, upgrade),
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
            source,
        } => commands::check(&conf, resolve, strict, source.is_some()),
        Command::Explain(arguments) => commands::explain::explain(&arguments),
        Command::Login(arguments) => commands::login(&arguments),
        Command::Token => commands::token(),
        Command::Schema => commands::schema(),
        Command::Import(source) => commands::import_configuration(&source),
        Command::Audit(AuditCommand::Verify(ConfArgs { conf })) => commands::verify_audit(&conf),
        Command::Cluster(command) => commands::cluster::run(&command),
        Command::Prompts(command) => commands::prompts::run(&command),
        Command::RotateKeys(ConfArgs { conf }) => commands::rotate_keys(&conf),
        Command::Backup(arguments) => commands::backup(&arguments),
        Command::Restore(arguments) => commands::restore(&arguments),
        Command::GuardPrograms => gateway_mcp::guard_programs(),
        Command::Migrate { conf, from } => commands::migrate(&conf, from.as_deref()),
    }
}
