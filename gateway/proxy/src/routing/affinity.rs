//! Identifies the conversation of a request, so that its requests go to the account or server that has
//! the beginning cached.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use gateway_config::live::LiveConfig;
use gateway_protocol::json_index::{JsonIndex, RawJson};
use http::{HeaderMap, HeaderValue};
use policy::Timestamp;
use sha2::{Digest, Sha256};

/// The fields that begin a prompt, and those with its messages, in any protocol.
const INSTRUCTIONS: [&str; 5] = [
    "instructions",
    "system",
    "systemInstruction",
    "system_instruction",
    "prompt",
];
const MESSAGES: [&str; 3] = ["messages", "contents", "input"];

/// Most messages that identify a conversation.
const FIRST_MAX: usize = 64;

/// More requests a minute on one node are no conversation, but a job that shares a key or an opening.
const MAX_RATE: u64 = 30;
/// A count that is halved at this interval peaks at the rate per minute.
const HALF_LIFE_MS: u64 = 30_000;
const RATE_SLOTS: u64 = 16_384;

/// A request that stays with its cache.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Conversation {
    /// The same for all its turns, on every node.
    pub hash: u64,
    pub is_first_turn: bool,
}

/// The recent requests of each conversation on this node.
///
/// The table is direct-mapped. A slot has 32 bits of the hash, 16 of the time and 16 of the count. A
/// collision or a race only lets a job stay in one place for a few more requests.
#[derive(Debug)]
pub struct ConversationRates(Box<[AtomicU64]>);

impl Default for ConversationRates {
    fn default() -> Self {
        Self((0..RATE_SLOTS).map(|_| AtomicU64::default()).collect())
    }
}

impl ConversationRates {
    /// Counts a request, and returns its conversation; `None` if it should be spread by weight.
    pub(crate) fn classify(
        &self,
        body: &[u8],
        index: &JsonIndex,
        session: Option<&HeaderValue>,
        now: Timestamp,
    ) -> Option<Conversation> {
        let body = index.root(body)?;
        let is_first_turn = is_first_turn(body);
        let is_calm = |earlier: Option<u64>| earlier.is_none_or(|count| count < MAX_RATE);
        let stated = stated_hash(body, session).filter(|hash| is_calm(self.count(*hash, now)));
        let hash = stated.or_else(|| {
            let hash = opening_hash(body)?;
            let earlier = self.count(hash, now);
            // Tests and probes repeat one request, and expect the weights to apply.
            let is_repeated = is_first_turn && earlier.is_some();
            (is_calm(earlier) && !is_repeated).then_some(hash)
        })?;
        Some(Conversation {
            hash,
            is_first_turn,
        })
    }

    /// Counts a request, and returns the count before it; `None` if the hash is new.
    fn count(&self, hash: u64, now: Timestamp) -> Option<u64> {
        let slot = &self.0[(hash % RATE_SLOTS) as usize];
        let (word, period) = (slot.load(Relaxed), (now.0 / HALF_LIFE_MS) & 0xffff);
        let halvings = period.wrapping_sub(word >> 16) & 0xffff;
        let earlier = (word >> 32 == hash >> 32).then(|| (word & 0xffff) >> halvings.min(16));
        let count = (earlier.unwrap_or(0) + 1).min(0xffff);
        slot.store((hash >> 32 << 32) | (period << 16) | count, Relaxed);
        earlier
    }
}

/// Returns the first header of the request that a provider has as its `session_header`.
pub(crate) fn session<'a>(live: &LiveConfig, headers: &'a HeaderMap) -> Option<&'a HeaderValue> {
    let mut names = live
        .upstreams
        .iter()
        .filter_map(|it| it.config.session_header.as_ref());
    names.find_map(|name| headers.get(name))
}

/// Returns a number for the conversation: by the client's cache key, else by its session
/// header, else by the prompt up to the first message of the user. `None` if there is none of these.
pub(crate) fn conversation(
    body: &[u8],
    index: &JsonIndex,
    session: Option<&HeaderValue>,
) -> Option<u64> {
    let body = index.root(body)?;
    stated_hash(body, session).or_else(|| opening_hash(body))
}

fn stated_hash(body: RawJson<'_>, session: Option<&HeaderValue>) -> Option<u64> {
    let key = body
        .field("prompt_cache_key")
        .map(|key| key.get().as_bytes());
    Some(hash_of([key.or(session.map(HeaderValue::as_bytes))?]))
}

fn opening_hash(body: RawJson<'_>) -> Option<u64> {
    let start = prompt_start(body);
    (!start.is_empty()).then(|| hash_of(start))
}

/// Returns the number of the conversation that these texts identify.
pub(crate) fn hash_of(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hash = Sha256::new();
    texts.into_iter().for_each(|text| hash.update(text));
    let hash = hash.finalize();
    let first = hash.iter().take(8);
    first.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

/// The JSON of all that comes before the first response.
fn prompt_start(body: RawJson<'_>) -> Vec<&str> {
    let mut values: Vec<_> = INSTRUCTIONS
        .iter()
        .filter_map(|it| body.field(it))
        .collect();
    for messages in MESSAGES.iter().filter_map(|it| body.field(it)) {
        if !messages.get().starts_with('[') {
            values.push(messages);
        }
        for message in messages.items().take(FIRST_MAX) {
            values.push(message);
            if message
                .field("role")
                .is_some_and(|it| it.get() == "\"user\"")
            {
                break;
            }
        }
    }
    values
        .into_iter()
        .map(RawJson::get)
        .filter(|text| *text != "\"\"")
        .collect()
}

/// Returns true if the prompt has no earlier response.
fn is_first_turn(body: RawJson<'_>) -> bool {
    let lists = MESSAGES.iter().filter_map(|name| body.field(name));
    let mut messages = lists.flat_map(|it| it.items().take(FIRST_MAX));
    messages.all(|it| {
        it.field("role")
            .is_some_and(|role| !matches!(role.get(), "\"assistant\"" | "\"model\""))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(body: &str, session: Option<&str>) -> u64 {
        let session = session.map(|session| session.parse().expect("a value"));
        conversation(
            body.as_bytes(),
            &JsonIndex::new(body.as_bytes()).unwrap(),
            session.as_ref(),
        )
        .expect("an object")
    }

    #[test]
    fn jobs_and_repeated_requests_are_no_conversations() {
        let rates = ConversationRates::default();
        let classify = |body: &str, second: u64| {
            let index = JsonIndex::new(body.as_bytes()).unwrap();
            let found = rates.classify(body.as_bytes(), &index, None, Timestamp(second * 1_000));
            found.map(|it| it.hash)
        };
        let first = r#"{"messages":[{"role":"user","content":"a"}]}"#;
        let later = r#"{"messages":[{"role":"user","content":"a"},{"role":"assistant"}]}"#;
        let hash = Some(of(first, None));
        assert_eq!([classify(first, 0), classify(first, 600)], [hash, None]);
        assert!((0..200).all(|turn| classify(later, 1_000 + 3 * turn) == hash));
        let of_job = (0..100).filter_map(|_| classify(later, 3_000));
        assert_eq!(of_job.count(), 30);
        assert_eq!(classify(later, 3_090), hash);
        // Conversations that share a busy key keep their own places.
        let keyed = |number| format!(r#"{{"prompt_cache_key":"job","input":"{number}"}}"#);
        let hashes = (0..100).filter_map(|number| classify(&keyed(number), 0));
        assert_eq!(std::collections::BTreeSet::from_iter(hashes).len(), 1 + 70);
    }

    #[test]
    fn later_turns_belong_to_the_same_conversation() {
        for (first, next, other) in [
            (
                r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"a"}]}"#,
                r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"a"},
                    {"role":"assistant","content":"b"},{"role":"user","content":"c"}],"n":1}"#,
                r#"{"messages":[{"role":"system","content":"s"},{"role":"user","content":"b"}]}"#,
            ),
            (
                r#"{"system":"s","messages":[{"role":"user","content":"a"}]}"#,
                r#"{"max_tokens":1,"system":"s","messages":[{"role":"user","content":"a"},{}]}"#,
                r#"{"system":"t","messages":[{"role":"user","content":"a"}]}"#,
            ),
            (
                r#"{"instructions":"s","input":[{"role":"user","content":"a"}]}"#,
                r#"{"instructions":"s","input":[{"role":"user","content":"a"},{"type":"x"}]}"#,
                r#"{"instructions":"s","input":"a"}"#,
            ),
            (
                r#"{"contents":[{"role":"user","parts":[{"text":"a"}]}]}"#,
                r#"{"contents":[{"role":"user","parts":[{"text":"a"}]},{"role":"model"}]}"#,
                r#"{"contents":[{"role":"user","parts":[{"text":"b"}]}]}"#,
            ),
        ] {
            assert_eq!(of(first, None), of(next, None), "{first}");
            assert_ne!(of(first, None), of(other, None), "{first}");
            assert_eq!(of(first, Some("one")), of(other, Some("one")), "{first}");
            assert_ne!(of(first, Some("one")), of(first, Some("two")), "{first}");
        }
        let keyed = r#"{"prompt_cache_key":"k","input":"a"}"#;
        let same = r#"{"input":"b","prompt_cache_key":"k"}"#;
        assert_eq!(of(keyed, Some("one")), of(same, Some("two")));
        for nothing in [r#"{"model":"m"}"#, r#"{"messages":[],"input":""}"#] {
            assert_eq!(
                conversation(
                    nothing.as_bytes(),
                    &JsonIndex::new(nothing.as_bytes()).unwrap(),
                    None
                ),
                None
            );
        }
    }
}
