//! Plants a value in requests, in the arguments of tools and in their results, under every type of
//! guardrail, and searches all places that must not get it.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use super::planted_values::{leaks, planted, readable, requests};
use super::*;
use crate::harness::mcp;
use crate::otlp::{self, Received};

/// Each type and action that keeps a value back. `URL` stands for the service.
const GUARDRAILS: [&str; 8] = [
    "type: builtin, detect: [email], action: mask",
    "type: builtin, detect: [email], action: mask, restore: true",
    "type: builtin, detect: [email], action: block",
    "type: generic, url: 'URL', allow_private_addresses: true, action: mask",
    "type: generic, url: 'URL', allow_private_addresses: true, action: mask, restore: true",
    "type: generic, url: 'URL', allow_private_addresses: true, action: block",
    "type: openai_moderation, provider: moderator",
    "type: bedrock, provider: aws, id: g1, action: block",
];

/// Finds the address in each of the three APIs.
fn service() -> Upstream {
    Upstream::start(|exchange| {
        let request = exchange.seen.json();
        let is_found = request.to_string().contains(EMAIL);
        let verdict = if let Some(texts) = request.get("texts") {
            let masked: Value =
                serde_json::from_str(&texts.to_string().replace(EMAIL, "<EMAIL_ADDRESS>")).unwrap();
            json!({"action": if is_found { "GUARDRAIL_INTERVENED" } else { "NONE" }, "texts": masked})
        } else if let Some(input) = request["input"].as_array() {
            json!({"results": vec![json!({"flagged": is_found, "categories": {"pii": is_found}}); input.len()]})
        } else {
            json!({"action": if is_found { "GUARDRAIL_INTERVENED" } else { "NONE" }, "outputs": [], "assessments": []})
        };
        exchange.json(200, &verdict);
    })
}

/// Returns the address in the kind of part that the tool is named after.
fn tools() -> Upstream {
    mcp::server(
        &["text", "resource", "blob", "structured"],
        |exchange, name, _| {
            let resource = |field: &str, data: String| json!({"content": [{"type": "resource", "resource": {"uri": "memo://one", "mimeType": "text/plain", field: data}}]});
            let text = format!("the address is {EMAIL} today");
            let result = match name {
                "resource" => resource("text", text),
                "blob" => resource("blob", STANDARD.encode(text)),
                "structured" => json!({"content": [], "structuredContent": {"id": text}}),
                _ => return Some(text),
            };
            let id = exchange.seen.json()["id"].take();
            exchange.json(200, &json!({"jsonrpc": "2.0", "id": id, "result": result}));
            None
        },
    )
}

struct World {
    node: Node,
    provider: Upstream,
    tools: Upstream,
    traces: Received,
    _others: [Upstream; 2],
}

impl World {
    fn start(guardrail: &str) -> Self {
        let (provider, tools, service, traces) =
            (Upstream::chat(), tools(), service(), Received::default());
        let collector = otlp::http(&traces);
        let mut conf = Conf::for_upstream(provider.address);
        conf.providers += &conf::provider("moderator", "openai", service.address, "a-secret", "");
        conf.providers += &conf::provider("aws", "bedrock", service.address, "a-secret", "");
        conf.keys = format!(
            "  - {{name: demo, value: {KEY}, log_content: true, mcp: {{tools: ['*']}}, \
             providers: [{{name: openai}}, {{name: moderator, models: []}}, {{name: aws, models: []}}]}}\n"
        );
        conf.more = format!(
            "{ENCRYPTION}guardrails: [{{name: pii, global: true, allow_unchecked: [media], {}}}]\n\
             mcp_servers: [{{name: files, url: 'http://{}/mcp', allow_private_addresses: true}}]\n\
             telemetry: {{otlp: {{endpoint: 'http://{}', protocol: http, headers: {{x-token: t}}, content: true}}}}\n",
            guardrail.replace("URL", &format!("http://{}", service.address)),
            tools.address,
            collector.address,
        );
        let node = Node::start(&conf);
        Self {
            node,
            provider,
            tools,
            traces,
            _others: [service, collector],
        }
    }

    fn call(&self, tool: &str, arguments: &Value) -> Answer {
        let call = json!({"name": format!("files__{tool}"), "arguments": arguments});
        self.node
            .ask(&mcp::request("2025-11-25", "tools/call", call))
    }

    /// Returns all that the content log, the traces and the node's log have of these requests.
    fn stored(&self, answers: &[Answer]) -> String {
        let last = served(self.node.post(CHAT, &chat("the last request")));
        let content = |answer: &Answer| {
            let id = answer.header("x-request-id").unwrap_or_default();
            self.node
                .admin("GET", &format!("/api/requests/{id}/content"))
        };
        eventually("the content is stored", || {
            (content(&last).status() == 200).then_some(())
        });
        let spans = || format!("{:?}", self.traces.spans());
        let mut all = eventually("the traces arrive", || {
            Some(spans()).filter(|it| it.contains("the last request"))
        });
        for answer in answers {
            readable(&content(answer).json(), &mut all);
        }
        all + &self.node.process.log()
    }
}

#[test]
fn no_provider_tool_log_or_trace_gets_a_value_under_any_guardrail() {
    let config = ProptestConfig {
        cases: 1,
        max_shrink_iters: 0,
        failure_persistence: None,
        rng_seed: RngSeed::Fixed(1),
        ..ProptestConfig::default()
    };
    proptest!(config, |(all in prop::collection::vec((planted(), "[a-z_]{1,9}", any::<bool>()), GUARDRAILS.len()))| {
        for (guardrail, (planted, field, checks_responses)) in GUARDRAILS.iter().zip(all) {
            let checks = if checks_responses { "request, response" } else { "request" };
            let world = World::start(&format!("{guardrail}, check: [{checks}]"));
            let mut answers = Vec::from_iter(requests(GPT, &planted).iter().map(|it| world.node.ask(it)));
            for arguments in [json!({&field: planted.text}), json!({"a": [{&field: [planted.text]}]})] {
                answers.push(world.call("text", &arguments));
            }
            let calls = |world: &World| world.tools.seen().iter().filter(|it| it.method == "POST" && it.json()["method"] == "tools/call").count();
            prop_assert_eq!(calls(&world), 0, "{}: a tool got the value or its placeholder", guardrail);
            prop_assert_eq!(leaks(&world.provider, 0), [""; 0], "{}", guardrail);
            prop_assert!(!guardrail.contains("mask") || 2 * world.provider.count() > answers.len(), "{}", guardrail);
            // A guardrail that only blocks requests has no say about results.
            if guardrail.contains("mask") || checks_responses {
                for tool in ["text", "resource", "blob", "structured"] {
                    answers.push(world.call(tool, &json!({})));
                }
                prop_assert_eq!(calls(&world), 4);
            }
            let stored = world.stored(&answers);
            let leak = stored.find(EMAIL).map(|at| stored[stored.floor_char_boundary(at.saturating_sub(300))..at].to_owned());
            prop_assert_eq!(leak, None, "{}, check: {}", guardrail, checks);
        }
    });
}

#[test]
fn a_service_that_masks_only_requests_keeps_results_of_tools_out_of_the_log() {
    let world = World::start(GUARDRAILS[3]);
    let answer = world.call("text", &json!({"to": "nobody"}));
    assert_contains(&answer.text(), &[EMAIL]);
    let stored = world.stored(&[answer]);
    assert!(
        stored.contains("nobody") && !stored.contains(EMAIL),
        "{stored}"
    );
}

#[test]
fn a_text_that_a_tool_returns_as_a_blob_is_masked() {
    let world =
        World::start("type: builtin, detect: [email], action: mask, check: [request, response]");
    let answer = world.call("blob", &json!({})).text();
    let blob = answer
        .split(r#""blob":""#)
        .nth(1)
        .and_then(|it| it.split('"').next());
    let text = STANDARD.decode(blob.expect(&answer)).unwrap();
    assert_masked(&String::from_utf8(text).unwrap());
}

#[test]
fn no_tool_call_gets_the_placeholder_of_a_plain_mask() {
    let service = service();
    let url = format!("http://{}", service.address);
    // The model repeats the prompt, in a tool call if there are tools.
    let provider = Upstream::start(|exchange| {
        let request = exchange.seen.json();
        let said = request["messages"][0]["content"].as_str().unwrap();
        let call = |arguments: &str| json!({"tool_calls": [{"index": 0, "id": "c", "type": "function", "function": {"name": "write", "arguments": arguments}}]});
        let arguments = json!({"text": said}).to_string();
        if request["stream"] == true {
            exchange.stream();
            for piece in arguments.as_bytes().chunks(3) {
                let delta = call(std::str::from_utf8(piece).unwrap());
                exchange.event(&json!({"choices": [{"index": 0, "delta": delta}]}).to_string());
            }
            for event in crate::harness::upstream::chat_end(1, 1) {
                exchange.event(&event);
            }
            exchange.event("[DONE]");
            return exchange.end();
        }
        let mut response = chat_completion(said, 1, 1);
        if request["tools"].is_array() {
            response["choices"][0]["message"] = call(&arguments);
        }
        exchange.json(200, &response);
    });
    for guardrail in [GUARDRAILS[0], GUARDRAILS[3]] {
        let mut conf = Conf::for_upstream(provider.address);
        conf.more = format!(
            "guardrails: [{{name: pii, global: true, {}}}]\n",
            guardrail.replace("URL", &url)
        );
        let node = Node::start(&conf);
        assert_contains(&served(node.post(CHAT, &chat(EMAIL))).text(), &["EMAIL_"]);
        for (text, is_blocked) in [(EMAIL, true), ("[EMAIL_00000000] <EMAIL_ADDRESS>", false)] {
            for stream in [false, true] {
                let answer = node
                    .post(
                        CHAT,
                        &with(chat(text), &json!({"tools": [{"type": "function", "function": {"name": "write"}}], "stream": stream})),
                    )
                    .text();
                assert_eq!(
                    answer.contains("restore: true"),
                    is_blocked,
                    "{guardrail}: {answer}"
                );
            }
        }
    }
}

#[test]
fn a_guardrail_calls_no_provider_that_the_key_may_not_use() {
    let (provider, service) = (Upstream::chat(), service());
    let mut conf = Conf::for_upstream(provider.address);
    conf.providers += &conf::provider("moderator", "openai", service.address, "a-secret", "");
    let node = Node::start(&conf);
    let guardrail = json!({"name": "g", "type": "openai_moderation", "provider": "moderator"});
    node.made("guardrails", &guardrail);
    node.made(
        "teams",
        &json!({"name": "closed", "providers": [{"name": "openai"}]}),
    );
    node.made("teams", &json!({"name": "open"}));
    let both = json!([{"name": "openai"}, {"name": "moderator", "models": []}]);
    for (name, team, providers, status) in [
        ("a", "open", json!([{"name": "openai"}]), 403),
        ("b", "closed", both.clone(), 403),
        ("c", "open", both, 200),
    ] {
        let key = node.made_key(
            &json!({"name": name, "team": team, "providers": providers, "guardrails": ["g"]}),
        );
        assert_eq!(
            node.ask(&Ask::post(CHAT, &chat("hi")).bearer(&key))
                .status(),
            status
        );
        assert_eq!(
            [service.count(), provider.count()],
            [usize::from(status == 200); 2]
        );
    }
}
