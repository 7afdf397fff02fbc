//! Finds the tools, the system prompt and the messages of a request, in any protocol.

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
