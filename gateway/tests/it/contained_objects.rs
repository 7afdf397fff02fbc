//! Items, containers and vector stores have owners, although they have no paths of their own.

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OTHER_KEY, key};
use crate::harness::{Ask, Conf, Node, Upstream};
use crate::objects::RESPONSES;

const COLLEAGUE: &str = "sk-tyr-of-a-colleague-0001";

/// Names its items and containers after the first word of the request's `instructions` or `system`.
fn provider() -> Upstream {
    Upstream::start(|exchange| {
        if exchange.seen.method == "GET" {
            return exchange.json(
                200,
                &json!({"object": "list", "data": [{"id": "msg_listed"}]}),
            );
        }
        let request = exchange.seen.json();
        let name = request["instructions"]
            .as_str()
            .or(request["system"].as_str())
            .unwrap_or("unused");
        let usage = json!({"input_tokens": 1, "output_tokens": 1});
        let (whole, events) = if exchange.seen.path.ends_with("/messages") {
            let container = json!({"id": format!("cntr_{name}")});
            let message = json!({"id": format!("msg_{name}"), "type": "message", "content": [], "usage": usage});
            let mut whole = message.clone();
            (whole["container"], whole["stop_reason"]) = (container.clone(), "end_turn".into());
            let delta = json!({"stop_reason": "end_turn", "container": container});
            let events = [
                json!({"type": "message_start", "message": message}),
                json!({"type": "message_delta", "delta": delta, "usage": usage}),
                json!({"type": "message_stop"}),
            ];
            (whole, events)
        } else {
            let items = [
                json!({"type": "code_interpreter_call", "id": "ci", "container_id": format!("cntr_{name}")}),
                json!({"type": "message", "id": format!("msg_{name}"), "content": [{"type": "output_text", "text": "ok"}]}),
            ];
            let whole = json!({"id": format!("resp_{name}"), "status": "completed", "output": items, "usage": usage,
                "metadata": request["metadata"]});
            let done = |item| json!({"type": "response.output_item.done", "item": item});
            let end = json!({"type": "response.completed", "response": whole});
            (whole, [done(&items[0]), done(&items[1]), end])
        };
        if request["stream"] != true {
            return exchange.json(200, &whole);
        }
        exchange.stream();
        for event in events {
            exchange.event(&event.to_string());
        }
        exchange.end();
    })
}

fn start(provider: &Upstream) -> (Conf, Node) {
    let mut conf = Conf::for_upstream(provider.address);
    conf.teams = "  - {name: payroll}\n  - {name: shop}\n".to_owned();
    conf.keys = key("demo", KEY, "team: payroll")
        + &key("colleague", COLLEAGUE, "team: payroll")
        + &key("other", OTHER_KEY, "team: shop");
    let node = Node::start(&conf);
    (conf, node)
}

fn status(node: &Node, key: &str, path: &str, fields: &Value) -> u16 {
    let mut body = match path {
        RESPONSES => json!({"model": "gpt-4o-mini", "input": "hi"}),
        _ => {
            json!({"model": "claude-haiku-4-5", "max_tokens": 5, "messages": [{"role": "user", "content": "hi"}]})
        }
    };
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    node.ask(&Ask::post(path, &body).bearer(key)).status()
}

#[test]
fn only_the_key_that_was_shown_an_id_can_use_it() {
    const MESSAGES: &str = "/v1/messages";
    let provider = provider();
    let (_, mut node) = start(&provider);
    let mut uses = Vec::new();
    for stream in [false, true] {
        let first = json!({"instructions": format!("a{stream}"), "stream": stream});
        assert_eq!(status(&node, KEY, RESPONSES, &first), 200);
        let first = json!({"system": format!("b{stream}"), "stream": stream, "thread": {}});
        assert_eq!(status(&node, KEY, MESSAGES, &first), 200);
        uses.extend([
            (RESPONSES, json!({"input": [{"type": "item_reference", "id": format!("msg_a{stream}")}]})),
            (RESPONSES, json!({"tools": [{"type": "code_interpreter", "container": format!("cntr_a{stream}")}]})),
            (MESSAGES, json!({"container": format!("cntr_b{stream}")})),
            (MESSAGES, json!({"thread": {"previous_message_id": format!("msg_b{stream}")}})),
        ]);
    }
    let listed = node.ask(&Ask::get("/v1/responses/resp_afalse/input_items").bearer(KEY));
    assert_eq!(listed.status(), 200);
    uses.push((RESPONSES, json!({"input": [{"id": "msg_listed"}]})));
    // A response repeats `metadata`, which gives its sender nothing.
    let echo = json!({"metadata": {"id": "msg_afalse", "container_id": "cntr_afalse"}});
    assert_eq!(status(&node, OTHER_KEY, RESPONSES, &echo), 200);
    for restarts in [false, true] {
        if restarts {
            node.records();
            node.process.kill();
            node.start_again();
        }
        for (path, fields) in &uses {
            let asked = provider.count();
            let others = [OTHER_KEY, COLLEAGUE].map(|key| status(&node, key, path, fields));
            assert_eq!((others, provider.count()), ([404; 2], asked), "{fields}");
            assert_eq!(status(&node, KEY, path, fields), 200, "{fields}");
        }
    }
    let unknown = json!({"input": [{"id": "msg_from_elsewhere"}]});
    assert_eq!(status(&node, OTHER_KEY, RESPONSES, &unknown), 200);
}

#[test]
fn a_vector_store_belongs_to_the_team_that_uses_it_unless_it_is_shared() {
    let provider = provider();
    let (mut conf, node) = start(&provider);
    let search = json!({"tools": [{"type": "file_search", "vector_store_ids": ["vs_1"]}]});
    let statuses = || [KEY, COLLEAGUE, OTHER_KEY].map(|key| status(&node, key, RESPONSES, &search));
    assert_eq!(statuses(), [200, 200, 404]);
    conf.providers = conf.providers.replacen(
        "    kind:",
        "    shared_vector_stores: [vs_1]\n    kind:",
        1,
    );
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(statuses(), [200; 3]);
}
