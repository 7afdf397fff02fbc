//! The protocol of Amazon Bedrock: Converse, and the binary format of its streams.

mod cache;
mod calls;
mod event_stream;
mod events;
mod media;
mod messages;
mod model;
mod patterns;
mod read_response;
mod reasoning;
mod schema;
mod settings;
mod tools;
mod usage;
mod wire;
mod write_request;

use serde_json::Value;

use super::percent_encoded;
use super::text::text_of;

pub(crate) use cache::place_cache_points;
pub(crate) use event_stream::{EventStreamDecoder, InvalidFrame, StreamOperation};
pub(crate) use model::{hides_model, streams_tools};
pub(crate) use patterns::remove_lookaround;
pub(crate) use read_response::{Reader, read_response};
pub(crate) use settings::stops_at;
pub(crate) use write_request::write_request;

/// The path of a request for a model, which may be named by an ARN.
pub(super) fn path(model: &str, stream: bool) -> String {
    let operation = if stream {
        "converse-stream"
    } else {
        "converse"
    };
    format!("/model/{}/{operation}", percent_encoded(model))
}

/// The messages of a request, with their roles.
pub(super) fn prompt(body: &Value) -> Vec<(String, String)> {
    let messages = body["messages"].as_array().into_iter().flatten();
    let messages = messages.map(|message| {
        let role = message["role"].as_str().unwrap_or("user");
        (role.to_owned(), text_of(&message["content"]))
    });
    let system = text_of(&body["system"]);
    let system = (!system.is_empty()).then(|| ("system".to_owned(), system));
    system.into_iter().chain(messages).collect()
}

/// The text of a whole response, or of one event of a stream.
pub(super) fn response(event: &Value) -> String {
    match event["delta"]["text"].as_str() {
        Some(text) => text.to_owned(),
        None => text_of(&event["output"]["message"]["content"]),
    }
}
