//! The stored form of the content log. Every blob is JSON, compressed with zstd and encrypted.
//!
//! An agent resends its history with each request. So a message is stored once, under a keyed hash, and
//! so is each list of 16 such hashes. A request adds only its new messages and the last list of each
//! level. The hash includes the day, so that blobs can expire without counting references.

use cluster_store::{ContentStore, StoreError};
use gateway_config::encryption::{KeyRing, OpenError, SealError, SecretContext};
use gateway_content::transcript::Message;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

pub(super) const LIST_LENGTH: usize = 16;

/// What was said in a request, after masking.
#[derive(Debug, Serialize, Deserialize, JsonSchema)]
pub struct LoggedContent {
    /// The messages of the request.
    pub input: Vec<Message>,
    /// Those of the response.
    pub output: Vec<Message>,
}

/// The blob with the id of a request.
#[derive(Serialize, Deserialize)]
pub(super) struct Root {
    /// The levels of lists between `ids` and the messages.
    pub(super) depth: u8,
    pub(super) ids: Vec<String>,
    /// How many of the messages are the request's.
    pub(super) input: usize,
}

#[derive(Debug, thiserror::Error)]
pub enum ContentError {
    #[error(transparent)]
    Store(#[from] StoreError),
    #[error(transparent)]
    Seal(#[from] SealError),
    #[error(transparent)]
    Open(#[from] OpenError),
    #[error("a blob cannot be encoded or decoded")]
    Format,
    #[error(
        "no content is stored under this record id; for a request with its own `x-request-id`, \
         use `x-tyr-record-id`"
    )]
    NotFound,
}

/// Reads the content of a request by the id of its usage record. Blocks.
pub fn read(
    store: &ContentStore,
    ring: &KeyRing,
    request_id: &str,
) -> Result<LoggedContent, ContentError> {
    let mut root: Root = open(store, ring, &[request_id.to_owned()])?
        .pop()
        .ok_or(ContentError::NotFound)?;
    for _ in 0..root.depth {
        root.ids = open::<Vec<String>>(store, ring, &root.ids)?.concat();
    }
    let mut input: Vec<Message> = open(store, ring, &root.ids)?;
    Ok(LoggedContent {
        output: input.split_off(root.input.min(input.len())),
        input,
    })
}

fn open<T: DeserializeOwned>(
    store: &ContentStore,
    ring: &KeyRing,
    ids: &[String],
) -> Result<Vec<T>, ContentError> {
    let bodies = store.bodies(&Vec::from_iter(ids.iter().map(String::as_str)))?;
    let open = |id: &String| {
        let compressed =
            ring.open_bytes(bodies.get(id).ok_or(ContentError::NotFound)?, &context(id))?;
        let json = zstd::decode_all(&compressed[..]).map_err(|_| ContentError::Format)?;
        serde_json::from_slice(&json).map_err(|_| ContentError::Format)
    };
    ids.iter().map(open).collect()
}

pub(super) fn context(id: &str) -> SecretContext<'_> {
    SecretContext {
        kind: "content",
        name: id,
        field: "",
    }
}
