//! Hashes a prompt into a chain, so that Tyr recognizes a prefix without storing it.
//!
//! The chain has a *link* after the system prompt, and one after each message. A link is the hash of the
//! tools and of everything up to its place, so two prompts share a link exactly as far as a provider's cache
//! can serve one from the other. The hash is not cryptographic, and must not be stored or shown.
//!
//! For example, a turn has the messages A, B and C, and its links are S, SA, SAB and SABC. The next turn adds
//! D and E, and moves its cache marker from C to E. That changes the bytes of C, so the two share S, SA and
//! SAB.

use policy::PromptPrefix;
use twox_hash::XxHash3_64;

use super::INLINE_MEDIA_BYTES;
use super::prompt_parts::PromptParts;
use crate::json_index::RawJson;

/// The most links of messages that a chain keeps. Each costs a lookup if the prompt is unknown.
const MAX_LINKS: usize = 256;

/// How many of the last messages begin a prefix that is worth remembering. Clients move their cache markers,
/// which changes up to two messages.
const TAIL: usize = 3;

/// The most messages that may precede the first one of the user in a prompt's opening.
const MAX_OPENING: usize = 64;

/// The hashes of the prefixes of one prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromptChain {
    /// The link of the system prompt, and then those of the last messages.
    links: Vec<u64>,
    /// The bytes of the JSON of the tools and the system prompt.
    system_bytes: u64,
    /// The bytes of the JSON of the last messages, the last one first.
    tail_bytes: [u64; TAIL],
    bytes: u64,
    /// The hash of the system prompt and the messages up to the user's first one, which all turns of a
    /// conversation share. It omits the tools, because agents load more of them as they work.
    pub opening: u64,
    /// True if the prompt contains no earlier response.
    pub is_first_turn: bool,
}

fn hash(part: RawJson<'_>) -> u64 {
    XxHash3_64::oneshot(part.get().as_bytes())
}

fn join(link: u64, hash: u64) -> u64 {
    XxHash3_64::oneshot_with_seed(link, &hash.to_le_bytes())
}

fn size(part: RawJson<'_>) -> u64 {
    part.get().len() as u64
}

fn role(message: RawJson<'_>) -> Option<&str> {
    Some(message.field("role")?.get().trim_matches('"'))
}

impl PromptChain {
    /// Hashes the prompt of a request's body. Returns `None` if it has neither instructions nor messages.
    pub fn new(body: RawJson<'_>) -> Option<Self> {
        let parts = PromptParts::new(body);
        let mut messages = parts.messages().peekable();
        let is_instruction = |message: &RawJson<'_>| {
            let kind = || message.field("type").map(RawJson::get);
            matches!(role(*message), Some("system" | "developer"))
                || kind() == Some("\"additional_tools\"")
        };
        let leading = std::iter::from_fn(|| messages.next_if(is_instruction));
        let (mut link, mut bytes) = (0, 0);
        for part in parts.system().chain(leading) {
            (link, bytes) = (join(link, hash(part)), bytes + size(part));
        }
        if bytes == 0 && messages.peek().is_none() {
            return None;
        }
        let tools = parts.tools.map_or(0, hash);
        bytes += parts.tools.map_or(0, size);
        let mut chain = Self {
            links: vec![link ^ tools],
            system_bytes: bytes,
            tail_bytes: [0; TAIL],
            bytes,
            opening: link,
            is_first_turn: true,
        };
        let mut is_opening = true;
        for (position, message) in messages.enumerate() {
            link = join(link, hash(message));
            chain.push(link ^ tools, size(message));
            // Later roles decide nothing, and reading them would double the cost of a long conversation.
            if position < MAX_OPENING && (is_opening || chain.is_first_turn) {
                let is_text = message.get().starts_with('"');
                let role = if is_text { Some("user") } else { role(message) };
                if is_opening {
                    (chain.opening, is_opening) = (link, role != Some("user"));
                }
                chain.is_first_turn &= !matches!(role, None | Some("assistant" | "model"));
            }
        }
        chain.keep_last_links();
        Some(chain)
    }

    fn push(&mut self, link: u64, bytes: u64) {
        if self.links.len() == 2 * MAX_LINKS {
            self.keep_last_links();
        }
        self.links.push(link);
        self.tail_bytes.rotate_right(1);
        self.tail_bytes[0] = bytes;
        self.bytes += bytes;
    }

    fn keep_last_links(&mut self) {
        let first_kept = self.links.len().saturating_sub(MAX_LINKS).max(1);
        self.links.drain(1..first_kept);
    }

    /// Returns the links, from the shortest prefix to the longest.
    pub fn links(&self) -> &[u64] {
        &self.links
    }

    /// Returns the prefixes with which later prompts are likely to begin: the system prompt for subagents,
    /// and the last three for the next turn and for forks. `prompt_size` is the size of the whole prompt in
    /// bytes of text, and the sizes of the prefixes are parts of it.
    pub fn reusable_prefixes(&self, prompt_size: u64) -> impl Iterator<Item = PromptPrefix> {
        // An inlined image has far more bytes than it counts as text. Without its place, assume that it is in
        // the last messages, so that a new screenshot does not shrink the conversation before it.
        let mut excess = self.bytes.saturating_sub(prompt_size);
        let mut size = prompt_size;
        let tail = self.links[1..].iter().rev().zip(self.tail_bytes);
        let tail = tail.map(move |(link, bytes)| {
            let prefix = PromptPrefix { link: *link, size };
            let of_media = excess.min(bytes.saturating_sub(INLINE_MEDIA_BYTES));
            excess -= of_media;
            size = size.saturating_sub(bytes - of_media);
            prefix
        });
        let share = u128::from(self.system_bytes) * u128::from(prompt_size.min(self.bytes));
        let system = PromptPrefix {
            link: self.links[0],
            size: u64::try_from(share / u128::from(self.bytes)).unwrap_or_default(),
        };
        std::iter::once(system).chain(tail)
    }
}

#[cfg(test)]
mod tests;
