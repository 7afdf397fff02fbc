//! `tyr import bifrost|litellm FILE`.

use std::path::PathBuf;
use std::process::ExitCode;

use clap::Subcommand;
use gateway_import::{Format, import};

use super::{print, print_error};

/// A configuration of another gateway.
#[derive(Debug, Subcommand)]
pub enum ImportSource {
    /// Bifrost's `config.json`.
    Bifrost {
        /// The file.
        file: PathBuf,
    },
    /// LiteLLM's `config.yaml`.
    Litellm {
        /// The file.
        file: PathBuf,
    },
}

/// Converts the configuration and prints the result; notes go to stderr.
pub fn import_configuration(source: &ImportSource) -> ExitCode {
    let (format, file) = match source {
        ImportSource::Bifrost { file } => (Format::Bifrost, file),
        ImportSource::Litellm { file } => (Format::LiteLlm, file),
    };
    let imported = std::fs::read(file)
        .map_err(|error| error.to_string())
        .and_then(|bytes| import(format, &bytes, file).map_err(|error| error.to_string()));
    let imported = match imported {
        Ok(imported) => imported,
        Err(error) => {
            print_error(&format!("tyr: {}: {error}", file.display()));
            return ExitCode::FAILURE;
        }
    };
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
    match imported.problems.is_empty() && imported.unusable.is_none() {
        true => printed,
        false => ExitCode::FAILURE,
    }
}
