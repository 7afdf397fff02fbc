//! `tyr prompts export` and `import`: prompts as YAML files, which can be kept in Git.
//!
//! The files have the sections `prompts` and `prompt_deployments` of the configuration.

mod yaml;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_config::entity_kinds::READ_ONLY_FIELDS;
use gateway_config::file::{Prompt, PromptDeployment};
use gateway_config::load_parts;
use gateway_protocol::percent_encoded;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::CommandError;
use super::node::admin_client;

const PROMPTS: &str = "/api/prompts";
const DEPLOYMENTS: &str = "/api/prompt-deployments";

/// The commands about prompts.
#[derive(Debug, clap::Subcommand)]
pub(crate) enum PromptsCommand {
    /// Write all prompts and their deployments as YAML.
    Export {
        /// URL of the node's admin port.
        #[arg(long, default_value_t = super::node::default_url())]
        admin: String,
        /// Write one file per prompt to this directory instead of stdout.
        #[arg(long)]
        dir: Option<PathBuf>,
    },
    /// Create or update the prompts and deployments in these files. Deletes nothing.
    Import {
        /// URL of the node's admin port.
        #[arg(long, default_value_t = super::node::default_url())]
        admin: String,
        /// YAML files, or directories of `*.yaml` files.
        #[arg(required = true)]
        files: Vec<PathBuf>,
    },
}

/// Prompts with their deployments.
#[derive(Debug, Default, PartialEq)]
struct PromptFile {
    prompts: Vec<Prompt>,
    deployments: Vec<PromptDeployment>,
}

/// Runs the command.
pub(crate) fn run(command: &PromptsCommand) -> Result<String, CommandError> {
    match command {
        PromptsCommand::Export { admin, dir } => export(admin, dir.as_deref()),
        PromptsCommand::Import { admin, files } => import(admin, files),
    }
}

fn export(admin: &str, dir: Option<&Path>) -> Result<String, CommandError> {
    let client = admin_client(admin)?;
    let mut all = PromptFile {
        prompts: list(&client, PROMPTS)?,
        deployments: list(&client, DEPLOYMENTS)?,
    };
    all.prompts
        .sort_by(|a, b| (&a.name, a.version).cmp(&(&b.name, b.version)));
    let Some(dir) = dir else {
        return Ok(yaml::write(&all));
    };
    let mut files: BTreeMap<String, PromptFile> = BTreeMap::new();
    for prompt in all.prompts {
        let file = files.entry(prompt.name.clone()).or_default();
        file.prompts.push(prompt);
    }
    for deployment in all.deployments {
        let file = files.entry(deployment.prompt.clone()).or_default();
        file.deployments.push(deployment);
    }
    let mut report = String::new();
    for (name, file) in &files {
        let path = dir.join(format!("{}.yaml", percent_encoded(name)));
        let written = std::fs::create_dir_all(dir);
        let written = written.and_then(|()| std::fs::write(&path, yaml::write(file)));
        written.map_err(|error| CommandError::not_written(&path, error))?;
        report.push_str(&format!("{}\n", path.display()));
    }
    Ok(report)
}

/// Reads all entities of a kind.
fn list<T: DeserializeOwned>(client: &AdminClient<'_>, path: &str) -> Result<Vec<T>, CommandError> {
    let mut all = Vec::new();
    let mut after = String::new();
    loop {
        let page = client.send(Method::GET, &format!("{path}?limit=100{after}"), None)?;
        for entity in page["data"].as_array().into_iter().flatten() {
            all.push(entity_of(entity.clone())?);
        }
        let Some(next) = page["next"].as_str() else {
            return Ok(all);
        };
        after = format!("&after={}", percent_encoded(next));
    }
}

fn entity_of<T: DeserializeOwned>(mut entity: Value) -> Result<T, CommandError> {
    if let Some(fields) = entity.as_object_mut() {
        fields.retain(|name, _| !READ_ONLY_FIELDS.contains(&name.as_str()));
    }
    let entity = serde_json::from_value(entity);
    Ok(entity.map_err(AdminClientError::Unreadable)?)
}

fn import(admin: &str, files: &[PathBuf]) -> Result<String, CommandError> {
    let client = admin_client(admin)?;
    let file = load_parts(files).map_err(CommandError::Configuration)?;
    let mut report = ImportReport::default();
    for prompt in &file.prompts {
        report.put(&client, PROMPTS, &prompt.full_name(), prompt)?;
    }
    // These refer to the prompts.
    for deployment in &file.prompt_deployments {
        report.put(&client, DEPLOYMENTS, &deployment.full_name(), deployment)?;
    }
    let unchanged = report.unchanged;
    Ok(format!("{}{unchanged} unchanged\n", report.lines))
}

#[derive(Debug, Default)]
struct ImportReport {
    lines: String,
    unchanged: usize,
}

impl ImportReport {
    /// Creates or changes an entity, unless the node has the same.
    fn put<T: Serialize + DeserializeOwned + PartialEq>(
        &mut self,
        client: &AdminClient<'_>,
        kind: &str,
        name: &str,
        entity: &T,
    ) -> Result<(), CommandError> {
        let path = format!("{kind}/{}", percent_encoded(name));
        let known = match client.send(Method::GET, &path, None) {
            Ok(known) => Some(entity_of::<T>(known)?),
            Err(AdminClientError::Refused { status: 404, .. }) => None,
            Err(error) => return Err(error.into()),
        };
        if known.as_ref() == Some(entity) {
            self.unchanged += 1;
            return Ok(());
        }
        let written = client.send(Method::PUT, &path, Some(&json!(entity)));
        written
            .map_err(|error| CommandError::CheckFailed(format!("{}{name}: {error}", self.lines)))?;
        let action = if known.is_some() {
            "changed"
        } else {
            "created"
        };
        self.lines.push_str(&format!("{action} {name}\n"));
        Ok(())
    }
}
