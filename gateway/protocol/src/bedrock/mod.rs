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
pub use model::{foundation_model, hides_model};
pub(crate) use patterns::remove_lookaround;
pub(crate) use read_response::Reader;
pub use read_response::read_response;
pub(crate) use settings::stops_at;
pub use write_request::write_request;

use crate::percent_encoded;

/// The path of a request for a model, which may be named by an ARN.
pub(crate) fn path(model: &str, stream: bool) -> String {
    let operation = if stream {
        "converse-stream"
    } else {
        "converse"
    };
    format!("/model/{}/{operation}", percent_encoded(model))
}
