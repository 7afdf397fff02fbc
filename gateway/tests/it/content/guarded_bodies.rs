//! How guardrails read bodies: JSON within texts, resent histories, and the place of a finding.

use super::*;

#[test]
fn a_refusal_names_the_message_of_a_growing_conversation() {
    let upstream = Upstream::chat();
    let node = Node::start(&guarded(upstream.address, "action: block"));
    let mut messages = Vec::new();
    for turn in 0..3 {
        messages.push(json!({"role": "user", "content": format!("write to {EMAIL}")}));
        let refused = node.post(CHAT, &json!({"model": GPT, "messages": messages}));
        assert_blocked(&refused);
        assert_contains(&refused.text(), &[&format!("email, in messages[{turn}]")]);
        messages[turn]["content"] = "write to nobody".into();
        served(node.post(CHAT, &json!({"model": GPT, "messages": messages})));
    }
}

#[test]
fn a_message_that_one_guardrail_passes_is_masked_by_the_next_and_stays_json() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = "guardrails:
  - {name: addresses, type: builtin, detect: [email], action: mask, global: true}
  - {name: orders, type: builtin, patterns: [{name: order, regex: '777777777'}], action: mask, global: true}
".into();
    let node = Node::start(&conf);
    for user in ["nobody", "nobody", "a@corp.org"] {
        served(node.post(
            CHAT,
            &with(chat(r#"{"order":-777777777.5}"#), &json!({"user": user})),
        ));
        let sent: Value = serde_json::from_str(&last_body(&upstream)).unwrap();
        let content: Value =
            serde_json::from_str(sent["messages"][0]["content"].as_str().unwrap()).unwrap();
        assert_contains(content["order"].as_str().unwrap(), &["-[ORDER_", "].5"]);
    }
}

#[test]
fn a_service_rewrites_a_tool_only_by_returning_changed_tools() {
    let upstream = Upstream::chat();
    let service = Upstream::start(|exchange| {
        let sent = exchange.seen.json().to_string();
        let masked: Value = serde_json::from_str(&sent.replace("Anna", "someone")).unwrap();
        let mut verdict = json!({"action": "GUARDRAIL_INTERVENED", "texts": masked["texts"]});
        if sent.contains("Calls") {
            verdict["tools"] = masked["tools"].clone();
        }
        exchange.json(200, &verdict)
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = format!(
        "guardrails: [{{name: names, type: generic, url: 'http://{}', allow_private_addresses: true, global: true, action: mask}}]\n",
        service.address
    );
    let node = Node::start(&conf);
    for (description, expected) in [
        ("Greets Anna", "Greets Anna"),
        ("Calls Anna", "Calls someone"),
    ] {
        let tools = json!({"tools": [{"type": "function", "function": {"name": "f", "description": description}}]});
        served(node.post(CHAT, &with(chat("I am Anna"), &tools)));
        assert_contains(&last_body(&upstream), &["I am someone", expected]);
    }
}
