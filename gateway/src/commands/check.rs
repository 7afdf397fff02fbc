//! `tyr check` and `tyr schema`.

use std::io::Write;
use std::path::Path;
use std::process::ExitCode;

use gateway_config::{Environment, Problem, References};
use gateway_net::clock::SystemClock;
use policy::Clock;

use crate::startup::check_store;

/// Validates a configuration and prints all its problems. With `strict`, warnings fail the check.
pub fn check(conf: &Path, resolve: bool, strict: bool) -> ExitCode {
    let environment = Environment::of_process();
    let references = match resolve {
        true => References::Resolve(&environment),
        false => References::Skip,
    };
    let judged = gateway_config::load(conf).and_then(|document| {
        let warnings = gateway_config::check_at(&document, references, SystemClock.now())?;
        let store = resolve.then(|| gateway_config::store_and_keys(&document, &environment));
        Ok((warnings, store.transpose()?))
    });
    let judged = match judged {
        Ok((warnings, Some((settings, _)))) => match check_store(&settings, &environment) {
            Ok(()) => Ok(warnings),
            Err(error) => Err(vec![Problem::of_file(conf, format!("store: {error:#}"))]),
        },
        Ok((warnings, None)) => Ok(warnings),
        Err(problems) => Err(problems),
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

/// Prints the JSON Schema of the YAML.
pub fn schema() -> ExitCode {
    super::print(&gateway_config::schema_text())
}
