//! Hashes a prompt into a chain, so that Tyr recognizes a prefix without storing it.
//!
//! The chain has a *link* after the system prompt, after each message, and at each cache marker. A link is the
//! hash of the tools and of everything up to its place, so two prompts share a link as far as a provider's
//! cache can serve one from the other. The hash is not cryptographic, and must not be stored or shown.
//!
//! For example, a turn has the system prompt S and the messages A, B and C, so its links are S, SA, SAB and
//! SABC. The next turn adds D and E, and shares all four. A subagent with another task shares only S.

use gateway_json::hash::{PieceHasher, hash, join};
use policy::PromptPrefix;

use super::INLINE_MEDIA_BYTES;
use super::cache_markers::{self, CacheMarkers};
use super::prompt_outline::{OutlineBuilder, PromptOutline};
use super::prompt_parts::{PromptParts, role};
use crate::json_index::RawJson;

/// The most links that a chain keeps besides the system prompt's. Each costs a lookup if the prompt is
/// unknown.
const MAX_LINKS: usize = 256;

/// How many of the last messages end a prefix that is worth remembering. Clients replace their last messages,
/// for example to drop a reminder.
const TAIL: usize = 3;

/// The most messages that may precede the first one of the user in a prompt's opening.
const MAX_OPENING: usize = 64;

/// The hashes of the prefixes of one prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PromptChain {
    /// The links of the system prompt, and then the last of the others.
    links: Vec<u64>,
    /// The prefixes that are worth remembering, each with the bytes of its JSON. The system prompt is first.
    reusable: Vec<PromptPrefix>,
    /// The bytes of the prompt's JSON.
    bytes: u64,
    has_media: bool,
    /// The hash of the system prompt and the messages up to the user's first one, which all turns of a
    /// conversation share. It omits the tools, because agents load more of them as they work.
    pub opening: u64,
    /// True if the prompt contains no earlier response.
    pub is_first_turn: bool,
    pub outline: PromptOutline,
}

/// Hashes the parts of a prompt, one after the other.
struct ChainBuilder<'a> {
    markers: &'a CacheMarkers,
    tools: u64,
    /// The hash of all parts so far, without the tools.
    parts: u64,
    bytes: u64,
    links: Vec<u64>,
    /// How many of `links` belong to the system prompt. These are always kept.
    system_links: usize,
    marked: Vec<PromptPrefix>,
}

/// Returns true for the messages with which OpenAI's protocols state the system prompt and further tools.
fn is_instruction(message: &RawJson<'_>) -> bool {
    matches!(role(*message), Some("system" | "developer")) || is_tools(*message)
}

fn is_tools(message: RawJson<'_>) -> bool {
    message.field("type").map(RawJson::get) == Some("\"additional_tools\"")
}

impl ChainBuilder<'_> {
    /// Returns the prefix that ends `bytes` into the next part, if the part has this `hash` up to there.
    fn prefix(&self, hash: u64, bytes: usize) -> PromptPrefix {
        PromptPrefix {
            link: join(self.parts, hash) ^ self.tools,
            size: self.bytes + bytes as u64,
        }
    }

    /// Adds a block of the system prompt or a message. Returns the prefix that ends with it, and its own hash.
    fn add(&mut self, part: RawJson<'_>) -> (PromptPrefix, u64) {
        let json = part.get().as_bytes();
        let markers = self.markers.of(part);
        let whole = if markers.is_empty() {
            hash(json)
        } else {
            let (mut hasher, mut start) = (PieceHasher::default(), 0);
            for marker in markers {
                let marked = self.prefix(hasher.add(&json[start..marker.start]), marker.start);
                self.links.push(marked.link);
                self.marked.push(marked);
                start = marker.end;
            }
            if let Some(pieces) = cache_markers::with_plain_content(part) {
                let mut plain = PieceHasher::default();
                let [.., plain] = pieces.map(|piece| plain.add(piece.as_bytes()));
                self.marked.push(self.prefix(plain, json.len()));
            }
            hasher.add(&json[start..])
        };
        let prefix = self.prefix(whole, json.len());
        (self.parts, self.bytes) = (prefix.link ^ self.tools, prefix.size);
        (prefix, whole)
    }

    fn keep_last_links(&mut self) {
        let first_kept = self.links.len().saturating_sub(MAX_LINKS);
        self.links
            .drain(self.system_links..first_kept.max(self.system_links));
    }
}

impl PromptChain {
    /// Hashes the prompt of a request's body. Returns `None` if it has neither instructions nor messages.
    pub fn new(body: RawJson<'_>) -> Option<Self> {
        Self::with_markers(body, &CacheMarkers::search(body), false)
    }

    pub(super) fn with_markers(
        body: RawJson<'_>,
        markers: &CacheMarkers,
        has_media: bool,
    ) -> Option<Self> {
        let parts = PromptParts::new(body);
        let tools = parts.tools.map_or("", RawJson::get);
        let mut builder = ChainBuilder {
            markers,
            tools: hash(tools.as_bytes()),
            parts: 0,
            bytes: tools.len() as u64,
            links: Vec::with_capacity(64),
            system_links: 0,
            marked: Vec::new(),
        };
        let mut outline = OutlineBuilder::new(&parts, builder.tools);
        let mut messages = parts.messages().peekable();
        let leading = std::iter::from_fn(|| messages.next_if(is_instruction));
        let mut system = None;
        for part in parts.system().chain(leading) {
            let (prefix, hash) = builder.add(part);
            outline.add_instruction(hash, is_tools(part));
            system = Some(prefix);
        }
        // Without a system prompt, the first prefix has only the tools.
        let system = system.or_else(|| {
            messages.peek()?;
            Some(PromptPrefix {
                link: builder.tools,
                size: builder.bytes,
            })
        })?;
        builder.links.push(system.link);
        builder.system_links = builder.links.len();
        let (mut opening, mut is_opening, mut is_first_turn) = (builder.parts, true, true);
        let (mut tail, mut task_messages) = ([None; TAIL], 0);
        for (position, message) in messages.enumerate() {
            let (prefix, hash) = builder.add(message);
            outline.add_message(message, hash);
            builder.links.push(prefix.link);
            tail[position % TAIL] = Some(prefix);
            if builder.links.len() >= 2 * MAX_LINKS {
                builder.keep_last_links();
            }
            // Later roles decide nothing, and reading them would double the cost of a long conversation.
            if position < MAX_OPENING && (is_opening || is_first_turn) {
                let is_text = message.get().starts_with('"');
                let role = if is_text { Some("user") } else { role(message) };
                if is_opening {
                    (opening, is_opening) = (builder.parts, role != Some("user"));
                }
                is_first_turn &= !matches!(role, None | Some("assistant" | "model"));
                task_messages += usize::from(is_first_turn);
            }
        }
        builder.keep_last_links();
        let others = builder.marked.into_iter().chain(tail.into_iter().flatten());
        Some(Self {
            links: builder.links,
            reusable: std::iter::once(system).chain(others).collect(),
            bytes: builder.bytes,
            has_media,
            opening,
            is_first_turn,
            outline: outline.finish(task_messages),
        })
    }

    /// Returns the links, from the shortest prefix to the longest.
    pub fn links(&self) -> &[u64] {
        &self.links
    }

    /// Returns the prefixes with which later prompts are likely to begin: the system prompt for subagents,
    /// the marked ones, and the last three for the next turn and for forks. `prompt_size` is the size of the
    /// whole prompt in bytes of text, and the sizes of the prefixes are parts of it.
    pub fn reusable_prefixes(&self, prompt_size: u64) -> impl Iterator<Item = PromptPrefix> {
        let excess = self.bytes.saturating_sub(prompt_size);
        let prefixes = self.reusable.iter().enumerate();
        prefixes.map(move |(position, &PromptPrefix { link, size })| {
            // An inlined image has far more bytes than it counts as text. Assume that it comes after the
            // prefix if it can, so that a new screenshot does not shrink the conversation before it.
            let size = if self.has_media && position > 0 {
                let rest = self.bytes - size;
                let of_media = excess.min(rest.saturating_sub(INLINE_MEDIA_BYTES));
                prompt_size.saturating_sub(rest - of_media)
            } else {
                let share = u128::from(prompt_size) * u128::from(size) / u128::from(self.bytes);
                u64::try_from(share).unwrap_or_default()
            };
            PromptPrefix { link, size }
        })
    }
}

#[cfg(test)]
mod tests;
