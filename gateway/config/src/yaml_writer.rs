//! Writes YAML that people read and edit, and that every parser reads back as it was.

use serde::Serialize;
use serde_json::{Map, Value};

/// Writes an object as a document. Lists of objects get one line for each field, and `name` comes first.
pub fn document(value: &Value) -> String {
    value
        .as_object()
        .map(|fields| mapping(fields, 0))
        .unwrap_or_default()
}

fn mapping(fields: &Map<String, Value>, indent: usize) -> String {
    let margin = " ".repeat(indent);
    let mut fields = Vec::from_iter(fields);
    fields.sort_by_key(|(name, _)| *name != "name");
    let mut text = String::new();
    for (name, value) in fields {
        let nested = match value {
            Value::Object(fields) if !fields.is_empty() => {
                format!("\n{}", mapping(fields, indent + 2))
            }
            Value::Array(items) if items.iter().any(Value::is_object) => {
                format!("\n{}", list(items, indent + 2))
            }
            Value::String(word) if is_plain(word) => format!(" {word}\n"),
            Value::String(text) => format!(" {}\n", block(text, indent + 2)),
            other => format!(" {}\n", json(other)),
        };
        text.extend([margin.as_str(), &scalar(name), ":", &nested]);
    }
    text
}

fn list(items: &[Value], indent: usize) -> String {
    let mut text = String::new();
    for item in items {
        let lines = match item {
            Value::Object(fields) if !fields.is_empty() => mapping(fields, indent + 2),
            other => json(other) + "\n",
        };
        text.extend([" ".repeat(indent).as_str(), "- ", lines.trim_start()]);
    }
    text
}

/// A text on one line, in quotes unless it needs none.
pub fn scalar(text: &str) -> String {
    if is_plain(text) {
        text.to_owned()
    } else {
        json(&text)
    }
}

/// Returns true if every YAML parser reads this as a text without quotes.
fn is_plain(word: &str) -> bool {
    const RESERVED: [&str; 12] = [
        "true", "false", "null", "yes", "no", "on", "off", "y", "n", "inf", "infinity", "nan",
    ];
    word.starts_with(|letter: char| letter.is_ascii_alphabetic())
        && word.ends_with(|letter: char| letter.is_ascii_alphanumeric())
        && word
            .chars()
            .all(|letter| letter.is_ascii_alphanumeric() || "_-./:".contains(letter))
        && !RESERVED.contains(&word.to_ascii_lowercase().as_str())
}

/// A value in the syntax of JSON, which YAML contains. YAML requires more escapes.
pub fn json(value: &impl Serialize) -> String {
    let json = serde_json::to_string(value).unwrap_or_default();
    let mut text = String::with_capacity(json.len());
    for letter in json.chars() {
        if letter.is_control() || is_odd(letter) {
            text.push_str(&format!("\\u{:04x}", u32::from(letter)))
        } else {
            text.push(letter)
        }
    }
    text
}

/// A text as a literal block, whose lines are indented by `indent` spaces, if YAML keeps it as it is.
pub fn block(text: &str, indent: usize) -> String {
    let is_kept = |letter: char| letter == '\n' || !letter.is_control() && !is_odd(letter);
    let body = text.strip_suffix('\n').unwrap_or(text);
    let can_be_block = body.contains('\n')
        && !body.ends_with('\n')
        && !body.starts_with([' ', '\n'])
        && text.chars().all(is_kept);
    if !can_be_block {
        return json(&text);
    }
    let mark = if text.ends_with('\n') { "|" } else { "|-" };
    let mut block = mark.to_owned();
    for line in body.split('\n') {
        block.push('\n');
        if !line.is_empty() {
            block.push_str(&" ".repeat(indent));
            block.push_str(line);
        }
    }
    block
}

/// Line breaks and marks that YAML reads in its own way.
fn is_odd(letter: char) -> bool {
    matches!(
        letter,
        '\u{2028}' | '\u{2029}' | '\u{feff}' | '\u{fffe}' | '\u{ffff}'
    )
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use saphyr::{LoadableYamlNode, Yaml};
    use serde_json::json;

    proptest! {
        #[test]
        fn every_text_comes_back(text in "(?s)[a-z]{1,4}|[a-c:/.-]{1,5}|[ -~\n\t\u{85}\u{2028}]{1,20}") {
            let written = super::document(&json!({"list": [{"name": text, "more": {&text: [text]}}]}));
            let read = Yaml::load_from_str(&written).unwrap();
            let item = &read[0]["list"][0];
            prop_assert_eq!(item["name"].as_str(), Some(&*text), "{}", written);
            prop_assert_eq!(item["more"][&*text][0].as_str(), Some(&*text), "{}", written);
        }
    }
}
