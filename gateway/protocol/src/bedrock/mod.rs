//! The protocol of Amazon Bedrock: Converse, and the binary format of its streams.

mod cache;
mod calls;
mod event_stream;
mod events;
pub mod invoke;
mod media;
mod messages;
mod model;
mod parameter_rules;
mod patterns;
mod protocol;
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

use http::header::AUTHORIZATION;
pub(crate) use protocol::Converse;

use crate::{ApiOperation, ClientProtocol, DialectFacts, percent_encoded};

pub(crate) static DIALECT: DialectFacts = DialectFacts {
    name: "bedrock",
    listed_vendor: "bedrock_converse",
    gen_ai_name: "aws.bedrock",
    conversation: ApiOperation::Converse,
    client_protocol: ClientProtocol::OpenAi,
    models_path: "/models",
    caches_only_marked: true,
    cache_write_minutes: [5, 60],
    credential: (AUTHORIZATION, "Bearer "),
    base_paths: |path, _| (path.to_owned(), None),
    priced_tier: |word| Some(word).filter(|word| !matches!(*word, "standard" | "unspecified")),
};

/// The path of a request for a model, which may be named by an ARN.
pub(crate) fn path(_: ApiOperation, model: &str, stream: bool) -> String {
    let operation = if stream {
        "converse-stream"
    } else {
        "converse"
    };
    format!("/model/{}/{operation}", percent_encoded(model))
}
