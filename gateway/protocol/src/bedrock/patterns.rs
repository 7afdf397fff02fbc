//! Regular expressions in the schemas of tools that some models refuse.

use crate::JsonObject;
use crate::conversation::{Notes, Request, Target, schema};

/// Removes the patterns that look ahead or behind if the model cannot compile them.
pub(crate) fn remove_lookaround(request: &mut Request, target: Target<'_>, notes: &mut Notes) {
    if !target.profile.takes_lookaround && schema::edit_tools(request, "(?", remove) {
        notes.ignore("tools[].parameters.pattern");
    }
}

fn remove(schema: &mut JsonObject<'_>) {
    let pattern = schema.text("pattern").unwrap_or_default();
    if ["(?=", "(?!", "(?<=", "(?<!"]
        .iter()
        .any(|it| pattern.contains(it))
    {
        schema.take("pattern");
    }
}
