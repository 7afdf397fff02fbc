//! Collects the notes of an import, in source order.

use std::collections::HashSet;

use super::{SourceNode, SourcePosition};
use crate::Note;
use crate::secret::{EnvVariables, variable};

/// The notes for the operator, including the environment variables to set.
#[derive(Debug, Default)]
pub(crate) struct Notes {
    /// Each note with its sort key: the number of its file, and the position of its value in that file.
    all: Vec<((Option<usize>, usize), Note)>,
    pub(crate) env: EnvVariables,
}

/// The default note for a value that the import has not read.
const NONE: &str = "not imported: Tyr has no such setting";

/// Why a reference to an environment variable is not imported.
const VARIABLE: &str = "Tyr reads environment variables only for secrets and addresses";

impl Notes {
    /// Adds a note about a value, and marks everything below it as read.
    pub(crate) fn add(&mut self, node: &SourceNode, why: impl Into<String>) {
        node.mark_all_read();
        self.at(&node.at, why);
    }

    /// Adds a note without marking the value as read.
    pub(crate) fn at(&mut self, at: &SourcePosition, why: impl Into<String>) {
        let path = if at.path.is_empty() {
            "(the whole file)".to_owned()
        } else {
            at.path.clone()
        };
        let line = (at.line > 0).then_some(at.line);
        let why = why.into();
        let (number, file) = at
            .file
            .as_ref()
            .map(|(number, name)| (*number, name.to_string()))
            .unzip();
        let note = (
            (number, at.order),
            Note {
                file,
                path,
                line,
                why,
            },
        );
        self.all.push(note);
    }

    /// Adds a note that a value is not `what` (such as `an amount`), with the
    /// consequence `then`.
    pub(crate) fn add_invalid(&mut self, node: &SourceNode, what: &str, then: &str) {
        match variable(node) {
            Some(_) => self.add(node, format!("{VARIABLE}; {then}")),
            None => self.add(node, format!("expected {what}; {then}")),
        }
    }

    /// Adds a note for every value that the import has not read. `reason` returns the explanation for a path.
    /// A section without one is listed field by field, because the explanations may differ.
    pub(crate) fn add_unread(
        &mut self,
        node: &SourceNode,
        reason: &impl Fn(&str) -> Option<&'static str>,
    ) {
        let is_root = node.at.path.is_empty();
        let why = reason(&node.at.path);
        let is_leaf = node.children().next().is_none();
        if !is_root && node.is_untouched() && (why.is_some() || is_leaf) {
            match (why, variable(node)) {
                (Some(why), _) => self.at(&node.at, why),
                (None, Some(_)) => self.at(&node.at, format!("not imported: {VARIABLE}")),
                (None, None) => self.at(&node.at, NONE),
            }
            return;
        }
        for child in node.children() {
            self.add_unread(child, reason);
        }
    }

    /// Returns the notes in source order, without duplicates.
    pub(crate) fn in_order(mut self) -> Vec<Note> {
        let mut seen = HashSet::new();
        self.all.retain(|note| seen.insert(note.clone()));
        self.all.sort_by_key(|(order, _)| *order);
        self.all.into_iter().map(|(_, note)| note).collect()
    }
}
