//! A YAML writer with comments. Short values are written on one line.

use std::fmt::Display;

use gateway_config::yaml_writer::scalar;

/// A YAML value.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum YamlValue {
    /// Written without quotes: numbers, booleans, durations.
    Plain(String),
    /// Quoted if necessary.
    Text(String),
    /// On one line: `[a, b]`.
    Line(Vec<YamlValue>),
    /// On one line: `{a: b}`.
    Pairs(Vec<(&'static str, YamlValue)>),
    /// The same with names from the source.
    Map(Vec<(String, String)>),
    /// One item per line.
    Items(Vec<YamlValue>),
    Block(Block),
    /// A short value followed by a comment; only valid as an item of a list.
    Noted(Box<YamlValue>, &'static str),
}

/// The fields of a mapping, one per line.
#[derive(Clone, Debug, PartialEq, Default)]
pub(crate) struct Block(Vec<Field>);

#[derive(Clone, Debug, PartialEq)]
struct Field {
    key: &'static str,
    value: YamlValue,
    /// Comments on the lines above the field.
    above: Vec<String>,
    /// Comment at the end of the line.
    beside: String,
}

pub(crate) fn text(text: impl Into<String>) -> YamlValue {
    YamlValue::Text(text.into())
}

pub(crate) fn plain(value: impl Display) -> YamlValue {
    YamlValue::Plain(value.to_string())
}

pub(crate) fn line<'a>(texts: impl IntoIterator<Item = &'a String>) -> YamlValue {
    YamlValue::Line(texts.into_iter().map(text).collect())
}

/// Returns the fields that have a value.
pub(crate) fn present(
    fields: impl IntoIterator<Item = (&'static str, Option<YamlValue>)>,
) -> Vec<(&'static str, YamlValue)> {
    let with_value = |(name, value): (&'static str, Option<YamlValue>)| Some((name, value?));
    fields.into_iter().filter_map(with_value).collect()
}

impl Block {
    pub(crate) fn put(&mut self, key: &'static str, value: YamlValue) -> &mut Self {
        let (above, beside) = (Vec::new(), String::new());
        self.0.push(Field {
            key,
            value,
            above,
            beside,
        });
        self
    }

    /// Adds the field if it has a value.
    pub(crate) fn put_some(&mut self, key: &'static str, value: Option<YamlValue>) -> &mut Self {
        match value {
            Some(value) => self.put(key, value),
            None => self,
        }
    }

    pub(crate) fn put_items(&mut self, key: &'static str, items: Vec<YamlValue>) -> &mut Self {
        if items.is_empty() {
            self
        } else {
            self.put(key, YamlValue::Items(items))
        }
    }

    /// Adds a section unless it is empty.
    pub(crate) fn put_block(&mut self, key: &'static str, block: &Block) -> &mut Self {
        self.put_some(
            key,
            (!block.0.is_empty()).then(|| YamlValue::Block(block.clone())),
        )
    }

    /// Adds a list on one line unless it is empty.
    pub(crate) fn put_line(&mut self, key: &'static str, texts: &[impl AsRef<str>]) -> &mut Self {
        let items = texts.iter().map(|it| text(it.as_ref())).collect();
        self.put_some(key, (!texts.is_empty()).then_some(YamlValue::Line(items)))
    }

    /// Adds a mapping on one line unless it is empty.
    pub(crate) fn put_map(&mut self, key: &'static str, pairs: &[(String, String)]) -> &mut Self {
        self.put_some(
            key,
            (!pairs.is_empty()).then(|| YamlValue::Map(pairs.to_vec())),
        )
    }

    /// Like `put_map`, for fields of Tyr.
    pub(crate) fn put_pairs(
        &mut self,
        key: &'static str,
        pairs: Vec<(&'static str, YamlValue)>,
    ) -> &mut Self {
        self.put_some(key, (!pairs.is_empty()).then_some(YamlValue::Pairs(pairs)))
    }

    /// Adds a comment at the end of the last field's line.
    pub(crate) fn beside(&mut self, comment: &str) -> &mut Self {
        if let Some(last) = self.0.last_mut() {
            last.beside = one_line(comment);
        }
        self
    }

    /// Adds a comment above the last field.
    pub(crate) fn above(&mut self, comment: &str) -> &mut Self {
        if let Some(last) = self.0.last_mut()
            && !comment.trim().is_empty()
        {
            last.above.push(one_line(comment));
        }
        self
    }

    pub(crate) fn write(&self) -> String {
        lines_of(self)
            .iter()
            .map(|line| format!("{line}\n"))
            .collect()
    }
}

/// Replaces control characters, so that a comment stays on its line.
fn one_line(comment: &str) -> String {
    let printable = |c: char| if c.is_control() { ' ' } else { c };
    comment.trim().chars().map(printable).collect()
}

fn lines_of(block: &Block) -> Vec<String> {
    let mut lines = Vec::new();
    for field in &block.0 {
        lines.extend(field.above.iter().map(|comment| format!("# {comment}")));
        let beside = if field.beside.is_empty() {
            String::new()
        } else {
            format!("  # {}", field.beside)
        };
        let key = field.key;
        let below = match &field.value {
            YamlValue::Items(items) => items.iter().flat_map(item_lines).collect(),
            YamlValue::Block(block) => lines_of(block),
            short => {
                lines.push(format!("{key}: {}{beside}", on_one_line(short)));
                continue;
            }
        };
        lines.push(format!("{key}:{beside}"));
        lines.extend(below.iter().map(|line| format!("  {line}")));
    }
    lines
}

fn item_lines(item: &YamlValue) -> Vec<String> {
    let lines = match item {
        YamlValue::Block(block) => lines_of(block),
        YamlValue::Noted(item, comment) => vec![format!("{}  # {comment}", on_one_line(item))],
        short => vec![on_one_line(short)],
    };
    // The item's comments are written above it.
    let first = lines.iter().position(|line| !line.starts_with('#'));
    let mark = |(index, line): (usize, String)| match first {
        Some(first) if index < first => line,
        Some(first) if index == first => format!("- {line}"),
        _ => format!("  {line}"),
    };
    lines.into_iter().enumerate().map(mark).collect()
}

fn on_one_line(value: &YamlValue) -> String {
    match value {
        YamlValue::Plain(text) => text.clone(),
        YamlValue::Text(text) => scalar(text),
        YamlValue::Line(items) | YamlValue::Items(items) => {
            let items: Vec<_> = items.iter().map(on_one_line).collect();
            format!("[{}]", items.join(", "))
        }
        YamlValue::Pairs(pairs) => {
            let pairs = pairs.iter();
            let pairs: Vec<_> = pairs
                .map(|(key, value)| format!("{key}: {}", on_one_line(value)))
                .collect();
            format!("{{{}}}", pairs.join(", "))
        }
        YamlValue::Map(pairs) => {
            let pair =
                |(key, value): &(String, String)| format!("{}: {}", scalar(key), scalar(value));
            format!(
                "{{{}}}",
                pairs.iter().map(pair).collect::<Vec<_>>().join(", ")
            )
        }
        YamlValue::Noted(item, _) => on_one_line(item),
        YamlValue::Block(_) => "{}".to_owned(),
    }
}
