//! Reads YAML into the tree.
//!
//! Aliases and merge keys are expanded, and their values keep the lines in which they are written.
//! Constructs that YAML would resolve silently are refused with their line: duplicate fields, tags and a
//! second document.
//!
//! The builder keeps a stack of the open lists and mappings, and adds each finished value to the top
//! one. Every alias is a copy, so ten levels with ten aliases each would expand to 10^10 values.
//! Parsing therefore stops once the copies exceed 64 MiB.

use std::collections::{HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

use saphyr::Scalar;
use saphyr_parser::{Event, Marker, Parser, ScalarStyle, StrInput, Tag};

use super::{ConfigField, ConfigNode, Value};
use crate::MemoryGrant;
use crate::encoding::yaml_error;
use crate::problem::{FieldPath, Problem};

/// Deepest nesting that is read; the format itself needs less than ten.
const MAX_DEPTH: usize = 64;

/// Maximum memory for all copies of anchored values. Nested aliases could expand a small file to any
/// size.
const MAX_COPIED_MIB: usize = 64;

/// A reload, or the plan of an apply, needs this many times the memory of the parsed tree, because it also
/// holds the typed file, the form that the admin API shows, and the resolved entities.
const PEAK_FACTOR: usize = 6;

/// YAML's merge key. Its mappings supply the fields that the enclosing mapping lacks.
const MERGE_KEY: &str = "<<";

/// Reads one file's text. `Err` holds everything that is wrong with it.
pub(crate) fn parse(
    file: &Arc<Path>,
    text: &str,
    memory: &mut MemoryGrant,
) -> Result<ConfigNode, Vec<Problem>> {
    let mut builder = Builder::new(Arc::clone(file));
    let text = text.strip_prefix('\u{feff}').unwrap_or(text);
    // The parser adds a missing final line break, and can report a line beyond the end of the file.
    let last_line = lines_in(text);
    let line_at = |marker: &Marker| line_of(marker.line().min(last_line));
    let mut parser = Parser::new(StrInput::new(text));
    while let Some(event) = parser.next_event() {
        match event {
            Ok((Event::StreamEnd, _)) => break,
            Ok((event, span)) => {
                if !builder.handle_event(event, line_at(&span.start)) {
                    break;
                }
                let added = std::mem::take(&mut builder.added_bytes);
                if let Err(error) = memory.grow(added * PEAK_FACTOR) {
                    return Err(vec![Problem::of_file(file, error.to_string())]);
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

/// A list or mapping whose end has not been read yet.
enum OpenCollection {
    List {
        line: u32,
        items: Vec<ConfigNode>,
    },
    Map {
        line: u32,
        entries: Vec<ConfigField>,
        /// The line of each field name so far, to report duplicates.
        seen: HashMap<String, u32>,
        /// The name and line of the field whose value is read next.
        pending: Option<(String, u32)>,
    },
}

/// Turns the parser's events into the tree.
struct Builder {
    file: Arc<Path>,
    open: Vec<OpenCollection>,
    /// For each collection in `open`, the id that the parser gave its YAML anchor, or 0 if it has no anchor.
    open_anchors: Vec<usize>,
    anchored: HashMap<usize, Value>,
    copied_bytes: usize,
    /// By how much the tree has grown since memory was last reserved for it.
    added_bytes: usize,
    root: Option<ConfigNode>,
    documents: usize,
    problems: Vec<Problem>,
}

impl Builder {
    fn new(file: Arc<Path>) -> Self {
        Builder {
            file,
            open: Vec::new(),
            open_anchors: Vec::new(),
            anchored: HashMap::new(),
            copied_bytes: 0,
            added_bytes: 0,
            root: None,
            documents: 0,
            problems: Vec::new(),
        }
    }

    /// Handles one parser event. Returns false if parsing must stop.
    fn handle_event(&mut self, event: Event<'_>, line: u32) -> bool {
        match event {
            Event::DocumentStart(_) => return self.start_document(line),
            Event::Alias(anchor) => return self.alias(line, anchor),
            Event::Scalar(text, style, anchor, tag) => {
                self.refuse_tag(line, tag.as_deref());
                let value = typed(&text, style);
                self.added_bytes += text.len();
                if !self.remember(anchor, line, &value) {
                    return false;
                }
                self.scalar(line, &text, value);
            }
            Event::SequenceStart(anchor, tag) => {
                self.refuse_tag(line, tag.as_deref());
                self.open_anchors.push(anchor);
                self.open.push(OpenCollection::List {
                    line,
                    items: Vec::new(),
                });
                return self.check_depth(line, 0);
            }
            Event::MappingStart(anchor, tag) => {
                self.refuse_tag(line, tag.as_deref());
                self.open_anchors.push(anchor);
                self.open.push(OpenCollection::Map {
                    line,
                    entries: Vec::new(),
                    seen: HashMap::new(),
                    pending: None,
                });
                return self.check_depth(line, 0);
            }
            Event::SequenceEnd | Event::MappingEnd => return self.close(),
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

    fn check_depth(&mut self, line: u32, further: usize) -> bool {
        let is_within_limit = self.open.len() + further <= MAX_DEPTH;
        if !is_within_limit {
            self.report(line, format!("nested deeper than {MAX_DEPTH} levels"));
        }
        is_within_limit
    }

    fn alias(&mut self, line: u32, anchor: usize) -> bool {
        let Some(value) = self.anchored.get(&anchor).cloned() else {
            self.report(line, "an alias cannot be inside the value of its anchor");
            return false;
        };
        let (bytes, depth) = measure(&value);
        let is_within_limit = self.count_copy(line, bytes) && self.check_depth(line, depth);
        self.add(line, value);
        is_within_limit
    }

    /// Stores a value that has an anchor, for its aliases. Returns false if the copies exceed their
    /// limit.
    fn remember(&mut self, anchor: usize, line: u32, value: &Value) -> bool {
        if anchor == 0 {
            return true;
        }
        self.anchored.insert(anchor, value.clone());
        self.count_copy(line, measure(value).0)
    }

    fn count_copy(&mut self, line: u32, bytes: usize) -> bool {
        self.copied_bytes += bytes;
        self.added_bytes += bytes;
        let is_within_limit = self.copied_bytes <= MAX_COPIED_MIB << 20;
        if !is_within_limit {
            let message =
                format!("the aliases of this file expand to more than {MAX_COPIED_MIB} MiB");
            self.report(line, message);
        }
        is_within_limit
    }

    fn refuse_tag(&mut self, line: u32, tag: Option<&Tag>) {
        if tag.is_some() {
            self.report(line, "tags (`!name`) are not supported");
        }
    }

    fn scalar(&mut self, line: u32, text: &str, value: Value) {
        if let Some(OpenCollection::Map {
            pending: pending @ None,
            seen,
            ..
        }) = self.open.last_mut()
        {
            *pending = Some((text.to_owned(), line));
            let earlier = seen.get(text).copied();
            seen.entry(text.to_owned()).or_insert(line);
            if let Some(earlier) = earlier {
                let message =
                    format!("duplicate field `{text}`, already defined in line {earlier}");
                self.report(line, message);
            }
            return;
        }
        self.add(line, value);
    }

    fn close(&mut self) -> bool {
        let (line, value) = match self.open.pop() {
            Some(OpenCollection::List { line, items }) => (line, Value::List(exact(items))),
            Some(OpenCollection::Map { line, entries, .. }) => {
                (line, Value::Map(exact(self.merged(entries))))
            }
            None => return true,
        };
        let anchor = self.open_anchors.pop().unwrap_or(0);
        let is_within_limit = self.remember(anchor, line, &value);
        self.add(line, value);
        is_within_limit
    }

    /// Replaces the merge key by the fields of its mappings. The mapping's own fields win, then earlier
    /// mappings.
    fn merged(&mut self, mut entries: Vec<ConfigField>) -> Vec<ConfigField> {
        let Some(position) = entries.iter().position(|it| it.key == MERGE_KEY) else {
            return entries;
        };
        let merge = entries.remove(position);
        let sources = match merge.node.value {
            Value::List(items) => items,
            _ => vec![merge.node],
        };
        let mut names: HashSet<String> = entries.iter().map(|it| it.key.clone()).collect();
        for source in sources {
            match source.value {
                Value::Map(fields) => {
                    entries.extend(fields.into_iter().filter(|it| names.insert(it.key.clone())));
                }
                _ => self.report(merge.line, "`<<` takes a mapping, or a list of mappings"),
            }
        }
        entries
    }

    /// Adds a finished value to the innermost open list or mapping, or makes it the root.
    fn add(&mut self, line: u32, value: Value) {
        self.added_bytes += size_of::<ConfigField>();
        let node = ConfigNode {
            file: Arc::clone(&self.file),
            line,
            value,
        };
        match self.open.last_mut() {
            None => self.root = Some(node),
            Some(OpenCollection::List { items, .. }) => items.push(node),
            Some(OpenCollection::Map {
                entries, pending, ..
            }) => match pending.take() {
                Some((key, line)) => {
                    // Keep the first of two duplicate fields. `scalar` has already reported the second.
                    if entries.iter().all(|entry| entry.key != key) {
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

    /// Sets an empty field name after an invalid one, so that the value is not taken for the next name.
    fn skip_value(&mut self, line: u32) {
        if let Some(OpenCollection::Map { pending, .. }) = self.open.last_mut() {
            *pending = Some((String::new(), line));
        }
    }

    fn report(&mut self, line: u32, message: impl Into<String>) {
        let mut path = FieldPath::root();
        for open in &self.open {
            path = match open {
                OpenCollection::List { items, .. } => path.index(items.len()),
                OpenCollection::Map {
                    pending: Some((name, _)),
                    ..
                } => path.key(name),
                OpenCollection::Map { .. } => path,
            };
        }
        self.problems.push(Problem {
            line,
            path: path.to_string(),
            ..Problem::of_file(&self.file, message)
        });
    }

    fn finish(mut self) -> Result<ConfigNode, Vec<Problem>> {
        let root = self.root.take();
        if self.problems.is_empty() {
            match root {
                Some(root) if !matches!(root.value, Value::Null) => return Ok(root),
                _ => self.report(1, "the file is empty"),
            }
        }
        Err(self.problems)
    }
}

/// Moves items to an allocation of their exact size. Most collections have one or two items, but a
/// `Vec` starts with room for four, and `shrink_to_fit` may keep an allocation that is half used.
fn exact<T>(mut items: Vec<T>) -> Vec<T> {
    let mut exact = Vec::with_capacity(items.len());
    exact.append(&mut items);
    exact
}

/// Returns the memory of a value in bytes, and its depth.
fn measure(value: &Value) -> (usize, usize) {
    let add = |(bytes, depth): (usize, usize), (name, node): (&str, &ConfigNode)| {
        let (more, below) = measure(&node.value);
        let own = size_of::<ConfigField>() + name.len();
        (bytes + own + more, depth.max(below + 1))
    };
    match value {
        Value::Null | Value::Bool(_) => (0, 0),
        Value::Number(text) | Value::Text(text) => (text.len(), 0),
        Value::List(items) => items.iter().map(|it| ("", it)).fold((0, 1), add),
        Value::Map(fields) => fields
            .iter()
            .map(|it| (&*it.key, &it.node))
            .fold((0, 1), add),
    }
}

/// Types an untagged scalar by YAML 1.2's core schema.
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

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn read(text: &str) -> Result<ConfigNode, String> {
        parse(
            &Path::new("t.yaml").into(),
            text,
            &mut MemoryGrant::default(),
        )
        .map_err(|problems| problems[0].to_string())
    }

    #[test]
    fn aliases_and_merge_keys_are_expanded_with_their_lines() {
        let text =
            "a: &a {x: &n 0.10, y: 1}\nb: &b {y: 2, z: 2}\nc:\n  <<: [*a, *b]\n  x: [*n]\nd: *b\n";
        let root = read(text).unwrap();
        let tree = root.to_json();
        assert_eq!(tree["c"], json!({"x": [0.1], "y": 1, "z": 2}));
        assert_eq!(tree["d"], tree["b"]);
        let line = |path: [&str; 2]| root.place(&FieldPath::root().key(path[0]).key(path[1])).1;
        let paths = [["c", "x"], ["c", "y"], ["c", "z"], ["d", "absent"]];
        assert_eq!(paths.map(line), [5, 1, 2, 6]);
    }

    #[test]
    fn endless_and_huge_expansions_are_refused() {
        let chain = |levels: usize, copies: usize| {
            let level = |n| {
                format!(
                    "k{0}: &a{0} [{1}]\n",
                    n + 1,
                    format!("*a{n},").repeat(copies)
                )
            };
            format!("k0: &a0 x\n{}", String::from_iter((0..levels).map(level)))
        };
        for (text, expected) in [
            (chain(12, 10), "expand to more than 64 MiB"),
            (chain(70, 1), "t.yaml:65: k64[0]: nested deeper than 64"),
            ("a: &a [*a]".to_owned(), "inside the value of its anchor"),
            ("a: *unknown".to_owned(), "t.yaml:1: a: not valid YAML"),
            (
                "a:\n  <<: 1".to_owned(),
                "t.yaml:2: a: `<<` takes a mapping",
            ),
        ] {
            let error = read(&text).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }
}
