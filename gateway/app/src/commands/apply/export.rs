//! `tyr export`: stored entities as a file for `tyr apply`.

use gateway_admin::apply::Export;
use gateway_admin::client::AdminClientError;
use gateway_config::{EntityKind, yaml_writer};
use serde_json::Value;

use crate::commands::CommandError;
use crate::commands::node::{NodeClient, query};

const HEAD: &str = "# \"***\" keeps the stored secret. A key or token without a value keeps its value.\nversion: 1\n";

pub(crate) fn export(
    source: &Option<String>,
    node: &NodeClient<'_>,
) -> Result<String, CommandError> {
    let mut response = Vec::new();
    node.api
        .download(&query("/api/export", &[("source", source)]), &mut response)?;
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
    HEAD.to_owned() + &yaml_writer::document(&file)
}
