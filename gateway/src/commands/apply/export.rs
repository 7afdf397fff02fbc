//! `tyr export`: stored entities as a file for `tyr apply`.

use gateway_admin::apply::Export;
use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_config::EntityKind;
use serde_json::{Map, Value};

use crate::commands::CommandError;
use crate::commands::node::{NodeArgs, query};
use crate::commands::prompts::yaml::{block, json};

const HEAD: &str = "# \"***\" keeps the stored secret. A key or token without a value keeps its value.\nversion: 1\n";

pub(crate) fn export(
    source: &Option<String>,
    node: &NodeArgs,
    client: &AdminClient<'_>,
) -> Result<String, CommandError> {
    let mut response = Vec::new();
    client.download(&query("/api/export", &[("source", source)]), &mut response)?;
    let response: Value =
        serde_json::from_slice(&response).map_err(AdminClientError::Unreadable)?;
    if let (Some(source), None) = (source, response["entities"].get(0)) {
        return Err(CommandError::CheckFailed(format!(
            "source '{source}' has no entities that you may read"
        )));
    }
    node.format(response, to_yaml)
}

fn to_yaml(export: Export) -> String {
    let mut file = Value::Null;
    for mut entity in export.entities {
        let path = entity.kind.as_str();
        let kind = EntityKind::from_path(path);
        let section = kind
            .and_then(EntityKind::section)
            .unwrap_or(std::slice::from_ref(&path));
        match section
            .iter()
            .fold(&mut file, |parent, name| &mut parent[*name])
        {
            Value::Array(list) => list.push(entity.body),
            absent if kind.is_some_and(EntityKind::is_single) => {
                if let Some(fields) = entity.body.as_object_mut() {
                    fields.remove("name");
                }
                *absent = entity.body;
            }
            absent => *absent = vec![entity.body].into(),
        }
    }
    HEAD.to_owned()
        + &file
            .as_object()
            .map(|sections| mapping(sections, 0))
            .unwrap_or_default()
}

fn mapping(fields: &Map<String, Value>, indent: usize) -> String {
    let margin = " ".repeat(indent);
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(name, _)| *name != "name");
    let mut text = String::new();
    for (name, value) in fields {
        let nested = match value {
            Value::Object(fields) if !fields.is_empty() => {
                format!("\n{}", mapping(fields, indent + 2))
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                format!("\n{}", list(items, indent + 2))
            }
            Value::String(word) if is_plain(word) => format!(" {word}\n"),
            Value::String(text) => format!(" {}\n", block(text, indent + 2)),
            other => format!(" {}\n", json(other)),
        };
        let name = if is_plain(name) {
            name.clone()
        } else {
            json(name)
        };
        text.extend([margin.as_str(), &name, ":", &nested]);
    }
    text
}

fn list(items: &[Value], indent: usize) -> String {
    let mut text = String::new();
    for item in items {
        let lines = match item {
            Value::Object(fields) if !fields.is_empty() => mapping(fields, indent + 2),
            other => json(other) + "\n",
        };
        text.extend([" ".repeat(indent).as_str(), "- ", lines.trim_start()]);
    }
    text
}

/// Returns true if YAML reads this as a text without quotes.
fn is_plain(word: &str) -> bool {
    const RESERVED: [&str; 10] = [
        "true", "false", "null", "yes", "no", "on", "off", "inf", "infinity", "nan",
    ];
    word.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && word
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-./".contains(letter))
        && !RESERVED.contains(&word.to_ascii_lowercase().as_str())
}
