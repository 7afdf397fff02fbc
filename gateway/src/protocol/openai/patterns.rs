//! Regular expressions in JSON schemas that OpenAI refuses.
//!
//! JSON Schema has the syntax of JavaScript, but OpenAI checks that of Python. One such pattern in one
//! tool fails the whole request, and Claude Code sends one with each.

use serde_json::value::RawValue;

use crate::protocol::JsonObject;
use crate::protocol::conversation::{Notes, OutputFormat, Request, ToolKind, schema};

/// Removes such patterns from the schemas of the tools and of the answer.
pub(crate) fn remove_foreign_patterns(request: &mut Request, notes: &mut Notes) {
    if let OutputFormat::JsonSchema { schema, .. } = &mut request.format {
        remove_from(schema, "response_format.schema.pattern", notes);
    }
    for tool in &mut request.tools {
        if let ToolKind::Function {
            parameters: Some(schema),
            ..
        } = &mut tool.kind
        {
            remove_from(schema, "tools[].parameters.pattern", notes);
        }
    }
}

fn remove_from(schema: &mut Box<RawValue>, field: &str, notes: &mut Notes) {
    // Most schemas need not be parsed.
    if !schema.get().contains("\"pattern") {
        return;
    }
    let changed = JsonObject::edited(schema.get(), |root| schema::edit_all(root, remove));
    if let Some(Ok(changed)) = changed.map(RawValue::from_string) {
        *schema = changed;
        notes.ignore(field);
    }
}

fn remove(schema: &mut JsonObject<'_>) {
    if schema.text("pattern").is_some_and(|it| is_foreign(&it)) {
        schema.take("pattern");
    }
    schema.edit_object("patternProperties", |named| {
        // Without a replacement, `additionalProperties` might forbid these names.
        named.retain(|name| !is_foreign(name));
        if named.is_changed() {
            named.set(".*", "{}");
        }
    });
}

/// Returns true for Unicode properties, code points in braces, control letters and named groups.
fn is_foreign(pattern: &str) -> bool {
    let mut rest = pattern.as_bytes();
    loop {
        rest = match rest {
            [] => return false,
            [b'\\', b'p' | b'P' | b'c' | b'k', ..] | [b'\\', b'u', b'{', ..] => return true,
            [b'(', b'?', b'<', first, ..] if !matches!(first, b'=' | b'!') => return true,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_that_python_lacks_is_foreign() {
        for pattern in [r"^[^\p{Cc}]+$", r"\P{L}", r"\u{1F98A}", r"(?<year>\d+)"] {
            assert!(is_foreign(pattern), "{pattern}");
        }
        for pattern in [r"^(?!__)\w+$", r"\\p{2}", r"(?<=a)\u00e9", r"\(?<b", "\\"] {
            assert!(!is_foreign(pattern), "{pattern}");
        }
    }
}
