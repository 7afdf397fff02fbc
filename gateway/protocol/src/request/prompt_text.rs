//! Extracts the text that a model reads of a prompt, for a tokenizer.

use super::INLINE_MEDIA_BYTES;
use super::prompt_parts::PromptParts;
use super::prompt_size::MEDIA_NAMES;
use crate::json_index::RawJson;

/// The tokens that a chat template adds to each message, besides its role.
const TOKENS_PER_MESSAGE: u64 = 2;

/// The fields of a message that a model does not read as text.
const UNREAD_NAMES: [&str; 10] = [
    "type",
    "cache_control",
    "id",
    "call_id",
    "tool_call_id",
    "tool_use_id",
    "signature",
    "encrypted_content",
    "thoughtSignature",
    "thought_signature",
];

/// The text of a prompt.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct PromptText {
    /// The strings of the prompt, each with a line end.
    pub text: String,
    /// The tokens that are not in `text`: those of the chat template, of numbers and of inlined images.
    pub other_tokens: u64,
}

impl PromptText {
    /// Reads the prompt of a request's body. `has_media` is [`super::RequestFacts::has_media`].
    pub fn new(body: RawJson<'_>, has_media: bool) -> Self {
        let (parts, mut prompt) = (PromptParts::new(body), Self::default());
        if let Some(tools) = parts.tools {
            prompt.add_definition(tools);
        }
        for message in parts.system().chain(parts.messages()) {
            prompt.other_tokens += TOKENS_PER_MESSAGE;
            prompt.add_content(message, has_media);
        }
        prompt
    }

    /// Adds a value that the model sees as JSON, so its field names count too.
    fn add_definition(&mut self, value: RawJson<'_>) {
        for (name, value) in value.fields() {
            self.add_scalar(name);
            self.add_definition(value);
        }
        value.items().for_each(|item| self.add_definition(item));
        self.add_scalar(value);
    }

    fn add_content(&mut self, value: RawJson<'_>, has_media: bool) {
        for (name, value) in value.fields() {
            let name = name.get().trim_matches('"');
            let is_encoded = || value.get().starts_with('"') && !value.get().contains(' ');
            if has_media && MEDIA_NAMES.contains(&name.as_bytes()) && is_encoded() {
                self.other_tokens += INLINE_MEDIA_BYTES.min(value.get().len() as u64) / 4;
            } else if !UNREAD_NAMES.contains(&name) {
                self.add_content(value, has_media);
            }
        }
        for item in value.items() {
            self.add_content(item, has_media);
        }
        self.add_scalar(value);
    }

    fn add_scalar(&mut self, value: RawJson<'_>) {
        match value.get().as_bytes().first() {
            Some(b'{' | b'[' | b'n') | None => {}
            Some(b'"') => {
                // A string with half a surrogate pair cannot be decoded, so it counts as it is written.
                let text = value.string().unwrap_or_else(|_| value.get().into());
                self.text.push_str(&text);
                self.text.push('\n');
            }
            Some(_) => self.other_tokens += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_index::unindexed;

    #[test]
    fn the_text_has_what_the_model_reads() {
        let image = "A".repeat(100_000);
        for (body, text, other_tokens) in [
            (
                r#"{"model":"m","messages":[{"role":"user","content":"\u0434\u0430"}]}"#.to_owned(),
                "user\nда\n",
                2,
            ),
            (
                r#"{"tools":[{"name":"f","strict":true}],"system":"s","messages":[{"content":[
                    {"type":"thinking","thinking":"t","signature":"AAAA"}]}]}"#
                    .to_owned(),
                "name\nf\nstrict\ns\nt\n",
                5,
            ),
            (r#"{"prompt":[17,42]}"#.to_owned(), "", 4),
            (
                format!(r#"{{"input":[{{"content":[{{"image_url":"data:{image}"}}]}}]}}"#),
                "",
                1_602,
            ),
        ] {
            let found = PromptText::new(unindexed(body.as_bytes()), true);
            assert_eq!((&*found.text, found.other_tokens), (text, other_tokens));
        }
    }
}
