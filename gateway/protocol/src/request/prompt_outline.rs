//! Hashes each part of a prompt by itself, so that two turns show which part has changed.
//!
//! The messages are divided at the model's responses. For example, in `U1 A1 U2 A2 U3` the *head* is `U1 A1 U2`
//! and the *tail* is `A2 U3`. The previous turn had the head `U1` and the tail `A1 U2`. Like the links of a
//! chain, these hashes are not cryptographic, and must not be stored or shown.

use gateway_json::hash::{PieceHasher, hash, join};

use super::cache_markers::with_plain_content;
use super::prompt_parts::{PromptParts, role};
use crate::json_index::RawJson;

/// The hashes of the parts of one prompt, without its cache markers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PromptOutline {
    /// The hash of the tools, and of the settings for choosing one.
    pub tools: u64,
    /// The hash of the system prompt, and of the settings that providers write into it.
    pub system: u64,
    pub head: u64,
    pub tail: u64,
    pub previous_head: u64,
    pub previous_tail: u64,
    /// The hash of the messages before the model's first response.
    pub task: u64,
    /// The hash of `prompt_cache_key`; 0 without one.
    pub cache_key: u64,
    pub head_messages: usize,
    pub messages: usize,
    pub has_tools: bool,
    /// For how long the request asks OpenAI to keep the prompt.
    pub lifetime_minutes: Option<u16>,
}

/// Collects the hashes of the parts, which the chain of the prompt computes anyway.
pub(super) struct OutlineBuilder<'a> {
    outline: PromptOutline,
    messages: Vec<RawJson<'a>>,
    hashes: Vec<[u8; 8]>,
}

/// Returns true for a message or item that the model has written.
fn is_response(message: RawJson<'_>) -> bool {
    if let Some(role) = role(message) {
        return matches!(role, "assistant" | "model");
    }
    let kind = message.field("type").map(|it| it.get().trim_matches('"'));
    kind.is_some_and(|it| {
        it.ends_with("_call") || matches!(it, "reasoning" | "thought" | "model_output")
    })
}

/// Reads a lifetime such as `30m` or `24h`.
fn minutes(lifetime: RawJson<'_>) -> Option<u16> {
    let text = lifetime.get().trim_matches('"');
    let hours = || text.strip_suffix('h')?.parse::<u16>().ok()?.checked_mul(60);
    hours().or_else(|| text.strip_suffix('m')?.parse().ok())
}

impl<'a> OutlineBuilder<'a> {
    /// `tools` is the hash of the request's tools.
    pub(super) fn new(parts: &PromptParts<'a>, tools: u64) -> Self {
        Self {
            outline: PromptOutline {
                tools: join(tools, parts.tool_settings),
                system: parts.system_settings,
                has_tools: parts.tools.is_some_and(|it| it.items().next().is_some()),
                cache_key: parts.cache_key.map_or(0, |it| hash(it.get().as_bytes())),
                lifetime_minutes: parts.lifetime.and_then(minutes),
                ..PromptOutline::default()
            },
            messages: Vec::new(),
            hashes: Vec::new(),
        }
    }

    /// Adds a block of the system prompt, or an item with further tools.
    pub(super) fn add_instruction(&mut self, hash: u64, is_tools: bool) {
        let outline = &mut self.outline;
        if is_tools {
            (outline.tools, outline.has_tools) = (join(outline.tools, hash), true);
        } else {
            outline.system = join(outline.system, hash);
        }
    }

    #[inline(always)]
    pub(super) fn add_message(&mut self, message: RawJson<'a>, hash: u64) {
        self.messages.push(message);
        self.hashes.push(hash.to_le_bytes());
    }

    /// `task_messages` is the number of messages before the model's first response.
    pub(super) fn finish(self, task_messages: usize) -> PromptOutline {
        let messages = self.messages.len();
        let head = self.last_response(messages);
        let previous_head = self.last_response(head);
        let of_first = |count: usize| hash(self.hashes[..count].as_flattened());
        let of_tail = |start: usize, end: usize| {
            (start..end).fold(0, |sum, at| join(sum, self.plain_hash(at)))
        };
        PromptOutline {
            head: of_first(head),
            tail: of_tail(head, messages),
            previous_head: of_first(previous_head),
            previous_tail: of_tail(previous_head, head),
            task: of_first(task_messages),
            head_messages: head,
            messages,
            ..self.outline
        }
    }

    /// Returns where the last response before `end` begins, or 0. A response at the very end does not count,
    /// because the client has begun it for the model to complete.
    fn last_response(&self, end: usize) -> usize {
        let mut earlier = self.messages[..end].iter().map(|it| is_response(*it));
        let mut last = |wanted: bool| earlier.rposition(|is_response| is_response == wanted);
        let before = last(false)
            .and_then(|_| last(true))
            .and_then(|_| last(false));
        before.map_or(0, |at| at + 1)
    }

    /// Returns a hash of a message that is the same whether its text is a string or a single block. Some clients
    /// write a block only while it has a cache marker.
    fn plain_hash(&self, at: usize) -> u64 {
        with_plain_content(self.messages[at]).map_or(
            u64::from_le_bytes(self.hashes[at]),
            |pieces| {
                let mut hasher = PieceHasher::default();
                pieces
                    .into_iter()
                    .fold(0, |_, piece| hasher.add(piece.as_bytes()))
            },
        )
    }
}

#[cfg(test)]
mod tests;
