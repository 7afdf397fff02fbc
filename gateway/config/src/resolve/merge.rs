//! Merges the entities of the API into the lists of a file, except virtual keys.
//!
//! In the merged tree, an entity of the API is an item in line 0 of a file named
//! `api: kind/name`, so problems refer to it in the same way as to a line.
//!
//! An edge site merges the entities of its hub in the same way. It leaves out those that it has
//! rejected, and those that a definition of its own replaces.

use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::Document;
use crate::entities::{EntityIndex, EntityKind, RecordKind};
use crate::file::{ConfigFile, Governance};
use crate::problem::{FieldPath, Problem, api_place};
use crate::tree::{ConfigField, ConfigNode, Value};

/// Virtual keys are not part of the base, so the section is left out.
const LEFT_OUT: &str = "virtual_keys";

/// Returns the document to resolve the base from.
///
/// # Errors
/// Reports stored entities that this version cannot deserialize.
pub(super) fn merge(document: &Document, api: &EntityIndex) -> Result<Document, Vec<Problem>> {
    let mut merge = Merge {
        tree: without_keys(&document.tree),
        own: &document.file,
        api,
        problems: Vec::new(),
    };
    let from = &document.file;
    let mut file = ConfigFile {
        version: from.version,
        revision: from.revision.clone(),
        server: from.server.clone(),
        admin: from.admin.clone(),
        store: from.store.clone(),
        retention: from.retention.clone(),
        encryption: from.encryption.clone(),
        providers: from.providers.clone(),
        models: from.models.clone(),
        customers: from.customers.clone(),
        teams: from.teams.clone(),
        virtual_keys: Vec::new(),
        routing_rules: from.routing_rules.clone(),
        prompts: from.prompts.clone(),
        prompt_deployments: from.prompt_deployments.clone(),
        mcp: from.mcp.clone(),
        mcp_servers: from.mcp_servers.clone(),
        mcp_tool_groups: from.mcp_tool_groups.clone(),
        governance: from.governance.clone(),
        telemetry: from.telemetry.clone(),
        alerts: from.alerts.clone(),
        cluster: from.cluster.clone(),
        catalogue: from.catalogue.clone(),
        hub: from.hub.clone(),
        guardrails: from.guardrails.clone(),
        access_profiles: from.access_profiles.clone(),
        sites: from.sites.clone(),
        site: from.site.clone(),
    };
    for kind in EntityKind::ALL {
        if kind.is_base() {
            merge.add(kind, &mut file);
        }
    }
    merge.add_hub_governance(&mut file);
    if !merge.problems.is_empty() {
        return Err(merge.problems);
    }
    Ok(Document {
        file,
        tree: merge.tree,
        pending: Vec::new(),
        ignored: Vec::new(),
    })
}

struct Merge<'a> {
    tree: ConfigNode,
    own: &'a ConfigFile,
    api: &'a EntityIndex,
    problems: Vec<Problem>,
}

impl Merge<'_> {
    fn add_hub_governance(&mut self, file: &mut ConfigFile) {
        let Some((name, stored)) = self.api.all_stored(RecordKind::HubGovernance).next() else {
            return;
        };
        if self.api.bundle().excludes(RecordKind::HubGovernance, name) {
            return;
        }
        let mut hub: Governance = match serde_json::from_str(&stored.body) {
            Ok(hub) => hub,
            Err(error) => {
                return self
                    .problems
                    .push(unreadable(api_place("governance", name), &error));
            }
        };
        if let Some(users) = &mut hub.users
            && let Some(jwt) = self.api.bundle().jwt()
        {
            users.jwt = Some(jwt.clone());
        }
        let users = match (file.governance.users.take(), hub.users) {
            (Some(own), Some(limits)) => Some(own.with_limits_of(limits)),
            (own, of_hub) => own.or(of_hub),
        };
        file.governance = Governance { users, ..hub };
    }

    /// Adds the entities of a kind to their list, both typed and in the tree.
    fn add(&mut self, kind: EntityKind, file: &mut ConfigFile) {
        let Self { api, own, .. } = *self;
        let hub_kind =
            (own.site.is_some() && kind.is_sent_to_sites()).then(|| kind.kind_in_bundle());
        let of_api = api.all_stored(kind).filter(|(name, _)| {
            own.site.is_none()
                || hub_kind != Some(kind.into()) && api.file_entity(kind, name).is_none()
        });
        let of_hub = hub_kind.into_iter().flat_map(|hub_kind| {
            api.all_stored(hub_kind).filter(move |(name, _)| {
                !api.bundle().excludes(hub_kind, name) && !api.is_replaced_at_site(own, kind, name)
            })
        });
        for (name, stored) in of_api.chain(of_hub) {
            let place = api_place(kind.path(), name);
            match kind.add_to(file, &stored.body) {
                Ok(()) => {
                    let section = kind.section().unwrap_or_default();
                    append(&mut self.tree, section, placeholder(&place));
                }
                Err(error) => self.problems.push(unreadable(place, &error)),
            }
        }
    }
}

fn unreadable(file: PathBuf, error: &serde_json::Error) -> Problem {
    Problem {
        file,
        line: 0,
        path: String::new(),
        message: format!("this version of Tyr cannot read the entity: {error}"),
    }
}

/// The item in the tree that represents an entity of the API.
fn placeholder(place: &Path) -> ConfigNode {
    ConfigNode {
        file: Arc::from(place),
        line: 0,
        value: Value::Map(Vec::new()),
    }
}

fn without_keys(tree: &ConfigNode) -> ConfigNode {
    let value = match &tree.value {
        Value::Map(entries) => {
            let kept = entries.iter().filter(|entry| entry.key != LEFT_OUT);
            Value::Map(kept.cloned().collect())
        }
        other => other.clone(),
    };
    ConfigNode {
        file: Arc::clone(&tree.file),
        line: tree.line,
        value,
    }
}

/// Appends to the list at `section`, which is created if it is missing.
fn append(tree: &mut ConfigNode, section: &[&str], item: ConfigNode) {
    let (file, line) = tree.place(&FieldPath::root());
    let mut node = tree;
    for (depth, name) in section.iter().enumerate() {
        if !matches!(node.value, Value::Map(_)) {
            node.value = Value::Map(Vec::new());
        }
        let Value::Map(entries) = &mut node.value else {
            return;
        };
        let at = entries.iter().position(|entry| entry.key == *name);
        let at = at.unwrap_or_else(|| {
            let value = match depth + 1 == section.len() {
                true => Value::List(Vec::new()),
                false => Value::Map(Vec::new()),
            };
            entries.push(ConfigField {
                key: (*name).to_owned(),
                line,
                node: ConfigNode {
                    file: Arc::clone(&file),
                    line,
                    value,
                },
            });
            entries.len() - 1
        });
        node = &mut entries[at].node;
    }
    if let Value::List(items) = &mut node.value {
        items.push(item);
    }
}
