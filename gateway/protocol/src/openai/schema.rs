//! Changes valid JSON schemas that providers with OpenAI's protocols refuse. One such schema in one
//! tool fails the whole request, and coding agents send theirs with each.

use crate::JsonObject;
use crate::conversation::{Notes, OutputFormat, Request, schema};
use crate::vendor::Profile;

/// Changes the schemas of the tools and of the response to what the provider accepts.
pub(crate) fn adapt_schemas(request: &mut Request, profile: Profile, notes: &mut Notes) {
    remove_foreign_patterns(request, notes);
    if !profile.takes_ref_siblings
        && schema::edit_tools(request, "\"$ref\"", remove_siblings_of_reference)
    {
        notes.ignore("tools[].parameters.$ref.siblings");
    }
    schema::edit_tools(request, "\"array\"", schema::add_items);
}

/// Removes the patterns that OpenAI or DeepSeek refuse. JSON Schema has the regular expressions of
/// JavaScript, but OpenAI checks for those of Python.
pub fn remove_foreign_patterns(request: &mut Request, notes: &mut Notes) {
    if let OutputFormat::JsonSchema { schema, .. } = &mut request.format
        && schema::edit(schema, "\"pattern", remove_pattern)
    {
        notes.ignore("response_format.schema.pattern");
    }
    if schema::edit_tools(request, "\"pattern", remove_pattern) {
        notes.ignore("tools[].parameters.pattern");
    }
}

/// Moonshot follows draft 7, where `$ref` stands alone.
fn remove_siblings_of_reference(schema: &mut JsonObject<'_>) {
    if schema.text("$ref").is_some() {
        schema.retain(|name| matches!(name, "$ref" | "description" | "$defs" | "definitions"));
    }
}

fn remove_pattern(schema: &mut JsonObject<'_>) {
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

/// Returns true for Unicode properties, code points in braces, control letters and named groups,
/// and for `\0`, which DeepSeek refuses.
fn is_foreign(pattern: &str) -> bool {
    let mut rest = pattern.as_bytes();
    loop {
        rest = match rest {
            [] => return false,
            [b'\\', b'p' | b'P' | b'c' | b'k' | b'0', ..] | [b'\\', b'u', b'{', ..] => return true,
            [b'(', b'?', b'<', first, ..] if !matches!(first, b'=' | b'!') => return true,
            [b'\\', _, rest @ ..] | [_, rest @ ..] => rest,
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_syntax_that_providers_refuse_is_foreign() {
        for pattern in [
            r"^[^\p{Cc}]+$",
            r"\P{L}",
            r"[^\0]",
            r"\u{1F98A}",
            r"(?<year>\d+)",
        ] {
            assert!(is_foreign(pattern), "{pattern}");
        }
        for pattern in [r"^(?!__)\w+$", r"\\p{2}", r"(?<=a)\u00e9", r"\(?<b", "\\"] {
            assert!(!is_foreign(pattern), "{pattern}");
        }
    }
}
