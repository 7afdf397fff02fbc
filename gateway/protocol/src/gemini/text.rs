//! The text of prompts and responses, for traces.

use serde_json::Value;

use crate::text::text_of;

/// The messages of a request, with their roles.
pub(crate) fn prompt(body: &Value) -> Vec<(String, String)> {
    let system = [&body["systemInstruction"], &body["system_instruction"]];
    let system = system.map(|it| ("system".to_owned(), text_of(&it["parts"])));
    let contents = body["contents"].as_array().into_iter().flatten();
    let contents = contents.map(|content| {
        let role = content["role"].as_str().unwrap_or("user");
        (role.to_owned(), text_of(&content["parts"]))
    });
    let all = system.into_iter().chain(contents);
    all.filter(|(_, text)| !text.is_empty()).collect()
}

/// The text of a whole response, or of one event of a stream.
pub(crate) fn response(event: &Value) -> String {
    let parts = event["candidates"][0]["content"]["parts"].as_array();
    let parts = parts.into_iter().flatten();
    let texts = parts.filter(|part| part["thought"] != true);
    texts.filter_map(|part| part["text"].as_str()).collect()
}
