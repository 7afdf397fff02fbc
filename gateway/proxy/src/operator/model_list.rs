//! Reads a provider's list of models, for connection tests and for the discovery of models.

use gateway_net::upstream::ResponseBody;
use http_body_util::{BodyExt, Limited};
use serde_json::Value;

const RESPONSE_BYTES: usize = 4 << 20;
/// The maximum number of models taken from one list. It is bounded because the names become metric labels.
pub const MODELS_MAX: usize = 1_000;
const NAME_BYTES: usize = 200;

/// Returns `None` unless the body is JSON of a bounded size. The caller applies a timeout.
pub async fn read_body(body: ResponseBody) -> Option<Value> {
    let body = Limited::new(body, RESPONSE_BYTES).collect().await.ok()?;
    serde_json::from_slice(&body.to_bytes()).ok()
}

/// OpenAI and Anthropic list models in `data`, Gemini in `models`, and some vendors in a bare array.
fn entries(listed: &Value) -> Option<&Vec<Value>> {
    [&listed["data"], &listed["models"], listed]
        .into_iter()
        .find_map(Value::as_array)
}

/// Returns true if the JSON is a list of models and not, for example, an error with the status 200.
/// Ollama's empty list has no array.
pub(crate) fn is_list(listed: &Value) -> bool {
    entries(listed).is_some() || listed["object"] == "list"
}

/// Returns the listed model names, except empty or long ones and any with `*` or control characters.
pub fn names(listed: &Value) -> impl Iterator<Item = &str> {
    entries(listed)
        .into_iter()
        .flatten()
        .filter_map(|model| model["id"].as_str().or(model["name"].as_str()))
        .filter(|name| {
            (1..=NAME_BYTES).contains(&name.len())
                && !name.contains(char::is_control)
                && !name.contains('*')
        })
}

/// Returns true if the response is only the first page of the list.
pub(crate) fn has_more(listed: &Value) -> bool {
    listed["has_more"] == true
        || listed["nextPageToken"]
            .as_str()
            .is_some_and(|token| !token.is_empty())
}
