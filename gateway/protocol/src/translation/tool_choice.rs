//! Changes `tool_choice` in the body of a request, in the protocol of its endpoint.

use serde_json::{Value, json};

use crate::{ApiOperation, JsonObject};

/// Asks for a response without calls.
pub fn forbid_calls(endpoint: ApiOperation, request: &mut JsonObject<'_>) {
    let none = match endpoint {
        ApiOperation::Messages => r#"{"type":"none"}"#,
        _ => "\"none\"",
    };
    request.set("tool_choice", none);
}

/// Lets the model decide again after a forced call. With `keep_any`, a demand for any of the tools
/// stays, and only that for a named one ends.
pub fn end_forced_call(endpoint: ApiOperation, request: &mut JsonObject<'_>, keep_any: bool) {
    let choice = request.value("tool_choice").map(serde_json::from_str);
    let Some(Ok::<Value, _>(mut choice)) = choice else {
        return;
    };
    match choice.as_str().or(choice["type"].as_str()) {
        None | Some("auto" | "none") => return,
        Some("required" | "any" | "allowed_tools") if keep_any => return,
        Some("allowed_tools") => {
            for path in ["/mode", "/allowed_tools/mode"] {
                if let Some(mode) = choice.pointer_mut(path) {
                    *mode = json!("auto");
                }
            }
        }
        Some(_) => match (endpoint, choice.as_object_mut()) {
            // It may also forbid parallel calls.
            (ApiOperation::Messages, Some(fields)) => {
                fields.remove("name");
                fields.insert("type".to_owned(), json!("auto"));
            }
            _ => choice = json!("auto"),
        },
    }
    request.set("tool_choice", choice.to_string());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_forced_call_ends() {
        let (chat, messages) = (ApiOperation::ChatCompletions, ApiOperation::Messages);
        let named = json!({"type": "function", "function": {"name": "f"}});
        let allowed = |mode| json!({"type": "allowed_tools", "allowed_tools": {"mode": mode}});
        for (endpoint, keep_any, choice, expected) in [
            (chat, false, json!("required"), json!("auto")),
            (chat, true, json!("required"), json!("required")),
            (chat, false, json!("none"), json!("none")),
            (chat, true, named, json!("auto")),
            (chat, false, allowed("required"), allowed("auto")),
            (
                messages,
                true,
                json!({"type": "tool", "name": "f", "disable_parallel_tool_use": true}),
                json!({"type": "auto", "disable_parallel_tool_use": true}),
            ),
            (
                messages,
                false,
                json!({"type": "any"}),
                json!({"type": "auto"}),
            ),
        ] {
            let body = json!({"tool_choice": choice}).to_string();
            let mut request = JsonObject::parse(&body).unwrap();
            end_forced_call(endpoint, &mut request, keep_any);
            let changed: Value = request.to_string().parse().unwrap();
            assert_eq!(changed["tool_choice"], expected, "{choice}");
        }
    }
}
