//! Adapts the earlier responses in a request that is not translated. After a failover they are those
//! of another provider, and have fields that this one refuses or lack one that it requires.

use memchr::memmem;
use serde_json::json;

use super::reasoning::{ExtraContent, NO_REASONING};
use crate::json_size::has_more_values;
use crate::vendor::{CallIds, EarlierReasoning, Profile, Signatures};
use crate::{JsonObject, gemini, json_text, json_view as view};

const REASONING: &str = "reasoning_content";
const SIGNATURE: &str = "extra_content";
const CALLS: &str = "tool_calls";

/// Returns the body with messages that the provider accepts; `None` if it accepts them as they are, or if the body
/// has more than `max_values`.
pub fn with_accepted_history(
    profile: &Profile,
    model: &str,
    body: &[u8],
    max_values: usize,
) -> Option<String> {
    let needs_reasoning = profile.earlier_reasoning == EarlierReasoning::Required;
    let needs_signatures =
        profile.signatures == Signatures::Required && gemini::checks_signatures(model);
    let needs_ids = profile.call_ids == CallIds::NineAlphanumeric;
    if !(needs_reasoning || needs_signatures || needs_ids || profile.message_fields.is_some()) {
        return None;
    }
    let adapt = |messages: &mut [JsonObject<'_>]| {
        if let Some(fields) = profile.message_fields {
            let fields: Vec<_> = fields.split(' ').collect();
            answers(messages).for_each(|response| keep_fields(response, &fields));
        }
        if needs_reasoning {
            add_reasoning(messages);
        }
        if needs_signatures {
            add_signatures(messages);
        }
        if needs_ids {
            shorten_ids(messages);
        }
    };
    // A first request need not be parsed.
    memmem::find(body, b"\"assistant\"")?;
    if has_more_values(body, max_values) {
        return None;
    }
    let body = std::str::from_utf8(body).ok()?;
    JsonObject::edited(body, |request| request.edit_items("messages", adapt))
}

fn answers<'m, 'a>(
    messages: &'m mut [JsonObject<'a>],
) -> impl Iterator<Item = &'m mut JsonObject<'a>> {
    let is_response =
        |message: &&mut JsonObject<'_>| message.value("role") == Some("\"assistant\"");
    messages.iter_mut().filter(is_response)
}

/// Once a conversation has a call, DeepSeek requires the reasoning of every response.
fn add_reasoning(messages: &mut [JsonObject<'_>]) {
    let has_calls = answers(messages).any(|response| {
        let calls = response.value(CALLS).unwrap_or_default();
        view::items(calls.as_bytes()).next().is_some()
    });
    for response in answers(messages).filter(|_| has_calls) {
        response.set_default(REASONING, Some(json_text(NO_REASONING)));
    }
}

/// Only the first of parallel calls has a signature.
fn add_signatures(messages: &mut [JsonObject<'_>]) {
    let placeholder = json!(ExtraContent::new(&gemini::placeholder_signature()));
    for response in answers(messages) {
        response.edit_items(CALLS, |calls| {
            if let Some(first) = calls.first_mut() {
                first.set_default(SIGNATURE, Some(&placeholder));
            }
        });
    }
}

/// Keeps only these fields of a response, and the standard ones of its calls. Other providers and SDKs
/// add many more.
fn keep_fields(response: &mut JsonObject<'_>, known: &[&'static str]) {
    response.retain(|name| matches!(name, "role" | "content") || known.contains(&name));
    for name in known {
        if response.value(name).is_none() {
            response.take(name);
        }
    }
    response.edit_items(CALLS, |calls| {
        for call in calls {
            call.retain(|name| matches!(name, "id" | "type" | "function"));
            call.edit_object("function", |function| {
                function.retain(|name| matches!(name, "name" | "arguments"));
            });
        }
    });
}

fn shorten_ids(messages: &mut [JsonObject<'_>]) {
    for message in messages {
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
    let short = CallIds::NineAlphanumeric.fit(&id);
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
            let adapted = with_accepted_history(
                &crate::vendor::test_profile(provider, "m"),
                "gemini-3.8-flash",
                sent.as_bytes(),
                100,
            );
            let adapted = adapted.map(|text| serde_json::from_str::<Value>(&text).unwrap());
            assert_eq!(adapted, expected.map(body), "{provider}: {sent}");
        }
    }

    #[test]
    fn what_an_sdk_adds_is_removed() {
        let function = json!({"name": "f", "arguments": "{}"});
        let call = json!({"id": "aaaaaaaaa", "type": "function", "function": function});
        let clean = json!({"messages": [{"role": "assistant", "content": null, CALLS: [call]},
            {"role": "assistant", "content": "done"}]});
        let mut sent = clean.clone();
        sent["messages"][0]["function_call"] = Value::Null;
        sent["messages"][0][CALLS][0]["function"]["parsed_arguments"] = json!({});
        sent["messages"][1][CALLS] = Value::Null;
        sent["messages"][1]["parsed"] = Value::Null;
        for provider in ["mistral", "cerebras"] {
            let adapted = with_accepted_history(
                &crate::vendor::test_profile(provider, "m"),
                "m",
                sent.to_string().as_bytes(),
                100,
            );
            assert_eq!(adapted.unwrap().parse::<Value>().unwrap(), clean);
        }
    }

    #[test]
    fn results_and_later_answers_are_adapted_too() {
        let body = json!({"messages": [
            {"role": "assistant", "tool_calls": [{"id": "toolu_246"}]},
            {"role": "tool", "tool_call_id": "toolu_246"},
            {"role": "assistant", "content": "done", "reasoning": "thought"}]});
        let messages = |provider| {
            let text = with_accepted_history(
                &crate::vendor::test_profile(provider, "m"),
                "m",
                body.to_string().as_bytes(),
                100,
            )
            .unwrap();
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
