//! `tyr check`.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use gateway_config::{Environment, Problem, References};
use gateway_entities::apply::SourceFiles;
use gateway_net::clock::SystemClock;
use policy::Clock;

use super::print_error;
use crate::startup::check_store;

/// Validates a configuration and prints all its problems. With `strict`, warnings fail the check. With
/// `is_source`, or if the files have only entities and no `version`, they are those of an apply.
pub(crate) fn check(conf: &Path, resolve: bool, strict: bool, is_source: bool) -> ExitCode {
    let environment = Environment::of_process();
    let references = if resolve {
        References::Resolve(&environment)
    } else {
        References::Skip
    };
    let has_only_entities = || SourceFiles::load(conf).is_ok_and(|files| files.has_only_entities());
    let judged = if is_source || !SourceFiles::has_version(conf) && has_only_entities() {
        print_error(
            "Checking the files of an apply. Only `tyr plan --source` checks the names that they take from elsewhere.",
        );
        SourceFiles::load(conf).and_then(|files| files.check(references, SystemClock.now()))
    } else {
        check_node(conf, references, &environment).inspect_err(|_| {
            if has_only_entities() {
                print_error("If these are the files of an apply, add --source.");
            }
        })
    };
    let (problems, kind, code) = match judged {
        Ok(warnings) if strict && !warnings.is_empty() => {
            (warnings, "warning: ", ExitCode::FAILURE)
        }
        Ok(warnings) => (warnings, "warning: ", ExitCode::SUCCESS),
        Err(problems) => (problems, "", ExitCode::FAILURE),
    };
    let mut out = std::io::stdout().lock();
    for problem in &problems {
        // Stop if stdout is closed.
        if writeln!(out, "{kind}{problem}").is_err() {
            break;
        }
    }
    code
}

fn check_node(
    conf: &Path,
    references: References<'_>,
    environment: &Environment,
) -> Result<Vec<Problem>, Vec<Problem>> {
    let document = gateway_config::load(conf)?;
    let warnings = gateway_config::check_at(&document, references, SystemClock.now())?;
    if let References::Resolve(_) = references {
        let (settings, _) = gateway_config::store_and_keys(&document, environment)?;
        check_store(&settings, environment)
            .map_err(|error| vec![Problem::of_file(conf, format!("store: {error:#}"))])?;
    }
    Ok(warnings)
}
