use serde_json::{Value, json};

use super::*;
use crate::json_index::unindexed;

fn chain(body: &Value) -> PromptChain {
    PromptChain::new(unindexed(body.to_string().as_bytes())).unwrap()
}

/// Returns how many links two prompts share.
fn shared(earlier: &Value, later: &Value) -> usize {
    let (earlier, later) = (chain(earlier), chain(later));
    let pairs = earlier.links().iter().zip(later.links());
    pairs.take_while(|(left, right)| left == right).count()
}

fn says(role: &str, text: &str) -> Value {
    json!({"role": role, "content": text})
}

#[test]
fn prompts_share_links_as_far_as_they_share_a_prefix() {
    let [a, b, c] = [("user", "a"), ("assistant", "b"), ("user", "c")].map(|it| says(it.0, it.1));
    let system = |line: &str, text: &str| json!([{"text": format!("x-anthropic-billing-header: {line}")}, {"text": text}]);
    let turn = json!({"tools": [1], "system": system("1", "s"), "messages": [a, b, c]});
    for (field, value, links) in [
        ("max_tokens", json!(5), 4),
        ("system", system("2", "s"), 4),
        ("messages", json!([a, b, c, b, a]), 4),
        ("messages", json!([a, b, a]), 3),
        ("messages", json!([c, b, c]), 1),
        ("system", system("1", "t"), 0),
        ("tools", json!([2]), 0),
    ] {
        let mut later = turn.clone();
        later[field] = value;
        assert_eq!(shared(&turn, &later), links, "{later}");
    }
}

#[test]
fn leading_items_belong_to_the_system_prompt() {
    let tools = json!({"type": "additional_tools", "tools": []});
    let turn = |task| json!({"input": [tools, says("developer", "s"), says("user", task)]});
    assert_eq!(chain(&turn("a")).links().len(), 2);
    assert_eq!(shared(&turn("a"), &turn("b")), 1);
    assert!(chain(&turn("a")).is_first_turn);
}

#[test]
fn the_opening_survives_new_turns_and_tools() {
    let first = chain(&json!({"contents": [says("user", "a")]}));
    let later = chain(&json!({"tools": [1], "contents": [says("user", "a"), says("model", "b")]}));
    assert_eq!(first.opening, later.opening);
    assert_eq!([first.is_first_turn, later.is_first_turn], [true, false]);
}

#[test]
fn a_long_conversation_keeps_its_first_and_its_last_links() {
    let turn = |messages: usize| {
        let messages = Vec::from_iter((0..messages).map(|it| says("user", &it.to_string())));
        chain(&json!({"system": "s", "messages": messages}))
    };
    let (earlier, later) = (turn(1_000), turn(1_200));
    assert_eq!(later.links().len(), 1 + MAX_LINKS);
    for prefix in earlier.reusable_prefixes(10_000) {
        assert!(later.links().contains(&prefix.link));
    }
}

#[test]
fn a_prefix_has_the_size_of_its_text_even_before_an_image() {
    let sizes = |last: usize, prompt_size| {
        let messages = ["a".repeat(50_000), "b".repeat(998), "c".repeat(last - 2)];
        let chain = chain(&json!({"system": "s".repeat(9_998), "input": messages}));
        Vec::from_iter(chain.reusable_prefixes(prompt_size).map(|it| it.size))
    };
    assert_eq!(sizes(2_000, 63_002), [10_000, 63_002, 61_002, 60_002]);
    let with_image = sizes(1_000_000, 61_002 + INLINE_MEDIA_BYTES);
    assert_eq!(with_image[2..], [61_002, 60_002]);
}
