//! Adapts the earlier answers in a request that is not translated. After a failover they are those
//! of another provider, and have fields that this one refuses or lack one that it requires.

use memchr::memmem;
use serde_json::json;

use super::provider::Provider;
use super::reasoning::{ExtraContent, NO_REASONING};
use crate::protocol::{JsonObject, gemini, json_text, json_view as view};

const REASONING: &str = "reasoning_content";
const SIGNATURE: &str = "extra_content";
const CALLS: &str = "tool_calls";

/// Fields of an answer that Mistral, Groq and Cerebras refuse.
const REFUSED: [&str; 6] = [
    REASONING,
    "reasoning_details",
    SIGNATURE,
    "refusal",
    "annotations",
    "audio",
];

/// Returns the body with messages that the provider accepts; `None` if it accepts them as they are.
pub(crate) fn with_accepted_history(provider: &str, model: &str, body: &[u8]) -> Option<String> {
    let adapt: fn(&mut [JsonObject<'_>]) = match Provider::named(provider) {
        Provider::DeepSeek => add_reasoning,
        Provider::Gemini if gemini::checks_signatures(model) => add_signatures,
        Provider::Mistral => adapt_for_mistral,
        Provider::Groq => remove_refused,
        _ => return None,
    };
    // A first request need not be parsed.
    memmem::find(body, b"\"assistant\"")?;
    let mut request = JsonObject::parse(std::str::from_utf8(body).ok()?).ok()?;
    request.edit_items("messages", adapt);
    request.is_changed().then(|| request.to_string())
}

fn answers<'m, 'a>(
    messages: &'m mut [JsonObject<'a>],
) -> impl Iterator<Item = &'m mut JsonObject<'a>> {
    let is_answer = |message: &&mut JsonObject<'_>| message.value("role") == Some("\"assistant\"");
    messages.iter_mut().filter(is_answer)
}

/// Once a conversation has a call, DeepSeek requires the reasoning of every answer.
fn add_reasoning(messages: &mut [JsonObject<'_>]) {
    let has_calls = answers(messages).any(|answer| {
        let calls = answer.value(CALLS).unwrap_or_default();
        view::items(calls.as_bytes()).next().is_some()
    });
    for answer in answers(messages).filter(|_| has_calls) {
        answer.set_default(REASONING, Some(json_text(NO_REASONING)));
    }
}

/// Only the first of parallel calls has a signature.
fn add_signatures(messages: &mut [JsonObject<'_>]) {
    let placeholder = json!(ExtraContent::new(&gemini::placeholder_signature()));
    for answer in answers(messages) {
        answer.edit_items(CALLS, |calls| {
            if let Some(first) = calls.first_mut() {
                first.set_default(SIGNATURE, Some(&placeholder));
            }
        });
    }
}

fn remove_refused(messages: &mut [JsonObject<'_>]) {
    for answer in answers(messages) {
        answer.retain(|name| !REFUSED.contains(&name));
        answer.edit_items(CALLS, |calls| {
            for call in calls {
                call.take(SIGNATURE);
            }
        });
    }
}

fn adapt_for_mistral(messages: &mut [JsonObject<'_>]) {
    remove_refused(messages);
    for message in messages {
        // Groq and Cerebras write their reasoning here.
        message.take("reasoning");
        shorten_id(message, "tool_call_id");
        message.edit_items(CALLS, |calls| {
            for call in calls {
                shorten_id(call, "id");
            }
        });
    }
}

fn shorten_id(object: &mut JsonObject<'_>, field: &'static str) {
    let Some(id) = object.text(field) else {
        return;
    };
    let short = Provider::Mistral.call_id(&id);
    if short != id {
        object.set(field, json_text(&short));
    }
}

#[cfg(test)]
mod tests {
    use serde_json::Value;

    use super::*;

    #[test]
    fn each_provider_gets_what_it_accepts() {
        let plain =
            json!({"role": "assistant", "tool_calls": [{"id": "aaaaaaaaa"}, {"id": "bbbbbbbbb"}]});
        let with = |field: &str, of_call: Value| {
            let mut message = plain.clone();
            message[REASONING] = field.into();
            message["refusal"] = Value::Null;
            message[CALLS][0][SIGNATURE] = of_call;
            message
        };
        let full = with("thought", json!({"google": {"thought_signature": "s"}}));
        let mut reasoned = plain.clone();
        reasoned[REASONING] = NO_REASONING.into();
        let mut signed = plain.clone();
        signed[CALLS][0][SIGNATURE] =
            json!({"google": {"thought_signature": "skip_thought_signature_validator"}});
        for (provider, sent, expected) in [
            ("mistral", &full, Some(&plain)),
            ("groq", &full, Some(&plain)),
            ("deepseek", &plain, Some(&reasoned)),
            ("gemini", &plain, Some(&signed)),
            ("mistral", &plain, None),
            ("deepseek", &full, None),
            ("gemini", &full, None),
            ("gpu", &full, None),
        ] {
            let user = json!({"role": "user", "content": REASONING});
            let body = |message| json!({"messages": [user, message], "own": 1});
            let sent = body(sent).to_string();
            let adapted = with_accepted_history(provider, "gemini-3.8-flash", sent.as_bytes());
            let adapted = adapted.map(|text| serde_json::from_str::<Value>(&text).unwrap());
            assert_eq!(adapted, expected.map(body), "{provider}: {sent}");
        }
    }

    #[test]
    fn results_and_later_answers_are_adapted_too() {
        let body = json!({"messages": [
            {"role": "assistant", "tool_calls": [{"id": "toolu_246"}]},
            {"role": "tool", "tool_call_id": "toolu_246"},
            {"role": "assistant", "content": "done", "reasoning": "thought"}]});
        let messages = |provider| {
            let text = with_accepted_history(provider, "m", body.to_string().as_bytes()).unwrap();
            serde_json::from_str::<Value>(&text).unwrap()["messages"].take()
        };
        assert_eq!(messages("deepseek")[2][REASONING], NO_REASONING);
        let mistral = messages("mistral");
        let id = mistral[1]["tool_call_id"].as_str().unwrap();
        assert!(id != "toolu_246" && id.len() == 9, "{id}");
        assert_eq!(mistral[0][CALLS][0]["id"], id);
        assert_eq!(mistral[2].get("reasoning"), None);
    }
}
