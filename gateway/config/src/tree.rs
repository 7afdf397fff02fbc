//! YAML as a tree in which every value knows its file and line.
//!
//! Constructs that YAML would resolve silently are refused with their line:
//! duplicate fields, anchors and aliases, merge keys, tags, a second document,
//! and nesting deeper than `MAX_DEPTH`. Numbers keep their text, so money never
//! passes through a float.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;

use saphyr::Scalar;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput, Tag};

use crate::encoding::yaml_error;
use crate::problem::{FieldPath, PathSegment, Problem};

/// Deepest nesting that is read; the format itself needs less than ten.
const MAX_DEPTH: usize = 64;

/// A value and its location.
#[derive(Clone, Debug)]
pub struct ConfigNode {
    pub file: Arc<Path>,
    /// From 1; 0 in an entity of the API, which `file` names.
    pub line: u32,
    pub value: Value,
}

/// The content of a node.
#[derive(Clone, Debug)]
pub enum Value {
    Null,
    Bool(bool),
    /// As written.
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
    /// A text or a number, as written.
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
    pub(crate) fn problem(&self, path: &FieldPath, message: impl Into<String>) -> Problem {
        let (file, line) = self.place(path);
        let path = match (line, self.line) {
            (0, 0) => path.pointer(),
            (0, _) => path.within_item().pointer(),
            _ => self.within_file(path).to_string(),
        };
        Problem {
            file: file.to_path_buf(),
            line,
            path,
            message: message.into(),
        }
    }

    /// File and line of the field at `path`: of its name, where it has one.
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
        let parent = above.iter().try_fold(self, |node, step| match step {
            PathSegment::Key(name) => match &mut node.value {
                Value::Map(entries) => {
                    let entry = entries.iter_mut().find(|entry| entry.key == *name);
                    entry.map(|entry| &mut entry.node)
                }
                _ => None,
            },
            PathSegment::Index(index) => match &mut node.value {
                Value::List(items) => items.get_mut(*index),
                _ => None,
            },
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

    /// `path` with its list position counted within the file that holds the
    /// item: in a directory, top-level lists are joined from several files.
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
        let own = items[..*index]
            .iter()
            .filter(|other| other.file == item.file)
            .count();
        let start = FieldPath::root().key(section).index(own);
        rest.iter().fold(start, |path, step| match step {
            PathSegment::Key(name) => path.key(name),
            PathSegment::Index(index) => path.index(*index),
        })
    }

    /// The value as JSON, for validation by the schema. Only here do numbers
    /// beyond 64 bits lose digits.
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

/// Reads one file's text. `Err` holds everything that is wrong with it.
pub(crate) fn parse(file: &Arc<Path>, text: &str) -> Result<ConfigNode, Vec<Problem>> {
    let mut builder = Builder::new(Arc::clone(file));
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // The parser ends a last line without a line break itself, and counts it.
    let last_line = lines_in(text);
    let line_at = |marker: &Marker| line_of(marker.line().min(last_line));
    let mut parser = Parser::new(StrInput::new(text));
    while let Some(event) = parser.next_event() {
        match event {
            Ok((Event::StreamEnd, _)) => break,
            Ok((event, span)) => {
                if !builder.take(event, line_at(&span.start)) {
                    break;
                }
            }
            Err(error) => {
                let line = line_at(error.marker());
                builder.report(line, yaml_error(text, error.marker().line(), error.info()));
                break;
            }
        }
    }
    builder.finish()
}

fn lines_in(text: &str) -> usize {
    text.replace("\r\n", "\n").matches(['\n', '\r']).count() + 1
}

fn line_of(line: usize) -> u32 {
    u32::try_from(line).unwrap_or(u32::MAX).max(1)
}

/// A collection that is still open.
enum Open {
    List {
        line: u32,
        items: Vec<ConfigNode>,
    },
    Map {
        line: u32,
        entries: Vec<ConfigField>,
        /// Lines of the names so far.
        seen: HashMap<String, u32>,
        /// A name whose value is still to come.
        pending: Option<(String, u32)>,
    },
}

/// Turns the parser's events into the tree.
struct Builder {
    file: Arc<Path>,
    open: Vec<Open>,
    root: Option<ConfigNode>,
    documents: usize,
    problems: Vec<Problem>,
}

impl Builder {
    fn new(file: Arc<Path>) -> Self {
        Builder {
            file,
            open: Vec::new(),
            root: None,
            documents: 0,
            problems: Vec::new(),
        }
    }

    /// Takes one event; `false` when reading on makes no sense.
    fn take(&mut self, event: Event<'_>, line: u32) -> bool {
        match event {
            Event::DocumentStart(_) => return self.start_document(line),
            Event::Alias(_) => {
                self.report(
                    line,
                    "aliases (`*name`) are not supported: write the value out",
                );
                self.add(line, Value::Null);
            }
            Event::Scalar(text, style, anchor, tag) => {
                self.refuse_extras(line, anchor, tag.as_deref());
                self.scalar(line, &text, style);
            }
            Event::SequenceStart(anchor, tag) => {
                self.refuse_extras(line, anchor, tag.as_deref());
                self.open.push(Open::List {
                    line,
                    items: Vec::new(),
                });
                return self.depth_holds(line);
            }
            Event::MappingStart(anchor, tag) => {
                self.refuse_extras(line, anchor, tag.as_deref());
                self.open.push(Open::Map {
                    line,
                    entries: Vec::new(),
                    seen: HashMap::new(),
                    pending: None,
                });
                return self.depth_holds(line);
            }
            Event::SequenceEnd | Event::MappingEnd => self.close(),
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentEnd => {}
        }
        true
    }

    fn start_document(&mut self, line: u32) -> bool {
        self.documents += 1;
        if self.documents > 1 {
            self.report(
                line,
                "a second document (`---`) in one file is not supported",
            );
        }
        self.documents == 1
    }

    fn depth_holds(&mut self, line: u32) -> bool {
        let holds = self.open.len() <= MAX_DEPTH;
        if !holds {
            self.report(line, format!("nested deeper than {MAX_DEPTH} levels"));
        }
        holds
    }

    fn refuse_extras(&mut self, line: u32, anchor: usize, tag: Option<&Tag>) {
        if anchor != 0 {
            self.report(
                line,
                "anchors (`&name`) are not supported: write the value out",
            );
        }
        if tag.is_some() {
            self.report(line, "tags (`!name`) are not supported");
        }
    }

    fn scalar(&mut self, line: u32, text: &str, style: ScalarStyle) {
        if let Some(Open::Map {
            pending: pending @ None,
            seen,
            ..
        }) = self.open.last_mut()
        {
            *pending = Some((text.to_owned(), line));
            let earlier = seen.get(text).copied();
            seen.entry(text.to_owned()).or_insert(line);
            if text == "<<" {
                self.report(
                    line,
                    "merge keys (`<<`) are not supported: write the fields out",
                );
            } else if let Some(earlier) = earlier {
                let message =
                    format!("duplicate field `{text}`, already defined in line {earlier}");
                self.report(line, message);
            }
            return;
        }
        self.add(line, typed(text, style));
    }

    fn close(&mut self) {
        match self.open.pop() {
            Some(Open::List { line, items }) => self.add(line, Value::List(items)),
            Some(Open::Map { line, entries, .. }) => self.add(line, Value::Map(entries)),
            None => {}
        }
    }

    /// Puts a finished value where it belongs.
    fn add(&mut self, line: u32, value: Value) {
        let node = ConfigNode {
            file: Arc::clone(&self.file),
            line,
            value,
        };
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(Open::List { items, .. }) => items.push(node),
            Some(Open::Map {
                entries, pending, ..
            }) => match pending.take() {
                Some((key, line)) => {
                    // The first one stays; the second was reported by its name.
                    if key != "<<" && entries.iter().all(|entry| entry.key != key) {
                        entries.push(ConfigField { key, line, node });
                    }
                }
                None => {
                    self.report(line, "a field's name must be plain text");
                    self.skip_value(line);
                }
            },
        }
    }

    /// Discards the next value, which belongs to a refused name. Values under
    /// `<<` are dropped.
    fn skip_value(&mut self, line: u32) {
        if let Some(Open::Map { pending, .. }) = self.open.last_mut() {
            *pending = Some(("<<".to_owned(), line));
        }
    }

    fn report(&mut self, line: u32, message: impl Into<String>) {
        let mut path = FieldPath::root();
        for open in &self.open {
            path = match open {
                Open::List { items, .. } => path.index(items.len()),
                Open::Map {
                    pending: Some((name, _)),
                    ..
                } => path.key(name),
                Open::Map { .. } => path,
            };
        }
        self.problems.push(Problem {
            file: self.file.to_path_buf(),
            line,
            path: path.to_string(),
            message: message.into(),
        });
    }

    fn finish(mut self) -> Result<ConfigNode, Vec<Problem>> {
        let root = self.root.take();
        if self.problems.is_empty() {
            match root {
                None => self.report(1, "the file is empty"),
                Some(ConfigNode {
                    value: Value::Null, ..
                }) => self.report(1, "the file is empty"),
                Some(root) => return Ok(root),
            }
        }
        Err(self.problems)
    }
}

/// What an untagged scalar means by YAML 1.2's core schema.
fn typed(text: &str, style: ScalarStyle) -> Value {
    if style != ScalarStyle::Plain {
        return Value::Text(text.to_owned());
    }
    if text.is_empty() {
        return Value::Null;
    }
    match Scalar::parse_from_cow(text.into()) {
        Scalar::Null => Value::Null,
        Scalar::Boolean(value) => Value::Bool(value),
        Scalar::Integer(_) => Value::Number(text.to_owned()),
        Scalar::FloatingPoint(value) if value.is_finite() => Value::Number(text.to_owned()),
        _ => Value::Text(text.to_owned()),
    }
}
