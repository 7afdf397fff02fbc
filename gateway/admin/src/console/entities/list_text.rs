//! A list as one line of text. Commas separate the items, and an item that needs it is a JSON string.

use serde_json::{Deserializer, Value};

use crate::console::widgets::text;

pub(super) fn format(items: &[Value]) -> String {
    let format_item = |item: &Value| {
        let plain = text(item);
        let needs_quotes = plain.is_empty()
            || plain.trim() != plain
            || plain.contains([',', '"'])
            || plain.contains(char::is_control);
        if needs_quotes {
            item.to_string()
        } else {
            plain
        }
    };
    Vec::from_iter(items.iter().map(format_item)).join(", ")
}

pub(super) fn parse(mut line: &str) -> Vec<String> {
    let mut items = Vec::new();
    while !line.is_empty() {
        let mut quoted = Deserializer::from_str(line).into_iter::<String>();
        if let Some(Ok(item)) = quoted.next() {
            items.push(item);
            line = &line[quoted.byte_offset()..];
        } else {
            let (item, rest) = line.split_once(',').unwrap_or((line, ""));
            if !item.trim().is_empty() {
                items.push(item.trim().to_owned());
            }
            line = rest;
        }
    }
    items
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_item_survives() {
        let items = ["a", "Sales, EMEA", "\"b\" c", " d", "e\nf", "", "7", "é"];
        assert_eq!(parse(&format(&items.map(Value::from))), items);
        assert_eq!(parse(" a,, \"b ,"), ["a", "\"b"]);
    }
}
