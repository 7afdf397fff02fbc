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

/// Returns the chain that admission has for a body, and the size of its prompt.
fn of_request(body: &str) -> (std::sync::Arc<PromptChain>, u64) {
    let facts =
        crate::request::read_facts(body.as_bytes(), crate::ApiOperation::Messages, 64).unwrap();
    (facts.chain.unwrap(), facts.prompt_bytes)
}

/// Returns the size of the longest prefix that `earlier` leaves for `later`, in thousands of bytes.
fn known(earlier: &str, later: &str) -> u64 {
    let body = |messages| format!(r#"{{"model":"m","system":"s","messages":[{messages}]}}"#);
    let ((earlier, size), (later, _)) = (of_request(&body(earlier)), of_request(&body(later)));
    let shared = earlier
        .reusable_prefixes(size)
        .filter(|it| later.links().contains(&it.link));
    shared
        .map(|prefix| (prefix.size + 500) / 1_000)
        .max()
        .unwrap()
}

#[test]
fn a_message_is_known_wherever_its_cache_marker_has_moved() {
    let text = format!(r#""type": "text", "text": "{}""#, "a".repeat(50_000));
    let marker = r#""cache_control": {"type": "ephemeral"}"#;
    let user = |blocks: &str| format!(r#"{{"role": "user", "content": [{blocks}]}}"#);
    let (plain, marked) = (format!("{{{text}}}"), format!("{{{text}, {marker}}}"));
    let as_string = format!(r#"{{"role": "user", "content": "{}"}}"#, "a".repeat(50_000));
    let asks = |question: &str| {
        user(&format!(
            r#"{marked}, {{"text": "{}"}}"#,
            question.repeat(9_000)
        ))
    };
    for (earlier, later, expected) in [
        (user(&marked), user(&plain), 50),
        (user(&format!("{{{marker}, {text}}}")), user(&plain), 50),
        (user(&marked), as_string, 50),
        (user(&marked), user(&plain.replace("aa\"", "ab\"")), 0),
        (asks("1"), asks("2"), 50),
    ] {
        let next_turn = format!(
            "{later}, {}",
            user(&format!(r#"{{"text": "go", {marker}}}"#))
        );
        assert_eq!(
            known(&earlier, &next_turn),
            expected,
            "{}",
            earlier.replace('a', "")
        );
    }
}

#[test]
fn a_new_image_does_not_shrink_the_prefix_before_it() {
    let text = says("user", &"a".repeat(50_000));
    let source = json!({"type": "base64", "data": format!("iVBORw0KGgo{}", "A".repeat(1_000_001))});
    let image = json!({"role": "user", "content": [{"type": "image", "source": source}]});
    assert_eq!(
        known(&format!("{text},{image}"), &format!("{text},{text}")),
        50
    );
}

#[test]
fn a_search_finds_the_markers_that_admission_finds() {
    let block = json!({"text": "a".repeat(5_000), "cache_control": {}});
    let body = json!({"model": "m", "system": [block], "messages": [{"content": [block]}]});
    assert_eq!(chain(&body), *of_request(&body.to_string()).0);
}
