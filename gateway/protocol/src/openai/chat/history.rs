//! Adapts the earlier answers in a request that is not translated. After a failover they are those
//! of another provider, and have fields that this one refuses or lack one that it requires.

use memchr::memmem;
use serde_json::json;

use super::provider::Provider;
use super::reasoning::{ExtraContent, NO_REASONING};
use crate::json_size::has_more_values;
use crate::{JsonObject, gemini, json_text, json_view as view};

const REASONING: &str = "reasoning_content";
const SIGNATURE: &str = "extra_content";
const CALLS: &str = "tool_calls";

/// Returns the body with messages that the provider accepts; `None` if it accepts them as they are, or if the body
/// has more than `max_values`.
pub fn with_accepted_history(
    provider: &str,
    model: &str,
    body: &[u8],
    max_values: usize,
) -> Option<String> {
    let adapt: fn(&mut [JsonObject<'_>]) = match Provider::named(provider) {
        Provider::DeepSeek => add_reasoning,
        Provider::Gemini if gemini::checks_signatures(model) => add_signatures,
        Provider::Mistral => adapt_for_mistral,
        Provider::Groq => adapt_for_groq,
        _ => return None,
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

/// Keeps only these fields of an answer, and the standard ones of its calls. Other providers and SDKs
/// add many more.
fn keep_fields(answer: &mut JsonObject<'_>, known: &[&'static str]) {
    answer.retain(|name| matches!(name, "role" | "content") || known.contains(&name));
    for name in known {
        if answer.value(name).is_none() {
            answer.take(name);
        }
    }
    answer.edit_items(CALLS, |calls| {
        for call in calls {
            call.retain(|name| matches!(name, "id" | "type" | "function"));
            call.edit_object("function", |function| {
                function.retain(|name| matches!(name, "name" | "arguments"));
            });
        }
    });
}

fn adapt_for_groq(messages: &mut [JsonObject<'_>]) {
    for answer in answers(messages) {
        keep_fields(answer, &[CALLS, "function_call", "name", "reasoning"]);
    }
}

fn adapt_for_mistral(messages: &mut [JsonObject<'_>]) {
    answers(messages).for_each(|answer| keep_fields(answer, &[CALLS, "prefix"]));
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
            let adapted = with_accepted_history(provider, "gemini-3.8-flash", sent.as_bytes(), 100);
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
            let adapted = with_accepted_history(provider, "m", sent.to_string().as_bytes(), 100);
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
            let text =
                with_accepted_history(provider, "m", body.to_string().as_bytes(), 100).unwrap();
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
