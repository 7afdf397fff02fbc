//! Identifies the conversation of a request, so that its requests go to the endpoint
//! that has the beginning cached.

use gateway_config::live::LiveConfig;
use gateway_protocol::json_index::{JsonIndex, RawJson};
use http::{HeaderMap, HeaderValue};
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
    let mut hash = Sha256::new();
    if let Some(key) = body.field("prompt_cache_key") {
        hash.update(key.get());
    } else if let Some(session) = session {
        hash.update(session);
    } else {
        let start = prompt_start(body);
        if start.is_empty() {
            return None;
        }
        start.iter().for_each(|text| hash.update(text));
    }
    let hash = hash.finalize();
    let first = hash.iter().take(8);
    Some(first.fold(0, |number, byte| number << 8 | u64::from(*byte)))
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
pub(crate) fn is_first_turn(body: &[u8], index: &JsonIndex) -> bool {
    let lists = MESSAGES
        .iter()
        .filter_map(|name| index.root(body)?.field(name));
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
