//! The text of prompts and responses, for traces.

use serde_json::Value;

use crate::text::text_of;

/// The messages of a request, with their roles.
pub(crate) fn prompt(body: &Value) -> Vec<(String, String)> {
    let mut messages = Vec::new();
    let mut add = |role: &Value, text: String| {
        if !text.is_empty() {
            messages.push((role.as_str().unwrap_or("user").to_owned(), text));
        }
    };
    add(&Value::from("system"), text_of(&body["instructions"]));
    for field in ["messages", "input", "prompt"] {
        match &body[field] {
            Value::Array(items) => {
                for item in items {
                    let content = if item.is_string() {
                        item
                    } else {
                        &item["content"]
                    };
                    add(&item["role"], text_of(content));
                }
            }
            other => add(&Value::Null, text_of(other)),
        }
    }
    messages
}

/// The text of a whole response, or of one event of a stream.
pub(crate) fn response(event: &Value) -> String {
    // The last events of a Responses stream repeat the text.
    if let Some(kind) = event["type"].as_str() {
        let is_text = kind == "response.output_text.delta";
        return if is_text {
            text_of(&event["delta"])
        } else {
            String::new()
        };
    }
    let mut text = String::new();
    for choice in event["choices"].as_array().into_iter().flatten() {
        for part in [
            &choice["delta"]["content"],
            &choice["message"]["content"],
            &choice["text"],
        ] {
            text.push_str(&text_of(part));
        }
    }
    for item in event["output"].as_array().into_iter().flatten() {
        text.push_str(&text_of(&item["content"]));
    }
    text
}
