//! Converts the configuration of Bifrost or LiteLLM to a configuration of Tyr.
//!
//! Invariants:
//! - Each value of the source either affects the result or has a note with its
//!   line and the consequence.
//! - Secrets are never copied. The result refers to environment variables, and a
//!   note names the value that each of them needs.
//! - A provider's address is never replaced by a different one.
//! - The conversion is deterministic.
//!
//! Stages: `source` parses the file to a tree that records which values are read,
//! `bifrost` and `litellm` interpret the tree, and `plan` holds Tyr's
//! configuration and writes it as YAML.

mod address;
mod amount;
mod bifrost;
mod cloud;
mod litellm;
mod mcp;
mod names;
mod period;
mod plan;
mod price;
mod reasons;
mod report;
mod secret;
mod served;
mod source;
#[cfg(test)]
mod tests;
mod vendor;
mod yaml;

use std::path::{Path, PathBuf};

pub use address::is_loopback;
use gateway_config::{Problem, References};
pub use litellm::{LiteLlmDatabase, OpeningBalance};
use plan::ImportPlan;
use source::Notes;
pub use vendor::{PublicProvider, public_providers};

/// The gateway that a configuration file belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// Bifrost's `config.json`.
    Bifrost,
    /// LiteLLM's `config.yaml`.
    LiteLlm,
}

/// The result of an import.
#[derive(Debug)]
pub struct Imported {
    /// The configuration, as a file for `conf/` or `tyr apply`.
    pub yaml: String,
    /// The notes for the operator, in the order of the source file.
    pub notes: Vec<Note>,
    /// Problems that `tyr check` finds in the result.
    pub problems: Vec<Problem>,
    /// Set if the result can serve no request.
    pub unusable: Option<Unusable>,
}

/// Why a value of the source is not imported or is changed, or what the operator
/// has to do.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Note {
    /// The included file that contains the value, or `None` for the main file.
    pub file: Option<String>,
    /// Path in the source, for example `providers.openai.keys[0].value`.
    pub path: String,
    /// Line number from 1; `None` for the whole file.
    pub line: Option<usize>,
    /// What happened to the value, or what the operator has to do.
    pub why: String,
}

impl Imported {
    /// Returns the notes as lines for the operator. Notes with the same message share a line.
    pub fn report(&self) -> Vec<String> {
        report::lines(&self.notes)
    }
}

/// Why a configuration can serve no request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Unusable {
    /// The imported configuration has no model.
    #[error(
        "it has no model; the notes say what was left out, and models in a database are not imported"
    )]
    NoModel,
    /// No active virtual key may use any model that has a credential.
    #[error("no active virtual key may use a model that has a credential")]
    NoAccess,
}

/// Why a file cannot be read as a configuration of the given format.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The file is not text.
    #[error(transparent)]
    Encoding(#[from] gateway_config::encoding::EncodingError),
    /// The file is not valid JSON.
    #[error("not valid JSON: {0}")]
    Json(#[from] serde_json::Error),
    /// The file is not text, is not valid YAML, or exceeds a parser limit.
    #[error("line {line}: {message}")]
    At {
        /// Line number from 1.
        line: usize,
        message: String,
    },
    /// The top level of the file is neither a mapping nor empty.
    #[error("expected a mapping at the top level of the file")]
    NoMapping,
    /// The file cannot be read.
    #[error(transparent)]
    Io(#[from] std::io::Error),
    /// A file in `include` cannot be used.
    #[error("included file {file}: {error}")]
    Included {
        /// The path of the included file.
        file: String,
        error: Box<ImportError>,
    },
    /// `include` leads to too many files.
    #[error("more than {0} files are included")]
    TooManyFiles(usize),
    /// The database belongs to another program, or its tables are in another schema.
    #[error(
        "the table {0} does not exist; check the database's name, or add `?schema=NAME` to the URL"
    )]
    MissingTable(&'static str),
}

/// Converts a configuration file of another gateway. Included files are relative to its `path`.
///
/// # Errors
/// If the file cannot be parsed.
pub fn import(format: Format, file: &[u8], path: &Path) -> Result<Imported, ImportError> {
    let text = gateway_config::encoding::decode(file)?;
    let mut notes = Notes::default();
    let mut plan = match format {
        Format::Bifrost => {
            let root = source::json(&text)?;
            let plan = bifrost::plan(&root, &mut notes);
            notes.add_unread(&root, &bifrost::reason);
            plan
        }
        Format::LiteLlm => {
            let mut root = source::litellm_files(&text, path, &mut notes)?;
            litellm::resolve_variables(&mut root);
            let plan = litellm::plan(&root, &mut notes);
            notes.add_unread(&root, &litellm::reason);
            plan
        }
    };
    plan.find_prices(&mut notes);
    plan.grant_providers_of_guardrails(&plan.guardrail_providers.clone());
    let mut problems = check_plan(&plan);
    if leave_out_rules(&mut plan, &problems, &mut notes) {
        problems = check_plan(&plan);
    }
    served::note_missing(&plan, &mut notes);
    Ok(Imported {
        yaml: plan.to_yaml(),
        notes: notes.in_order(),
        problems,
        unusable: plan.unusable(),
    })
}

/// Returns the problems that `tyr check` finds in the result.
fn check_plan(plan: &ImportPlan) -> Vec<Problem> {
    problems_of(&[(PathBuf::from("imported.yaml"), plan.to_yaml())])
}

/// Returns the problems that `tyr check` finds in files with these names and texts.
fn problems_of(files: &[(PathBuf, String)]) -> Vec<Problem> {
    let judged = gateway_config::parse_all(files)
        .and_then(|document| gateway_config::check(&document, References::Skip).map(|_| ()));
    judged.err().unwrap_or_default()
}

/// Removes the routing rules that `tyr check` refuses, so that the rest of the result can be used. Returns
/// true if any rule was removed.
fn leave_out_rules(plan: &mut ImportPlan, problems: &[Problem], notes: &mut Notes) -> bool {
    let rule = |problem: &Problem| {
        let rest = problem.path.strip_prefix("routing_rules[")?;
        rest.split_once(']')?.0.parse::<usize>().ok()
    };
    let mut refused: Vec<usize> = problems.iter().filter_map(rule).collect();
    refused.sort_unstable();
    refused.dedup();
    refused.retain(|index| *index < plan.rules.len());
    for index in refused.iter().rev() {
        let found = problems
            .iter()
            .find(|problem| rule(problem) == Some(*index));
        let message = found.map_or("", |problem| problem.message.as_str());
        let (at, _) = plan.rules.remove(*index);
        notes.at(&at, format!("the rule is not imported: {message}"));
    }
    !refused.is_empty()
}
