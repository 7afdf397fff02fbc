//! Turns requests and responses into blobs, and stores those that are missing.
//!
//! The id of a message is a hash of its stored form, so finding it means parsing, serializing and hashing
//! the message. An agent would cause that work for its whole history in every turn. The writer therefore
//! remembers each id under a fingerprint of the client's bytes.
//!
//! It does not remember which blobs are stored, because any node may erase them. It asks the store once
//! per batch, and parses a known message again if its blob is gone.

use std::collections::HashMap;
use std::sync::Arc;

use cluster_store::{ContentBlob, ContentStore};
use gateway_config::encryption::SealError;
use gateway_content::fingerprint::Fingerprint;
use gateway_content::transcript::{self, Message, RawMessage, Section};
use gateway_telemetry::tool_redaction::ToolRedaction;
use policy::Timestamp;
use ring::hmac;
use serde_json::json;

use super::Exchange;
use super::format::{ContentError, LIST_LENGTH, Root, context};
use crate::content::cache::digest;

const DAY_MS: u64 = 24 * 3_600_000;
/// Older messages of a request are left out.
const MESSAGES_MAX: usize = 10_000;
/// About 10 MB. At this size the writer forgets all ids, and parses each conversation once more.
const KNOWN_IDS_MAX: usize = 100_000;

#[derive(Default)]
pub(super) struct Writer {
    known_ids: HashMap<MessageKey, String>,
    /// The rules under which `known_ids` were computed.
    redaction: Arc<ToolRedaction>,
}

#[derive(PartialEq, Eq, Hash)]
struct MessageKey {
    /// The encryption key, the virtual key, the end user and the day.
    scope: Fingerprint,
    section: Section,
    json: Fingerprint,
}

/// A blob that the store may or may not have.
struct PendingBlob<'a> {
    exchange: &'a Exchange,
    kept_from: Timestamp,
    source: Source<'a>,
}

enum Source<'a> {
    Json(String),
    Unparsed(RawMessage<'a>),
}

impl Writer {
    pub(super) fn write(
        &mut self,
        store: &ContentStore,
        exchanges: &[&Exchange],
    ) -> Result<(), ContentError> {
        let mut shared = HashMap::new();
        let mut roots = Vec::new();
        for &exchange in exchanges {
            let root = PendingBlob {
                exchange,
                kept_from: exchange.record.started_at,
                source: Source::Json(json!(self.split(exchange, &mut shared)?).to_string()),
            };
            roots.push((exchange.record.request_id.clone(), root));
        }
        for id in store.existing(&Vec::from_iter(shared.keys().map(String::as_str)))? {
            shared.remove(&id);
        }
        // Roots come last, so that a reader finds everything that they refer to.
        let blobs = shared
            .into_iter()
            .chain(roots)
            .map(|(id, blob)| blob.seal(id));
        Ok(store.insert(&blobs.collect::<Result<Vec<_>, _>>()?)?)
    }

    /// Adds the messages of an exchange and the lists of their ids to `shared`.
    fn split<'a>(
        &mut self,
        exchange: &'a Exchange,
        shared: &mut HashMap<String, PendingBlob<'a>>,
    ) -> Result<Root, ContentError> {
        let Exchange {
            record,
            content,
            config,
            ..
        } = exchange;
        if self.known_ids.len() >= KNOWN_IDS_MAX
            || !Arc::ptr_eq(&self.redaction, &content.tool_redaction)
        {
            self.known_ids.clear();
            self.redaction = content.tool_redaction.clone();
        }
        let day_end = Timestamp((record.started_at.0 / DAY_MS + 1) * DAY_MS);
        let scope = digest([
            config
                .ring
                .content_id_key()
                .ok_or(SealError::NoKey)?
                .expose(),
            record.key.as_bytes(),
            record.user.as_deref().unwrap_or_default().as_bytes(),
            &day_end.0.to_le_bytes(),
        ]);
        let id_key = hmac::Key::new(hmac::HMAC_SHA256, &scope);
        let id_of = |json: &str| hex::encode(&hmac::sign(&id_key, json.as_bytes()).as_ref()[..16]);
        let mut add = |id: String, source| {
            if !shared.contains_key(&id) {
                shared.insert(
                    id.clone(),
                    PendingBlob {
                        exchange,
                        kept_from: day_end,
                        source,
                    },
                );
            }
            id
        };

        let scope = Fingerprint::of(&scope);
        let input = transcript::raw_input(
            exchange.endpoint,
            &content.request,
            content.request_index.clone(),
        );
        let newest_first = input.into_iter().rev().filter_map(|raw| {
            let key = MessageKey {
                scope,
                section: raw.section,
                json: Fingerprint::of(raw.json),
            };
            if let Some(id) = self.known_ids.get(&key) {
                return Some(add(id.clone(), Source::Unparsed(raw)));
            }
            let json = stored_form(exchange, raw.parse()?);
            let id = add(id_of(&json), Source::Json(json));
            self.known_ids.insert(key, id.clone());
            Some(id)
        });
        let mut ids = Vec::from_iter(newest_first.take(MESSAGES_MAX));
        ids.reverse();

        let mut root = Root {
            depth: 0,
            input: ids.len(),
            ids,
        };
        let mut add_json = |json: String| add(id_of(&json), Source::Json(json));
        for message in transcript::output(exchange.endpoint, &content.response) {
            root.ids.push(add_json(stored_form(exchange, message)));
        }
        while root.ids.len() > LIST_LENGTH {
            let lists = root.ids.chunks(LIST_LENGTH);
            root.ids = lists
                .map(|list| add_json(json!(list).to_string()))
                .collect();
            root.depth += 1;
        }
        Ok(root)
    }
}

impl PendingBlob<'_> {
    fn seal(self, id: String) -> Result<ContentBlob, ContentError> {
        let Exchange { record, config, .. } = self.exchange;
        let json = match self.source {
            Source::Json(json) => json,
            Source::Unparsed(raw) => {
                stored_form(self.exchange, raw.parse().ok_or(ContentError::Format)?)
            }
        };
        let compressed =
            zstd::bulk::compress(json.as_bytes(), 0).map_err(|_| ContentError::Format)?;
        Ok(ContentBlob {
            body: config.ring.seal_bytes(&compressed, &context(&id))?,
            id,
            key: record.key.clone(),
            user: record.user.clone().unwrap_or_default(),
            kept_from: self.kept_from,
        })
    }
}

fn stored_form(exchange: &Exchange, mut message: Message) -> String {
    exchange.content.redact_tools(&mut message);
    json!(message).to_string()
}
