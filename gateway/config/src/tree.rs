//! YAML as a tree in which every value knows its file and line.
//!
//! Numbers keep their text, so money never passes through a float.

mod parse;

use std::path::Path;
use std::sync::Arc;

use saphyr::Scalar;

pub(crate) use self::parse::parse;
use crate::problem::{FieldPath, Finding, PathSegment, Problem};

/// A value and its location.
#[derive(Clone, Debug)]
pub struct ConfigNode {
    pub file: Arc<Path>,
    /// The line, counted from 1. For an entity from the store it is 0, and `file` holds the entity's name.
    pub line: u32,
    pub value: Value,
}

/// The content of a node.
#[derive(Clone, Debug)]
pub enum Value {
    Null,
    Bool(bool),
    /// A number as its original text, so that no digit is lost.
    Number(String),
    Text(String),
    List(Vec<ConfigNode>),
    Map(Vec<ConfigField>),
}

/// One field of a mapping.
#[derive(Clone, Debug)]
pub struct ConfigField {
    pub key: String,
    /// Line of the field's name.
    pub line: u32,
    pub node: ConfigNode,
}

impl ConfigNode {
    /// Returns the original text of a string or number, or `None` for other values.
    pub fn text(&self) -> Option<String> {
        match &self.value {
            Value::Text(text) | Value::Number(text) => Some(text.clone()),
            _ => None,
        }
    }

    /// The field `name`, when this is a mapping that has it.
    pub fn entry(&self, name: &str) -> Option<&ConfigField> {
        match &self.value {
            Value::Map(entries) => entries.iter().find(|entry| entry.key == name),
            _ => None,
        }
    }

    /// A problem with the field at `path`, located at the deepest part of the
    /// path that exists.
    pub(crate) fn problem(&self, path: &FieldPath, finding: impl Into<Finding>) -> Problem {
        let (file, line) = self.place(path);
        let path = match (line, self.line) {
            (0, 0) => path.pointer(),
            (0, _) => path.within_item().pointer(),
            _ => self.within_file(path).to_string(),
        };
        Problem {
            line,
            path,
            ..Problem::of_file(&file, finding)
        }
    }

    /// Returns the file and line of the field at `path`, or of its nearest ancestor that exists.
    pub(crate) fn place(&self, path: &FieldPath) -> (Arc<Path>, u32) {
        let mut node = self;
        let mut line = node.line;
        for step in path.segments() {
            let Some((below, at)) = node.below(step) else {
                break;
            };
            (node, line) = (below, at);
        }
        (Arc::clone(&node.file), line)
    }

    /// Returns true if there is a field at `path`.
    pub(crate) fn has(&self, path: &FieldPath) -> bool {
        path.segments()
            .iter()
            .try_fold(self, |node, step| node.below(step).map(|(below, _)| below))
            .is_some()
    }

    /// Takes the field or item at `path` out of its mapping or list.
    pub(crate) fn remove(&mut self, path: &FieldPath) {
        let Some((last, above)) = path.segments().split_last() else {
            return;
        };
        let parent = above
            .iter()
            .try_fold(self, |node, step| match (step, &mut node.value) {
                (PathSegment::Key(name), Value::Map(entries)) => {
                    let entry = entries.iter_mut().find(|entry| entry.key == *name);
                    entry.map(|entry| &mut entry.node)
                }
                (PathSegment::Index(index), Value::List(items)) => items.get_mut(*index),
                _ => None,
            });
        match (parent.map(|node| &mut node.value), last) {
            (Some(Value::Map(entries)), PathSegment::Key(name)) => {
                entries.retain(|entry| entry.key != *name)
            }
            (Some(Value::List(items)), PathSegment::Index(index)) if *index < items.len() => {
                items.remove(*index);
            }
            _ => {}
        }
    }

    /// Returns a copy without the field `name`.
    pub(crate) fn without(&self, name: &str) -> Self {
        let value = match &self.value {
            Value::Map(entries) => Value::Map(
                entries
                    .iter()
                    .filter(|it| it.key != name)
                    .cloned()
                    .collect(),
            ),
            other => other.clone(),
        };
        Self {
            file: Arc::clone(&self.file),
            line: self.line,
            value,
        }
    }

    /// The names of the fields of a mapping.
    pub fn field_names(&self) -> impl Iterator<Item = &str> {
        let entries = match &self.value {
            Value::Map(entries) => entries.as_slice(),
            _ => &[],
        };
        entries.iter().map(|entry| entry.key.as_str())
    }

    /// Calls `see` with every text value and its path, but not with field names.
    pub fn for_each_text(&self, see: &mut impl FnMut(&FieldPath, &str)) {
        self.for_each_text_below(&FieldPath::root(), see);
    }

    pub fn for_each_text_below(&self, at: &FieldPath, see: &mut impl FnMut(&FieldPath, &str)) {
        match &self.value {
            Value::Text(text) => see(at, text),
            Value::List(items) => {
                for (index, item) in items.iter().enumerate() {
                    item.for_each_text_below(&at.index(index), see);
                }
            }
            Value::Map(entries) => {
                for entry in entries {
                    entry.node.for_each_text_below(&at.key(&entry.key), see);
                }
            }
            Value::Null | Value::Bool(_) | Value::Number(_) => {}
        }
    }

    /// The child that `step` leads to, and its line.
    fn below(&self, step: &PathSegment) -> Option<(&ConfigNode, u32)> {
        match (step, &self.value) {
            (PathSegment::Key(name), _) => self.entry(name).map(|entry| (&entry.node, entry.line)),
            (PathSegment::Index(index), Value::List(items)) => {
                items.get(*index).map(|item| (item, item.line))
            }
            _ => None,
        }
    }

    /// Returns `path` with its list position counted within the item's own file. In a configuration
    /// directory, top-level lists are joined from several files.
    fn within_file(&self, path: &FieldPath) -> FieldPath {
        let [
            PathSegment::Key(section),
            PathSegment::Index(index),
            rest @ ..,
        ] = path.segments()
        else {
            return path.clone();
        };
        let Some(Value::List(items)) = self.entry(section).map(|entry| &entry.node.value) else {
            return path.clone();
        };
        let Some(item) = items.get(*index) else {
            return path.clone();
        };
        // The items of one file are adjacent. A binary search keeps a list with a problem in each item fast.
        let first = items[..*index].partition_point(|other| other.file != item.file);
        let start = FieldPath::root().key(section).index(index - first);
        rest.iter().fold(start, |path, step| match step {
            PathSegment::Key(name) => path.key(name),
            PathSegment::Index(index) => path.index(*index),
        })
    }

    /// Converts the value to JSON, for validation by the schema. Numbers beyond 64 bits lose digits
    /// here.
    pub fn to_json(&self) -> serde_json::Value {
        use serde_json::Value as Json;
        match &self.value {
            Value::Null => Json::Null,
            Value::Bool(value) => Json::Bool(*value),
            Value::Number(text) => number(text).unwrap_or_else(|| Json::String(text.clone())),
            Value::Text(text) => Json::String(text.clone()),
            Value::List(items) => items.iter().map(ConfigNode::to_json).collect(),
            Value::Map(entries) => entries
                .iter()
                .map(|entry| (entry.key.clone(), entry.node.to_json()))
                .collect::<serde_json::Map<_, _>>()
                .into(),
        }
    }
}

/// Converts a YAML number to JSON. Infinities become `None`.
pub(crate) fn number(text: &str) -> Option<serde_json::Value> {
    if let Ok(value) = text.parse::<u64>() {
        return Some(value.into());
    }
    match Scalar::parse_from_cow(text.into()) {
        Scalar::Integer(value) => Some(value.into()),
        Scalar::FloatingPoint(value) => {
            serde_json::Number::from_f64(value.into_inner()).map(Into::into)
        }
        _ => None,
    }
}
