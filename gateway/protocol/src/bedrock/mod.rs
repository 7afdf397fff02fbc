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

pub(crate) use cache::place_cache_points;
pub use event_stream::{EventStreamDecoder, InvalidFrame, StreamOperation};
pub use model::hides_model;
pub(crate) use patterns::remove_lookaround;
pub(crate) use read_response::Reader;
pub use read_response::read_response;
use serde_json::Value;
pub(crate) use settings::stops_at;
pub use write_request::write_request;

use crate::percent_encoded;
use crate::text::text_of;

/// The path of a request for a model, which may be named by an ARN.
pub(crate) fn path(model: &str, stream: bool) -> String {
    let operation = if stream {
        "converse-stream"
    } else {
        "converse"
    };
    format!("/model/{}/{operation}", percent_encoded(model))
}

/// The messages of a request, with their roles.
pub(crate) fn prompt(body: &Value) -> Vec<(String, String)> {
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
pub(crate) fn response(event: &Value) -> String {
    match event["delta"]["text"].as_str() {
        Some(text) => text.to_owned(),
        None => text_of(&event["output"]["message"]["content"]),
    }
}
