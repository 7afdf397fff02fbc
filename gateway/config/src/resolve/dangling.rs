//! Dangling references: names in stored entities that this node does not have.
//!
//! A write or a reload must not create one. They arise when the file changes between two starts, or differs
//! between nodes. The entity then stays in use, and the name matches nothing, so it grants nothing. Only an
//! entity that would escape its parent is left out: a model without its provider, a team without its
//! customer, and a virtual key without its team or customer.
//!
//! An unsafe setting that an earlier release has stored is tolerated and reported in the same way.
//!
//! For example, a stored key allows the providers `a` and `b`, and the node restarts with a file that
//! lacks `b`. The key keeps working for `a`, and the node reports one dangling reference. Later edits
//! of that key may keep `b`, but an edit that adds the unknown provider `c` is refused.

use std::sync::Arc;

use rpds::RedBlackTreeMapSync;

use super::unknown_name::unknown;
use super::{Checks, EntityNames};
use crate::index::EntityKind;
use crate::problem::{FieldPath, Finding, Problem};

/// A dangling reference: a field that names something that does not exist, such as a removed provider.
#[derive(Clone, Debug)]
pub struct Dangling {
    name: String,
    problem: Problem,
}

/// Decides which dangling references, that is, names of things that do not exist, are not errors.
#[derive(Clone, Copy, Debug)]
pub enum Tolerate<'a> {
    /// Tolerates only the listed references, which the running configuration already has. They must not
    /// block unrelated changes.
    Known(&'a [Dangling]),
    /// Tolerates every dangling reference of an entity that is already stored.
    All,
    /// Tolerates dangling references in the file too, because the file is only a part of the
    /// configuration.
    Any,
}

/// The fields of a running configuration that name things that do not exist.
#[derive(Clone, Debug, Default)]
pub struct DanglingReferences {
    base: Arc<[Dangling]>,
    keys: RedBlackTreeMapSync<Arc<str>, Vec<Dangling>>,
}

impl Dangling {
    /// Returns true if `known` has the same reference from the same entity. The position within the
    /// entity is ignored, because other edits shift it.
    fn is_among(&self, known: &[Dangling]) -> bool {
        known
            .iter()
            .any(|it| it.name == self.name && it.problem.file == self.problem.file)
    }
}

impl Tolerate<'_> {
    pub const NONE: Self = Tolerate::Known(&[]);
}

impl DanglingReferences {
    /// Returns true if no field names something that does not exist.
    pub fn is_empty(&self) -> bool {
        self.base.is_empty() && self.keys.is_empty()
    }

    pub(crate) fn in_base(&self) -> &[Dangling] {
        &self.base
    }

    pub fn problems(&self) -> impl Iterator<Item = &Problem> {
        let in_keys = self.keys.values().flatten();
        self.base
            .iter()
            .chain(in_keys)
            .map(|dangling| &dangling.problem)
    }

    pub fn in_key(&self, name: &str) -> &[Dangling] {
        self.keys.get(name).map_or(&[], Vec::as_slice)
    }

    pub(super) fn key_names(&self) -> impl Iterator<Item = &Arc<str>> {
        self.keys.keys()
    }

    pub(super) fn set_base(&mut self, found: Vec<Dangling>) {
        log_new(&found, &self.base);
        self.base = found.into();
    }

    pub fn set_key(&mut self, name: &str, found: &[Dangling]) {
        log_new(found, self.in_key(name));
        if found.is_empty() {
            self.keys.remove_mut(name);
        } else {
            self.keys.insert_mut(name.into(), found.to_vec());
        }
    }
}

fn log_new(found: &[Dangling], known: &[Dangling]) {
    for Dangling { problem, .. } in found.iter().filter(|it| !it.is_among(known)) {
        tracing::warn!(%problem, "a stored entity cannot be used as it is written");
    }
}

impl Checks<'_> {
    /// Reports a missing name that an edge site needs. `missing` would ignore it, because most names
    /// that a site lacks are just outside its scope.
    pub(super) fn missing_at_site(&mut self, path: &FieldPath, name: &str, message: String) {
        let problem = self.found(path, message);
        self.dangling.push(Dangling {
            name: name.to_owned(),
            problem,
        });
    }

    /// Reports a setting that is certainly wrong or unsafe. An entity that is already stored with it still
    /// loads, and the operator is told of the problem. The caller must therefore resolve the setting to
    /// something harmless.
    pub(super) fn unsafe_setting(&mut self, path: &FieldPath, message: impl Into<String>) {
        let message = message.into();
        let found = Dangling {
            name: message.clone(),
            problem: self.found(path, message),
        };
        let is_stored = self.is_of_api(path)
            && match self.tolerate {
                Tolerate::Known(known) => self.is_site || found.is_among(known),
                Tolerate::All | Tolerate::Any => true,
            };
        if is_stored {
            self.dangling.push(found);
        } else {
            self.problems.push(found.problem);
        }
    }

    /// Like [`Self::missing`], with a message that suggests the most similar known name.
    pub(super) fn missing_name(
        &mut self,
        path: &FieldPath,
        kind: EntityKind,
        name: &str,
        known: impl Iterator<Item = impl AsRef<str>>,
    ) -> bool {
        self.missing(path, name, unknown(kind, name, known))
    }

    /// Checks a reference to a provider. Returns true if it exists.
    pub(super) fn check_provider(
        &mut self,
        names: &EntityNames,
        path: &FieldPath,
        name: &str,
    ) -> bool {
        let exists = names.has_provider(name);
        if !exists {
            let finding = unknown(EntityKind::Provider, name, names.provider_names());
            self.missing_provider(names, path, name, finding);
        }
        exists
    }

    /// Reports `name` unless it is a model, a `provider/model` name or an alias.
    pub(super) fn check_model(&mut self, names: &EntityNames, path: &FieldPath, name: &str) {
        if !names.has_bare(name) && !names.has_alias(name) && !names.has_qualified(name) {
            let known = names.bare_names().chain(names.alias_names());
            self.missing_name(path, EntityKind::Model, name, known);
        }
    }

    /// Like [`Self::missing`] for `provider` or `provider/model`, unless sites define that provider.
    pub(super) fn missing_provider(
        &mut self,
        names: &EntityNames,
        path: &FieldPath,
        name: &str,
        finding: Finding,
    ) {
        let provider = name.split_once('/').map_or(name, |(provider, _)| provider);
        if !names.local_providers.contains(provider) {
            self.missing(path, name, finding);
        }
    }

    /// Reports that the field at `path` refers to `name`, which does not exist. Returns true if that is
    /// tolerated. The caller must then resolve the entity so that the missing name grants it no access.
    pub(super) fn missing(&mut self, path: &FieldPath, name: &str, finding: Finding) -> bool {
        if self.is_site && self.is_of_api(path) {
            return true;
        }
        let found = Dangling {
            name: name.to_owned(),
            problem: self.found(path, finding),
        };
        let is_tolerated = self.is_site
            || match self.tolerate {
                Tolerate::Known(known) => found.is_among(known),
                Tolerate::All => self.is_of_api(path),
                Tolerate::Any => true,
            };
        if is_tolerated {
            self.dangling.push(found)
        } else {
            self.problems.push(found.problem)
        }
        is_tolerated
    }
}
