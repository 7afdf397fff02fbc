use serde_json::{Value, json};

use super::*;
use crate::json_index::unindexed;
use crate::request::PromptChain;

fn outline(body: &Value) -> PromptOutline {
    let chain = PromptChain::new(unindexed(body.to_string().as_bytes()));
    chain.unwrap().outline
}

fn says(role: &str, text: &str) -> Value {
    json!({"role": role, "content": text})
}

#[test]
fn each_turn_names_the_head_and_tail_of_the_one_before() {
    let item = |kind: &str, id: u8| json!({"type": kind, "id": id});
    let rounds: [&dyn Fn(u8) -> Vec<Value>; 4] = [
        &|id| vec![says("assistant", &id.to_string()), says("user", "u")],
        &|id| {
            vec![
                says("assistant", &id.to_string()),
                says("tool", "a"),
                says("tool", "b"),
            ]
        },
        &|id| {
            vec![
                json!({"role": "model", "parts": [id]}),
                json!({"parts": ["u"]}),
            ]
        },
        &|id| {
            let calls = [
                item("reasoning", id),
                says("assistant", "a"),
                item("function_call", id),
            ];
            [&calls[..], &[item("function_call_output", id)]].concat()
        },
    ];
    for round in rounds {
        let mut messages = vec![says("user", "context"), says("user", "task")];
        let mut earlier = outline(&json!({"input": messages}));
        assert_eq!(earlier.head_messages, 0);
        for id in 0..3 {
            messages.extend(round(id));
            let turn = outline(&json!({"input": messages}));
            assert_eq!(
                (turn.previous_head, turn.previous_tail),
                (earlier.head, earlier.tail)
            );
            assert_eq!(
                (turn.head_messages, turn.task),
                (earlier.messages, earlier.task)
            );
            assert_ne!(turn.head, earlier.head);
            earlier = turn;
        }
    }
}

#[test]
fn a_marker_that_has_moved_on_leaves_the_tail_unchanged() {
    let marked =
        json!({"role": "user", "content": [{"type": "text", "text": "a", "cache_control": {}}]});
    let first = outline(&json!({"messages": [marked]}));
    let block = json!({"role": "user", "content": [{"type": "text", "text": "a"}]});
    for (message, is_same) in [
        (says("user", "a"), true),
        (block, true),
        (says("user", "b"), false),
    ] {
        let next = outline(&json!({"messages": [message, says("assistant", "b"), marked]}));
        assert_eq!(next.previous_tail == first.tail, is_same, "{message}");
    }
}

#[test]
fn a_response_for_the_model_to_complete_is_no_earlier_turn() {
    let prefilled = json!({"messages": [says("user", "a"), says("assistant", "{")]});
    assert_eq!(outline(&prefilled).head_messages, 0);
}

#[test]
fn a_change_alters_only_the_hash_of_its_part() {
    let tools = |list: Value| json!({"type": "additional_tools", "tools": list});
    let input = |tools, system, task| {
        json!([
            tools,
            says("developer", system),
            says("user", task),
            says("assistant", "b"),
            says("user", "c")
        ])
    };
    let body = json!({"input": input(tools(json!([1])), "s", "a")});
    for (field, value, changed) in [
        ("temperature", json!(1), [false, false, false]),
        ("tools", json!([2]), [true, false, false]),
        ("tool_choice", json!("required"), [true, false, false]),
        (
            "input",
            input(tools(json!([2])), "s", "a"),
            [true, false, false],
        ),
        ("instructions", json!("t"), [false, true, false]),
        ("reasoning", json!({"effort": "low"}), [false, true, false]),
        (
            "input",
            input(tools(json!([1])), "t", "a"),
            [false, true, false],
        ),
        (
            "input",
            input(tools(json!([1])), "s", "x"),
            [false, false, true],
        ),
    ] {
        let mut other = body.clone();
        other[field] = value;
        let (old, new) = (outline(&body), outline(&other));
        assert_eq!(
            [
                old.tools != new.tools,
                old.system != new.system,
                old.head != new.head
            ],
            changed,
            "{other}"
        );
    }
    assert!(outline(&body).has_tools);
    assert!(!outline(&json!({"tools": [], "input": "a"})).has_tools);
}

#[test]
fn a_request_may_state_the_lifetime() {
    for (field, value, minutes) in [
        ("prompt_cache_retention", json!("24h"), Some(1_440)),
        ("prompt_cache_retention", json!("in_memory"), None),
        ("prompt_cache_retention", json!("9999h"), None),
        ("prompt_cache_options", json!({"ttl": "30m"}), Some(30)),
    ] {
        assert_eq!(
            outline(&json!({"input": "a", field: value})).lifetime_minutes,
            minutes
        );
    }
}
