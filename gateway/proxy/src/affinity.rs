//! Identifies the conversation of a request, so that its requests go to the endpoint
//! that has the beginning cached.

use std::borrow::Cow;

use http::HeaderValue;
use serde::de::{IgnoredAny, SeqAccess, Visitor};
use serde::{Deserialize, Deserializer};
use serde_json::value::RawValue;
use sha2::{Digest, Sha256};

/// The fields that begin a prompt, in any protocol.
#[derive(Deserialize)]
struct PromptStart<'a> {
    #[serde(borrow, default)]
    prompt_cache_key: Option<&'a RawValue>,
    #[serde(borrow, default)]
    instructions: Option<&'a RawValue>,
    #[serde(borrow, default)]
    system: Option<&'a RawValue>,
    #[serde(
        borrow,
        default,
        rename = "systemInstruction",
        alias = "system_instruction"
    )]
    system_instruction: Option<&'a RawValue>,
    #[serde(borrow, default)]
    messages: Option<&'a RawValue>,
    #[serde(borrow, default)]
    contents: Option<&'a RawValue>,
    #[serde(borrow, default)]
    input: Option<&'a RawValue>,
    #[serde(borrow, default)]
    prompt: Option<&'a RawValue>,
}

impl<'a> PromptStart<'a> {
    /// The JSON of all that comes before the first response.
    fn texts(&self) -> Vec<&'a str> {
        let fields = [
            self.instructions,
            self.system,
            self.system_instruction,
            self.prompt,
        ];
        let mut texts: Vec<&str> = fields.into_iter().flatten().map(RawValue::get).collect();
        for messages in [self.messages, self.contents, self.input]
            .into_iter()
            .flatten()
        {
            let list = Some(messages.get()).filter(|text| text.starts_with('['));
            match list.and_then(|list| serde_json::from_str::<FirstMessages<'_>>(list).ok()) {
                Some(first) => texts.extend(first.0.into_iter().map(RawValue::get)),
                // A text instead of a list.
                None => texts.push(messages.get()),
            }
        }
        texts.retain(|text| *text != "\"\"");
        texts
    }
}

/// Most messages that identify a conversation.
const FIRST_MAX: usize = 64;

/// The messages up to the first one of the user.
struct FirstMessages<'a>(Vec<&'a RawValue>);

#[derive(Deserialize)]
struct Message<'a> {
    #[serde(borrow, default)]
    role: Option<Cow<'a, str>>,
}

/// Returns a number for the conversation: by the client's cache key, else by its session
/// header, else by the prompt up to the first message of the user. `None` if there is none of these.
pub(crate) fn conversation(body: &[u8], session: Option<&HeaderValue>) -> Option<u64> {
    let start: PromptStart<'_> = serde_json::from_slice(body).ok()?;
    let mut hash = Sha256::new();
    let key = start.prompt_cache_key.filter(|key| key.get() != "null");
    if let Some(key) = key {
        hash.update(key.get());
    } else if let Some(session) = session {
        hash.update(session);
    } else {
        let start = start.texts();
        if start.is_empty() {
            return None;
        }
        start.iter().for_each(|text| hash.update(text));
    }
    let hash = hash.finalize();
    let first = hash.iter().take(8);
    Some(first.fold(0, |number, byte| number << 8 | u64::from(*byte)))
}

impl<'de> Deserialize<'de> for FirstMessages<'de> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        struct First;

        impl<'de> Visitor<'de> for First {
            type Value = FirstMessages<'de>;

            fn expecting(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
                f.write_str("a list of messages")
            }

            fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<Self::Value, A::Error> {
                let mut first = Vec::new();
                while let Some(message) = list.next_element::<&RawValue>()? {
                    first.push(message);
                    let parsed = Some(message.get())
                        .filter(|text| text.starts_with('{'))
                        .and_then(|text| serde_json::from_str::<Message<'_>>(text).ok());
                    let is_of_user = parsed.is_some_and(|it| it.role.as_deref() == Some("user"));
                    if is_of_user || first.len() == FIRST_MAX {
                        while list.next_element::<IgnoredAny>()?.is_some() {}
                    }
                }
                Ok(FirstMessages(first))
            }
        }

        deserializer.deserialize_seq(First)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(body: &str, session: Option<&str>) -> u64 {
        let session = session.map(|session| session.parse().expect("a value"));
        conversation(body.as_bytes(), session.as_ref()).expect("an object")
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
            assert_eq!(conversation(nothing.as_bytes(), None), None);
        }
    }
}
