//! Parses YAML and keeps the digits of numbers and the line of each value.

use std::collections::HashMap;

use gateway_config::encoding::yaml_error;
use saphyr::Scalar;
use saphyr_parser::{Event, Parser, ScalarStyle, StrInput};

use super::{Bare, SourceNode, Value};
use crate::ImportError;

/// Maximum nesting depth.
const MAX_DEPTH: usize = 100;

/// Maximum number of values. Without it, nested aliases could expand a small file to
/// a huge tree.
const MAX_VALUES: usize = 1_000_000;

/// Parses YAML and resolves anchors and merge keys.
pub(crate) fn yaml(text: &str) -> Result<SourceNode, ImportError> {
    let mut builder = Builder::default();
    let mut parser = Parser::new(StrInput::new(text));
    while let Some(event) = parser.next_event() {
        let (event, span) = event.map_err(|error| ImportError::At {
            line: error.marker().line(),
            message: yaml_error(text, error.marker().line(), error.info()),
        })?;
        let line = span.start.line();
        let taken = builder.take(event, line);
        taken.map_err(|message| ImportError::At { line, message })?;
    }
    let empty = Bare {
        value: Value::Null,
        line: 1,
    };
    SourceNode::root(builder.root.unwrap_or(empty))
}

/// A list or mapping whose end is not reached yet.
struct Open {
    /// The parser's number of the anchor; 0 if there is none.
    anchor: usize,
    line: usize,
    items: Items,
}

enum Items {
    List(Vec<Bare>),
    /// The entries, and the pending key with its line.
    Map(Vec<(String, Bare)>, Option<(String, usize)>),
}

#[derive(Default)]
struct Builder {
    open: Vec<Open>,
    anchors: HashMap<usize, Bare>,
    root: Option<Bare>,
    values: usize,
}

impl Builder {
    fn take(&mut self, event: Event<'_>, line: usize) -> Result<(), String> {
        match event {
            Event::DocumentStart(_) if self.root.is_some() => {
                return Err("the file has more than one YAML document".to_owned());
            }
            Event::Alias(number) => {
                let known = self.anchors.get(&number).cloned();
                let value = known.ok_or("an alias refers to the anchor that contains it")?;
                self.add(0, value)?;
            }
            Event::Scalar(text, style, anchor, _) => {
                let items = self.open.last_mut().map(|open| &mut open.items);
                if let Some(Items::Map(_, pending @ None)) = items {
                    *pending = Some((text.into_owned(), line));
                } else {
                    let value = typed(&text, style);
                    self.add(anchor, Bare { value, line })?;
                }
            }
            Event::SequenceStart(anchor, _) => self.begin(anchor, line, Items::List(Vec::new())),
            Event::MappingStart(anchor, _) => {
                self.begin(anchor, line, Items::Map(Vec::new(), None));
            }
            Event::SequenceEnd | Event::MappingEnd => self.end()?,
            _ => {}
        }
        if self.open.len() > MAX_DEPTH {
            Err(format!("nested deeper than {MAX_DEPTH} levels"))
        } else {
            Ok(())
        }
    }

    fn begin(&mut self, anchor: usize, line: usize, items: Items) {
        self.open.push(Open {
            anchor,
            line,
            items,
        });
    }

    fn end(&mut self) -> Result<(), String> {
        let Some(open) = self.open.pop() else {
            return Ok(());
        };
        let value = match open.items {
            Items::List(items) => Value::List(items),
            Items::Map(entries, _) => Value::Map(merged(entries)),
        };
        let line = open.line;
        self.add(open.anchor, Bare { value, line })
    }

    fn add(&mut self, anchor: usize, mut value: Bare) -> Result<(), String> {
        self.values += value.count();
        if self.values > MAX_VALUES {
            return Err(format!(
                "more than {MAX_VALUES} values after expanding aliases"
            ));
        }
        if anchor != 0 {
            self.anchors.insert(anchor, value.clone());
        }
        match self.open.last_mut().map(|open| &mut open.items) {
            None => self.root = Some(value),
            Some(Items::List(items)) => items.push(value),
            Some(Items::Map(entries, pending)) => {
                let (key, line) = pending.take().ok_or("a mapping key must be a scalar")?;
                if key != "<<" && entries.iter().any(|(known, _)| *known == key) {
                    return Err(format!("duplicate key `{key}`"));
                }
                value.line = line;
                entries.push((key, value));
            }
        }
        Ok(())
    }
}

impl Bare {
    fn count(&self) -> usize {
        match &self.value {
            Value::List(items) => 1 + items.iter().map(Bare::count).sum::<usize>(),
            Value::Map(entries) => 1 + entries.iter().map(|(_, item)| item.count()).sum::<usize>(),
            _ => 1,
        }
    }
}

/// Adds the fields of merge keys (`<<`) unless the mapping has its own.
fn merged(entries: Vec<(String, Bare)>) -> Vec<(String, Bare)> {
    let (merges, mut own): (Vec<_>, Vec<_>) = entries.into_iter().partition(|(key, _)| key == "<<");
    for (_, merge) in merges {
        let line = merge.line;
        let sources = match merge.value {
            Value::List(sources) => sources,
            value => vec![Bare { value, line }],
        };
        for source in sources {
            let Value::Map(fields) = source.value else {
                continue;
            };
            for (key, value) in fields {
                if own.iter().all(|(known, _)| *known != key) {
                    own.push((key, value));
                }
            }
        }
    }
    own
}

/// Returns the typed value of a scalar: the core schema of YAML 1.2, plus the
/// booleans and the `_` between digits of YAML 1.1.
fn typed(text: &str, style: ScalarStyle) -> Value<Bare> {
    if style != ScalarStyle::Plain {
        return Value::Text(text.to_owned());
    }
    match text {
        "" => return Value::Null,
        "yes" | "Yes" | "YES" | "on" | "On" | "ON" => return Value::Bool(true),
        "no" | "No" | "NO" | "off" | "Off" | "OFF" => return Value::Bool(false),
        _ => {}
    }
    let starts = text.starts_with(|c: char| c.is_ascii_digit());
    if starts && text.contains('_') {
        let digits = text.replace('_', "");
        if digits.bytes().all(|byte| byte.is_ascii_digit()) {
            return Value::Number(digits);
        }
    }
    match Scalar::parse_from_cow(text.into()) {
        Scalar::Null => Value::Null,
        Scalar::Boolean(value) => Value::Bool(value),
        Scalar::Integer(_) => Value::Number(text.to_owned()),
        Scalar::FloatingPoint(value) if value.is_finite() => Value::Number(text.to_owned()),
        _ => Value::Text(text.to_owned()),
    }
}
