//! The stored form of the content log. Every blob is JSON, compressed with zstd and encrypted.
//!
//! An agent resends its history with each request. So a message is stored once, under a keyed hash, and
//! so is each list of 16 such hashes. A request adds only its new messages and the last list of each
//! level. The hash includes the day, so that blobs can expire without counting references.

use std::collections::BTreeMap;

use cluster::{ContentBlob, ContentStore, StoreError};
use gateway_config::encryption::{KeyRing, OpenError, SealError, SecretContext};
use gateway_content::transcript::Message;
use policy::Timestamp;
use ring::hmac;
use schemars::JsonSchema;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::Exchange;
use crate::cache::digest;

const LIST_LENGTH: usize = 16;
const DAY_MS: u64 = 24 * 3_600_000;
/// Older messages of a request are left out.
const MESSAGES_MAX: usize = 10_000;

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
struct Root {
    /// The levels of lists between `ids` and the messages.
    depth: u8,
    ids: Vec<String>,
    /// How many of the messages are the request's.
    input: usize,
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

pub(super) fn write(store: &ContentStore, exchanges: &[&Exchange]) -> Result<(), ContentError> {
    let (mut shared, mut roots) = (BTreeMap::new(), Vec::new());
    for &exchange in exchanges {
        let record = &exchange.record;
        let secret = exchange
            .config
            .ring
            .content_id_key()
            .ok_or(SealError::NoKey)?;
        let day_end = Timestamp((record.started_at.0 / DAY_MS + 1) * DAY_MS);
        let scope = [
            secret.expose(),
            record.key.as_bytes(),
            record.user.as_deref().unwrap_or_default().as_bytes(),
            &day_end.0.to_le_bytes(),
        ];
        let key = hmac::Key::new(hmac::HMAC_SHA256, &digest(scope));
        let mut add = |json: String| {
            let id = hex::encode(&hmac::sign(&key, json.as_bytes()).as_ref()[..16]);
            shared.insert(id.clone(), (exchange, day_end, json));
            id
        };
        let [input, output] = exchange.content.messages(exchange.endpoint);
        let input = &input[input.len().saturating_sub(MESSAGES_MAX)..];
        let ids = input
            .iter()
            .chain(&output)
            .map(|it| add(json!(it).to_string()))
            .collect();
        let mut root = Root {
            depth: 0,
            ids,
            input: input.len(),
        };
        while root.ids.len() > LIST_LENGTH {
            root.ids = root
                .ids
                .chunks(LIST_LENGTH)
                .map(|it| add(json!(it).to_string()))
                .collect();
            root.depth += 1;
        }
        roots.push((
            record.request_id.clone(),
            (exchange, record.started_at, json!(root).to_string()),
        ));
    }
    for id in store.existing(&Vec::from_iter(shared.keys().map(String::as_str)))? {
        shared.remove(&id);
    }
    let blobs = shared
        .into_iter()
        .chain(roots)
        .map(|(id, (exchange, kept_from, json))| {
            let compressed =
                zstd::bulk::compress(json.as_bytes(), 0).map_err(|_| ContentError::Format)?;
            let body = exchange
                .config
                .ring
                .seal_bytes(&compressed, &context(&id))?;
            Ok(ContentBlob {
                id,
                key: exchange.record.key.clone(),
                user: exchange.record.user.clone().unwrap_or_default(),
                kept_from,
                body,
            })
        });
    Ok(store.insert(&blobs.collect::<Result<Vec<_>, ContentError>>()?)?)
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

fn context(id: &str) -> SecretContext<'_> {
    SecretContext {
        kind: "content",
        name: id,
        field: "",
    }
}
