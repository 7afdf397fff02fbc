//! The text of prompts and responses, for traces.

use serde_json::Value;

use crate::text::text_of;

/// The messages of a request, with their roles.
pub(crate) fn prompt(body: &Value) -> Vec<(String, String)> {
    let system = ("system".to_owned(), text_of(&body["system"]));
    let messages = body["messages"].as_array().into_iter().flatten();
    let messages = messages.map(|message| {
        let role = message["role"].as_str().unwrap_or("user");
        (role.to_owned(), text_of(&message["content"]))
    });
    let all = std::iter::once(system).chain(messages);
    all.filter(|(_, text)| !text.is_empty()).collect()
}

/// The text of a whole response, or of one event of a stream.
pub(crate) fn response(event: &Value) -> String {
    match event["type"].as_str() {
        Some("content_block_delta") => text_of(&event["delta"]["text"]),
        Some("message") => text_of(&event["content"]),
        _ => String::new(),
    }
}
