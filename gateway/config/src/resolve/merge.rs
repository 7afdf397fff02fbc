//! Merges the entities of the API into the lists of a file, except virtual keys.
//!
//! In the merged tree, an entity of the API is an item in line 0 of a file named
//! `api: kind/name`, so problems refer to it in the same way as to a line.
//!
//! An edge site merges the entities of its hub in the same way. It leaves out those that it has
//! rejected, and those that a definition of its own replaces.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use super::Document;
use crate::file::{ConfigFile, Governance};
use crate::index::{EntityIndex, EntityKind, RecordKind};
use crate::problem::{Cause, FieldPath, Problem, api_place};
use crate::tree::{ConfigField, ConfigNode, Value};

/// Returns `document` with the stored entities merged in, and without any virtual keys.
///
/// # Errors
/// Reports stored entities that this version cannot deserialize.
pub(super) fn merge(document: &Document, api: &EntityIndex) -> Result<Document, Vec<Problem>> {
    let Document { mut file, tree, .. } = document.without_keys();
    let mut merge = Merge {
        tree,
        own: &document.file,
        api,
        problems: Vec::new(),
    };
    for kind in EntityKind::ALL {
        if kind.is_base() {
            merge.remove_replaced(kind, &mut file);
            merge.add(kind, &mut file);
        }
    }
    merge.add_hub_governance(&mut file);
    merge.check_file_keys(document);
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

/// Warns of entities in the file that have no effect, because `tyr apply` has moved them to the store. There
/// is one warning for each kind.
pub(super) fn replacement_warnings(document: &Document, api: &EntityIndex) -> Vec<Problem> {
    let warnings = EntityKind::ALL.into_iter().filter_map(|kind| {
  let replaced = replaced_positions(api, kind);
  let message = format!("has no effect, because `tyr apply` has moved it to the store; remove it (this list has {} such entries)", replaced.len());
  Some(document.problem(&kind.item_path(*replaced.first()?), message))
 });
    warnings.collect()
}

fn replaced_positions(api: &EntityIndex, kind: EntityKind) -> BTreeSet<usize> {
    api.file_entities(kind)
        .filter(|(name, _)| api.replaces_file(kind, name))
        .map(|(_, file_entity)| file_entity.index)
        .collect()
}

struct Merge<'a> {
    tree: ConfigNode,
    own: &'a ConfigFile,
    api: &'a EntityIndex,
    problems: Vec<Problem>,
}

impl Merge<'_> {
    fn remove_replaced(&mut self, kind: EntityKind, file: &mut ConfigFile) {
        for index in replaced_positions(self.api, kind).into_iter().rev() {
            kind.remove_from(file, index);
            self.tree.remove(&kind.item_path(index));
        }
    }

    /// Reports keys of the file that conflict with entities from `tyr apply`: a stored key has the same name,
    /// or the key's access profile has moved to the store without it.
    fn check_file_keys(&mut self, document: &Document) {
        let kind = EntityKind::VirtualKey;
        for (index, key) in document.file.virtual_keys.iter().enumerate() {
            if self.api.replaces_file(kind, &key.name) {
                continue;
            }
            let profile = key.access_profile.as_deref();
            let message = if self.api.is_applied(kind, &key.name) {
                format!(
                    "is also applied as {}",
                    api_place(kind.path(), &key.name).display()
                )
            } else if profile
                .is_some_and(|name| self.api.replaces_file(EntityKind::AccessProfile, name))
            {
                "must move to the store together with its access profile".to_owned()
            } else {
                continue;
            };
            self.problems.push(document.problem(
                &kind.item_path(index),
                Cause::ConflictWithStore.with_message(message),
            ));
        }
    }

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
                    .push(unreadable(&api_place("governance", name), &error));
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
        // A site's own issuer replaces the hub's issuer of the same name.
        let mut issuers = std::mem::take(&mut file.governance.issuers);
        for issuer in self.api.bundle().issuers() {
            if issuers.iter().all(|own| own.name != issuer.name) {
                issuers.push(issuer.clone());
            }
        }
        file.governance = Governance {
            users,
            issuers,
            ..hub
        };
    }

    fn is_in_file(&self, kind: EntityKind, name: &str) -> bool {
        self.api.file_entity(kind, name).is_some() && !self.api.replaces_file(kind, name)
    }

    /// Adds the stored entities of a kind to both the typed file and the tree.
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
                Ok(()) if kind.is_single() && self.is_in_file(kind, name) => {
                    let message = format!("is also stored as {}", place.display());
                    let finding = Cause::ConflictWithStore.with_message(message);
                    let problem = self.tree.problem(&kind.item_path(0), finding);
                    self.problems.push(problem);
                }
                Ok(()) => append(&mut self.tree, kind, placeholder(&place)),
                Err(error) => self.problems.push(unreadable(&place, &error)),
            }
        }
    }
}

fn unreadable(place: &Path, error: &serde_json::Error) -> Problem {
    let message = format!("this version of Tyr cannot read the entity: {error}");
    Problem::of_file(place, message)
}

/// Returns an empty tree item that stands for a stored entity, so that problems can point to it.
fn placeholder(place: &Path) -> ConfigNode {
    ConfigNode {
        file: Arc::from(place),
        line: 0,
        value: Value::Map(Vec::new()),
    }
}

/// Appends to the section of a kind, which is created if it is missing.
fn append(tree: &mut ConfigNode, kind: EntityKind, item: ConfigNode) {
    let section = kind.section().unwrap_or_default();
    if kind.is_single() {
        tree.remove(&kind.item_path(0));
    }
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
            let node = if kind.is_single() && depth + 1 == section.len() {
                item.clone()
            } else {
                ConfigNode {
                    file: Arc::clone(&file),
                    line,
                    value: Value::List(Vec::new()),
                }
            };
            entries.push(ConfigField {
                key: (*name).to_owned(),
                line: node.line,
                node,
            });
            entries.len() - 1
        });
        node = &mut entries[at].node;
    }
    if let Value::List(items) = &mut node.value {
        items.push(item);
    }
}
