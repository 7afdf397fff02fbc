//! Adapts the earlier answers in a request that is not translated. After a failover they are those
//! of another provider, and have fields that this one refuses or lack one that it requires.

use memchr::memmem;
use serde_json::{Map, Value, json};

use super::provider::{Provider, has_word};
use super::reasoning::{ExtraContent, NO_REASONING};
use crate::protocol::{JsonObject, gemini};

const REASONING: &str = "reasoning_content";
const DETAILS: &str = "reasoning_details";
const SIGNATURE: &str = "extra_content";
const CALLS: &str = "tool_calls";

/// Fields of an answer that Mistral, Groq and Cerebras refuse.
const REFUSED: [&str; 6] = [
    REASONING,
    DETAILS,
    SIGNATURE,
    "refusal",
    "annotations",
    "audio",
];

type Message = Map<String, Value>;

/// Returns the body with messages that the provider accepts; `None` if it accepts them as they are.
pub(crate) fn with_accepted_history(provider: &str, model: &str, body: &[u8]) -> Option<String> {
    let adapt: fn(&mut [Message]) = match Provider::named(provider) {
        Provider::DeepSeek => add_reasoning,
        Provider::Gemini if gemini::checks_signatures(model) => add_signatures,
        Provider::Mistral => adapt_for_mistral,
        Provider::Other if has_word(provider, "groq") || has_word(provider, "cerebras") => {
            remove_refused
        }
        _ => return None,
    };
    // Most bodies need not be parsed.
    let mut names = REFUSED.iter().chain([&CALLS]);
    names.find_map(|name| memmem::find(body, name.as_bytes()))?;
    let mut request = JsonObject::parse(std::str::from_utf8(body).ok()?).ok()?;
    let sent: Vec<Message> = serde_json::from_str(request.value("messages")?).ok()?;
    let mut messages = sent.clone();
    adapt(&mut messages);
    if messages == sent {
        return None;
    }
    request.set("messages", serde_json::to_string(&messages).ok()?);
    Some(request.to_string())
}

fn answers(messages: &mut [Message]) -> impl Iterator<Item = &mut Message> {
    let is_answer =
        |message: &&mut Message| message.get("role").is_some_and(|it| it == "assistant");
    messages.iter_mut().filter(is_answer)
}

fn calls(message: &mut Message) -> impl Iterator<Item = &mut Message> {
    let calls = message.get_mut(CALLS).and_then(Value::as_array_mut);
    calls.into_iter().flatten().filter_map(Value::as_object_mut)
}

fn set_if_missing(object: &mut Message, name: &str, value: Value) {
    if object.get(name).is_none_or(Value::is_null) {
        object.insert(name.to_owned(), value);
    }
}

/// Once a conversation has a call, DeepSeek requires the reasoning of every answer.
fn add_reasoning(messages: &mut [Message]) {
    let has_calls = answers(messages).any(|answer| calls(answer).next().is_some());
    for answer in answers(messages).filter(|_| has_calls) {
        set_if_missing(answer, REASONING, NO_REASONING.into());
    }
}

/// Only the first of parallel calls has a signature.
fn add_signatures(messages: &mut [Message]) {
    let placeholder = json!(ExtraContent::new(&gemini::placeholder_signature()));
    for first in answers(messages).filter_map(|answer| calls(answer).next()) {
        set_if_missing(first, SIGNATURE, placeholder.clone());
    }
}

fn remove_refused(messages: &mut [Message]) {
    for answer in answers(messages) {
        answer.retain(|name, _| !REFUSED.contains(&name.as_str()));
        for call in calls(answer) {
            call.remove(SIGNATURE);
        }
    }
}

fn adapt_for_mistral(messages: &mut [Message]) {
    remove_refused(messages);
    let shorten = |id: Option<&mut Value>| {
        if let Some(Value::String(id)) = id {
            *id = Provider::Mistral.call_id(id).into_owned();
        }
    };
    for message in messages {
        shorten(message.get_mut("tool_call_id"));
        calls(message).for_each(|call| shorten(call.get_mut("id")));
    }
}

#[cfg(test)]
mod tests {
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
            {"role": "assistant", "content": "done"}]});
        let messages = |provider| {
            let text = with_accepted_history(provider, "m", body.to_string().as_bytes()).unwrap();
            serde_json::from_str::<Value>(&text).unwrap()["messages"].take()
        };
        assert_eq!(messages("deepseek")[2][REASONING], NO_REASONING);
        let mistral = messages("mistral");
        let id = mistral[1]["tool_call_id"].as_str().unwrap();
        assert!(id != "toolu_246" && id.len() == 9, "{id}");
        assert_eq!(mistral[0][CALLS][0]["id"], id);
    }
}
