//! Finds the tools, the system prompt and the messages of a request, in any protocol.

use gateway_json::hash::hash;

use crate::json_index::RawJson;

/// Claude Code begins its system prompt with this line, which changes between turns. Anthropic removes it
/// before it looks into its cache.
const BILLING_LINE: &str = "\"x-anthropic-billing-header:";

/// The fields of a request that make up its prompt.
#[derive(Clone, Copy, Default)]
pub(super) struct PromptParts<'a> {
    pub(super) tools: Option<RawJson<'a>>,
    system: Option<RawJson<'a>>,
    /// A legacy completion's text, or the stored prompt that a request of the Responses API names.
    prompt: Option<RawJson<'a>>,
    messages: Option<RawJson<'a>>,
    /// For how long the provider should cache the prompt.
    pub(super) lifetime: Option<RawJson<'a>>,
    /// Selects one of the provider's caches.
    pub(super) cache_key: Option<RawJson<'a>>,
    /// Hashes of the settings that providers write into the prompt, beside the tools or the system prompt.
    pub(super) tool_settings: u64,
    pub(super) system_settings: u64,
}

impl<'a> PromptParts<'a> {
    pub(super) fn new(body: RawJson<'a>) -> Self {
        let mut parts = Self::default();
        for (name, value) in body.fields() {
            let part = match name.string().as_deref() {
                Ok("tools" | "functions") => &mut parts.tools,
                Ok("system" | "instructions" | "systemInstruction" | "system_instruction") => {
                    &mut parts.system
                }
                Ok("prompt") => &mut parts.prompt,
                Ok("messages" | "contents" | "input") => &mut parts.messages,
                Ok("prompt_cache_key") => &mut parts.cache_key,
                Ok("prompt_cache_retention") => &mut parts.lifetime,
                Ok("prompt_cache_options") => {
                    parts.lifetime = value.field("ttl").or(parts.lifetime);
                    continue;
                }
                Ok("tool_choice" | "toolConfig" | "parallel_tool_calls") => {
                    parts.tool_settings ^= hash(value.get().as_bytes());
                    continue;
                }
                Ok(
                    "thinking" | "reasoning" | "reasoning_effort" | "output_config"
                    | "response_format" | "text" | "speed",
                ) => {
                    parts.system_settings ^= hash(value.get().as_bytes());
                    continue;
                }
                _ => continue,
            };
            if !matches!(value.get(), "null" | "\"\"") {
                *part = Some(value);
            }
        }
        parts
    }

    /// Returns the blocks of the system prompt, without Claude Code's billing line.
    pub(super) fn system(self) -> impl Iterator<Item = RawJson<'a>> {
        let is_billing_line = |block: &RawJson<'_>| {
            let text = block.field("text");
            text.is_some_and(|text| text.get().starts_with(BILLING_LINE))
        };
        let blocks = items(self.system).filter(move |block| !is_billing_line(block));
        blocks.chain(self.prompt)
    }

    pub(super) fn messages(self) -> impl Iterator<Item = RawJson<'a>> {
        items(self.messages)
    }
}

/// Returns the items of a list. Any other value is a single item.
fn items(value: Option<RawJson<'_>>) -> impl Iterator<Item = RawJson<'_>> {
    let single = value.filter(|value| !value.get().starts_with('['));
    value.into_iter().flat_map(RawJson::items).chain(single)
}

pub(super) fn role(message: RawJson<'_>) -> Option<&str> {
    Some(message.field("role")?.get().trim_matches('"'))
}
