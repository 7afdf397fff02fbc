//! The source file as a tree that records which values the import reads.
//!
//! Invariant: a value counts as read only if it is read as its actual type. Every
//! value that is not read gets a note.

mod include;
mod json;
mod notes;
mod yaml;

use std::cell::Cell;
use std::rc::Rc;

pub(crate) use include::litellm_files;
pub(crate) use json::json;
pub(crate) use notes::Notes;
pub(crate) use yaml::yaml;

use crate::ImportError;
use crate::amount::whole;

/// One value of the source.
#[derive(Debug)]
pub(crate) struct SourceNode {
    pub(crate) at: SourcePosition,
    pub(crate) value: Value,
    seen: Cell<bool>,
}

/// The position of a value in the source.
#[derive(Clone, Debug, Default)]
pub(crate) struct SourcePosition {
    /// The included file, with its number from 1.
    file: Option<(usize, Rc<str>)>,
    path: String,
    /// Line number from 1; 0 for the whole file.
    line: usize,
    /// Index among the values of its file, in source order.
    order: usize,
}

impl SourcePosition {
    #[cfg(test)]
    pub(crate) fn path(&self) -> &str {
        &self.path
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Value<T = SourceNode> {
    Null,
    Bool(bool),
    /// The digits as written.
    Number(String),
    Text(String),
    List(Vec<T>),
    Map(Vec<(String, T)>),
}

/// A value without its path.
#[derive(Clone, Debug)]
struct Bare {
    value: Value<Bare>,
    line: usize,
}

impl SourceNode {
    fn root(bare: Bare) -> Result<Self, ImportError> {
        let value = match bare.value {
            Value::Null => Value::Map(Vec::new()),
            value @ Value::Map(_) => value,
            _ => return Err(ImportError::NoMapping),
        };
        Ok(SourceNode::place(
            Bare { value, line: 0 },
            String::new(),
            &mut 0,
        ))
    }

    fn place(bare: Bare, path: String, count: &mut usize) -> Self {
        *count += 1;
        let order = *count;
        let line = bare.line;
        let value = match bare.value {
            Value::Null => Value::Null,
            Value::Bool(value) => Value::Bool(value),
            Value::Number(text) => Value::Number(text),
            Value::Text(text) => Value::Text(text),
            Value::List(items) => {
                let items = items.into_iter().enumerate();
                let placed = items.map(|(index, item)| {
                    SourceNode::place(item, format!("{path}[{index}]"), count)
                });
                Value::List(placed.collect())
            }
            Value::Map(entries) => {
                let dot = if path.is_empty() { "" } else { "." };
                let entries = entries.into_iter();
                let placed = entries.map(|(key, value)| {
                    let node = SourceNode::place(value, format!("{path}{dot}{key}"), count);
                    (key, node)
                });
                Value::Map(placed.collect())
            }
        };
        SourceNode {
            at: SourcePosition {
                file: None,
                path,
                line,
                order,
            },
            value,
            seen: Cell::new(false),
        }
    }

    /// Returns the field `name`; `None` if it is absent or null.
    pub(crate) fn field(&self, name: &str) -> Option<&SourceNode> {
        let Value::Map(entries) = &self.value else {
            return None;
        };
        let (_, node) = entries.iter().find(|(key, _)| key == name)?;
        if matches!(node.value, Value::Null) {
            node.seen.set(true);
            return None;
        }
        Some(node)
    }

    /// Returns the value as text. A number counts as text, so that a name such as
    /// `3.5` needs no quotes.
    pub(crate) fn as_text(&self) -> Option<&str> {
        let (Value::Text(text) | Value::Number(text)) = &self.value else {
            return None;
        };
        self.seen.set(true);
        Some(text)
    }

    /// Returns the value as a number, with the digits of the source.
    pub(crate) fn as_number(&self) -> Option<&str> {
        match &self.value {
            Value::Number(text) => {
                self.seen.set(true);
                Some(text)
            }
            Value::Text(text) if text.trim().parse::<f64>().is_ok_and(f64::is_finite) => {
                self.seen.set(true);
                Some(text.trim())
            }
            _ => None,
        }
    }

    /// Returns the value as text without marking it as read.
    pub(crate) fn peek_text(&self) -> Option<&str> {
        match &self.value {
            Value::Text(text) | Value::Number(text) => Some(text),
            _ => None,
        }
    }

    /// Returns the text of a field without marking it as read.
    pub(crate) fn peek(&self, name: &str) -> Option<&str> {
        self.field(name)?.peek_text()
    }

    /// Returns the value at a path such as `client.allowed_origins`.
    pub(crate) fn find(&self, path: &str) -> Option<&SourceNode> {
        path.split('.').try_fold(self, SourceNode::field)
    }

    /// Marks the fields and everything below them as read.
    pub(crate) fn mark_read(&self, names: &[&str]) {
        let fields = names.iter().filter_map(|name| self.field(name));
        fields.for_each(SourceNode::mark_all_read);
    }

    pub(crate) fn text(&self, name: &str) -> Option<&str> {
        self.field(name)?.as_text()
    }

    pub(crate) fn number(&self, name: &str) -> Option<&str> {
        self.field(name)?.as_number()
    }

    /// Returns a field as a non-negative whole number.
    pub(crate) fn whole(&self, name: &str) -> Option<u64> {
        let node = self.field(name)?;
        let number = node.as_number().and_then(whole);
        if number.is_none() {
            node.seen.set(false);
        }
        number
    }

    pub(crate) fn flag(&self, name: &str) -> Option<bool> {
        let node = self.field(name)?;
        let Value::Bool(value) = node.value else {
            return None;
        };
        node.seen.set(true);
        Some(value)
    }

    /// Returns the items of a list; empty for other types.
    pub(crate) fn as_items(&self) -> &[SourceNode] {
        let Value::List(items) = &self.value else {
            return &[];
        };
        self.seen.set(true);
        items
    }

    pub(crate) fn items(&self, name: &str) -> &[SourceNode] {
        self.field(name).map_or(&[], SourceNode::as_items)
    }

    /// Returns the fields of a mapping; empty for other types.
    pub(crate) fn as_entries(&self) -> &[(String, SourceNode)] {
        let Value::Map(entries) = &self.value else {
            return &[];
        };
        self.seen.set(true);
        entries
    }

    pub(crate) fn entries(&self, name: &str) -> &[(String, SourceNode)] {
        self.field(name).map_or(&[], SourceNode::as_entries)
    }

    /// Returns the texts of a list field; `None` if the field is not a list.
    pub(crate) fn texts(&self, name: &str) -> Option<Vec<&str>> {
        let node = self.field(name)?;
        let Value::List(_) = node.value else {
            return None;
        };
        Some(
            node.as_items()
                .iter()
                .filter_map(SourceNode::as_text)
                .collect(),
        )
    }

    /// Returns the value as JSON without marking it as read.
    pub(crate) fn peek_json(&self) -> serde_json::Value {
        match &self.value {
            Value::Null => serde_json::Value::Null,
            Value::Bool(flag) => (*flag).into(),
            Value::Number(text) => text
                .parse()
                .ok()
                .or_else(|| text.parse::<f64>().ok().map(Into::into))
                .unwrap_or_else(|| text.as_str().into()),
            Value::Text(text) => text.as_str().into(),
            Value::List(items) => items.iter().map(Self::peek_json).collect(),
            Value::Map(entries) => entries
                .iter()
                .map(|(name, node)| (name, node.peek_json()))
                .collect(),
        }
    }

    /// Marks the value and everything below it as read.
    pub(crate) fn mark_all_read(&self) {
        self.seen.set(true);
        self.children().for_each(SourceNode::mark_all_read);
    }

    /// Replaces texts below this value. `change` gets the field's name and text.
    pub(crate) fn replace_texts(&mut self, change: &impl Fn(&str, &str) -> Option<String>) {
        match &mut self.value {
            Value::List(items) => items.iter_mut().for_each(|item| item.replace_texts(change)),
            Value::Map(entries) => {
                for (key, node) in entries {
                    let new = match &node.value {
                        Value::Text(text) => change(key, text),
                        _ => None,
                    };
                    match new {
                        Some(text) => node.value = Value::Text(text),
                        None => node.replace_texts(change),
                    }
                }
            }
            _ => {}
        }
    }

    /// Returns true if neither the value nor anything below it was read.
    fn is_untouched(&self) -> bool {
        !self.seen.get() && self.children().all(SourceNode::is_untouched)
    }

    /// The items of a list or the values of a mapping.
    fn children(&self) -> impl Iterator<Item = &SourceNode> {
        let (items, entries) = match &self.value {
            Value::List(items) => (items.as_slice(), &[][..]),
            Value::Map(entries) => (&[][..], entries.as_slice()),
            _ => (&[][..], &[][..]),
        };
        items.iter().chain(entries.iter().map(|(_, node)| node))
    }
}
