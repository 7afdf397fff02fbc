//! Identifies the conversation of a request, so that its requests go to the account or server that has
//! the beginning cached.

use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;

use gateway_config::live::LiveConfig;
use gateway_protocol::coding_agent;
use gateway_protocol::json_index::{JsonIndex, RawJson};
use gateway_protocol::request::PromptChain;
use http::HeaderValue;
use policy::Timestamp;
use sha2::{Digest, Sha256};

/// More requests a minute from one agent on one node are no conversation, but a job that shares a key or an opening.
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
    /// `chain` is the prompt's, unless it has none.
    pub(crate) fn classify(
        &self,
        body: RawJson<'_>,
        chain: Option<&PromptChain>,
        session: Option<&HeaderValue>,
        agent: Option<&HeaderValue>,
        now: Timestamp,
    ) -> Option<Conversation> {
        let is_first_turn = chain.is_none_or(|chain| chain.is_first_turn);
        let is_calm = |earlier: Option<u64>| earlier.is_none_or(|count| count < MAX_RATE);
        // Each subagent has its own count. Together they exceed the rate, and still share a cache.
        let agent = agent.map_or(0, |agent| hash_of([b"agent".as_slice(), agent.as_bytes()]));
        let stated = stated_hash(body, session);
        let stated = stated.filter(|hash| is_calm(self.count(hash ^ agent, now)));
        let hash = stated.or_else(|| {
            let hash = chain?.opening;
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

/// Returns the session of a request: the first header that a provider has as its `session_header`, or else
/// the session of a coding agent. `header` looks up a request header.
pub(crate) fn session<T>(live: &LiveConfig, header: impl Fn(&str) -> Option<T>) -> Option<T> {
    let upstreams = live.upstreams.iter();
    let names = upstreams.filter_map(|it| it.config.session_header.as_ref());
    let mut names = names.peekable();
    names.peek()?;
    let configured = names.find_map(|name| header(name.as_str()));
    configured.or_else(|| coding_agent::session_id(header))
}

/// Returns a number for the conversation: by the client's cache key, else by its session
/// header, else by the prompt up to the first message of the user. `None` if there is none of these.
pub(crate) fn conversation(
    body: &[u8],
    index: &JsonIndex,
    session: Option<&HeaderValue>,
) -> Option<u64> {
    let body = index.root(body)?;
    stated_hash(body, session).or_else(|| Some(PromptChain::new(body)?.opening))
}

fn stated_hash(body: RawJson<'_>, session: Option<&HeaderValue>) -> Option<u64> {
    let key = body
        .field("prompt_cache_key")
        .map(|key| key.get().as_bytes());
    Some(hash_of([key.or(session.map(HeaderValue::as_bytes))?]))
}

/// Returns the number of the conversation that these texts identify.
pub(crate) fn hash_of(texts: impl IntoIterator<Item = impl AsRef<[u8]>>) -> u64 {
    let mut hash = Sha256::new();
    texts.into_iter().for_each(|text| hash.update(text));
    let hash = hash.finalize();
    let first = hash.iter().take(8);
    first.fold(0, |number, byte| number << 8 | u64::from(*byte))
}

#[cfg(test)]
mod tests;
