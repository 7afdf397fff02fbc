//! Runs the command that the command line names.

use std::process::ExitCode;

use clap::{CommandFactory, Parser};

use crate::arguments::{AuditCommand, Cli, Command, ConfArgs};
use crate::commands::{self, CommandError, print, print_error};
use crate::startup;

/// Runs the command of this process, and returns its exit code.
pub fn run() -> ExitCode {
    let cli = match Cli::try_parse() {
        Ok(cli) => cli,
        // Clap exits with 2 on a usage error, but for `tyr plan`, 2 means a valid plan with changes.
        Err(error)
            if error.use_stderr() && std::env::args_os().nth(1).is_some_and(|it| it == "plan") =>
        {
            eprint!("{error}");
            return ExitCode::FAILURE;
        }
        Err(error) => error.exit(),
    };
    run_command(cli.command).unwrap_or_else(|error| {
        print_error(&format!("tyr: {error}"));
        ExitCode::FAILURE
    })
}

/// Runs a command. Most commands return a text to print; the rest print directly and choose their exit
/// code.
fn run_command(command: Command) -> Result<ExitCode, CommandError> {
    Ok(match command {
        Command::Plan(arguments) => commands::plan(&arguments)?,
        Command::Admin(command) => print(&command.run()?),
        Command::Logout(arguments) => print(&commands::logout(&arguments)?),
        Command::Completions { shell } => commands::completions(shell, Cli::command()),
        Command::Serve { conf, upgrade } => {
            let conf = conf.map_or_else(commands::default_configuration, Ok);
            startup::serve(&conf.map_err(CommandError::CheckFailed)?, upgrade)
        }
        Command::Broker(ConfArgs { conf }) => {
            commands::broker(&conf).map(|()| ExitCode::SUCCESS)?
        }
        Command::Init { conf } => print(&commands::init(&conf)?),
        Command::Check {
            conf,
            resolve,
            strict,
            source,
        } => commands::check(&conf, resolve, strict, source.is_some()),
        Command::Explain(arguments) => {
            commands::explain::explain(&arguments).map(|()| ExitCode::SUCCESS)?
        }
        Command::Login(arguments) => print(&commands::login(&arguments)?),
        Command::Token => print(&commands::token()?),
        Command::Schema => print(&gateway_config::schema_text()),
        Command::Import(source) => commands::import_configuration(&source)?,
        Command::Audit(AuditCommand::Verify(ConfArgs { conf })) => {
            print(&commands::verify_audit(&conf)?)
        }
        Command::Audit(AuditCommand::List(arguments)) => print(&commands::list_audit(&arguments)?),
        Command::Cluster(command) => commands::cluster::run(&command)?,
        Command::Prompts(command) => print(&commands::prompts::run(&command)?),
        Command::RotateKeys(ConfArgs { conf }) => print(&commands::rotate_keys(&conf)?),
        Command::Backup(arguments) => print(&commands::backup(&arguments)?),
        Command::Restore(arguments) => print(&commands::restore(&arguments)?),
        Command::GuardPrograms => gateway_mcp::guard_programs(),
        Command::Migrate { conf, from } => print(&commands::migrate(&conf, from.as_deref())?),
    })
}
