//! Plans a change, applies it and sends the same requests again: the plan must be exact, or name the change.
//!
//! All changes are planned against one recording, before the first is applied. Requests are sent one at a
//! time, no choice is random, and each change has limits of its own, so no result depends on another.

use std::fs;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OTHER_KEY};
use crate::harness::{Ask, Conf, Mock, Node};

const FILE: &str = "providers:
  - {name: main, kind: openai, base_url: 'http://MOCK/v1', allow_private_addresses: true, forward_headers: [x-mock], keys: [{name: first, value: secret-of-main}]}
  - {name: spare, kind: openai, base_url: 'http://MOCK/v1', allow_private_addresses: true, forward_headers: [x-mock], keys: [{value: secret-of-spare}]}
models:
  - {name: cheap, provider: main, price: {input: 1, output: 2}}
  - {name: cheap, provider: spare, price: {input: 3, output: 3}}
  - {name: dear, provider: spare, price: {input: 20, output: 20}}
  - {name: local, provider: spare, price: free}
  - {name: terse, provider: spare, price: {input: 1, output: 2}, parameters: {overrides: {max_tokens: 1}}}
  - {name: assistant, choices: [main/cheap, spare/dear]}
  - {name: thrifty, choices: [spare/dear, spare/local]}
guardrails: [{name: words, type: builtin, patterns: [{name: word, regex: word}]}]
access_profiles: [{name: wide, providers: [{name: main}, {name: spare}]}]
customers: [{name: acme}]
teams:
  - {name: search, customer: acme}
  - {name: narrow, providers: [{name: spare}]}
  - {name: guarded, guardrails: [words]}
virtual_keys:
  - {name: demo, value: sk-tyr-test-0000000000000001, team: search, providers: [{name: main, weight: 1}, {name: spare, weight: 0}]}
  - {name: other, value: sk-tyr-test-0000000000000002, access_profile: wide}
governance: {users: {header: x-user, trusted_from: [127.0.0.0/8]}}
routing_rules:
  - {name: rule, when: 'false', targets: [{provider: spare, model: dear}]}
  - {name: idle, when: 'true', enabled: false, targets: [{provider: spare, model: local}]}
";

/// The key, the model and the tokens of the prompt.
const TRAFFIC: [(&str, &str, usize); 6] = [
    (KEY, "assistant", 100),
    (KEY, "assistant", 1_000),
    (KEY, "cheap", 100),
    (KEY, "thrifty", 1_000),
    (OTHER_KEY, "assistant", 100),
    (OTHER_KEY, "dear", 1_000),
];

/// Changes with an exact prediction, as `old => new`. `&` stands for the old text.
const MODELLED: &str = "\
input: 1, => input: 7,
output: 20 => output: 90
name: main, kind: openai, => & price_multiplier: 0.5,
input: 1, output: 2 => &, above: [{input_tokens: 500, input: 9, output: 9}]
{input: 20, output: 20} => free
provider: main, => & max_input_tokens: 400,
[main/cheap, spare/dear] => [spare/dear, main/cheap]
name: thrifty => name: frugal
name: first, => & models: [],
weight: 1}, {name: spare, weight: 0 => weight: 0}, {name: spare, weight: 1
{name: main, weight: 1}, =>
weight: 0 => &, models: [local]
name: search, => & providers: [{name: main}],
name: acme => &, providers: [{name: spare}]
[{name: main}, {name: spare}] => [{name: main}]
team: search => team: narrow
name: demo, => & active: false,
'false' => 'model == \"cheap\"'
'false' => 'true', scope: team, subject: search
'false' => 'user_id == \"ann\"'
enabled: false => enabled: true
name: demo, => & rate_limits: [{requests: 2, every: 1h}],
name: demo, => & rate_limits: [{tokens: 700, every: 1h}],
name: demo, => & budgets: [{limit_usd: 0.01, every: never}],
name: search, => & budgets: [{limit_usd: 0.0001, every: never}],
name: acme => &, rate_limits: [{requests: 3, every: 1h}]
name: wide, => & rate_limits: [{requests: 1, every: 1h}],
weight: 1 => &, rate_limits: [{requests: 1, every: 1h}]
kind: openai, => & rate_limits: [{requests: 2, every: 1h}],
provider: main, => & budgets: [{limit_usd: 0.0006, every: never}],
governance: { => &global: {rate_limits: [{requests: 5, every: 1h}]},
governance: { => &models: [{name: dear, rate_limits: [{requests: 1, every: 1h}]}],
header: x-user, => & rate_limits: [{requests: 4, every: 1h}],
test-0000000000000002 => test-0000000000000003";

/// Changes that have no effect, which the plan must say without reservation.
const HARMLESS: &str = "\
name: demo, => & tags: {purpose: test},
name: demo, => name: renamed,
enabled: false => shadow: true
name: other, => & budgets: [{limit_usd: 0.0001, every: never, shadow: true}],";

/// Changes with an effect that the records cannot show, as `what the plan names <- old => new`.
const NOT_PREDICTED: &str = "\
guardrails[words].global <- type: builtin, => & global: true,
guardrails and cache <- team: search => team: guarded
models[main/cheap].parameters <- provider: main, => & parameters: {overrides: {max_tokens: 1}},
models[spare/terse].parameters <- [main/cheap, => [spare/terse,
models[main/cheap].max_input_tokens <- provider: main, => & max_input_tokens: 900,
routing_rules[rule].when <- 'false' => '\"x-user\" in headers'
server.max_body <- max_body: 32MiB => max_body: 2KiB
customers[acme].budgets[0].enforcement <- name: acme => &, budgets: [{limit_usd: 0.01, every: never, enforcement: strict}]";

#[derive(Debug, Default, PartialEq)]
struct Totals {
    cost_nano_usd: u64,
    refused: u64,
}

fn send_traffic(node: &Node) -> Totals {
    let mut totals = Totals::default();
    for (key, model, tokens) in TRAFFIC {
        let body = json!({"model": model, "max_tokens": 10, "messages": [{"role": "user", "content": "word".repeat(tokens)}]});
        let request = Ask::post("/v1/chat/completions", &body)
            .bearer(key)
            .header("x-user", "ann")
            .header("x-mock", &format!("input={tokens} tokens=10"));
        let response = node.ask(&request);
        if response.status() == 200 {
            let cost = response.header("x-tyr-cost-usd").unwrap();
            totals.cost_nano_usd += policy::NanoUsd::from_decimal(cost).unwrap().0;
        } else {
            totals.refused += 1;
        }
    }
    totals
}

struct PlannedChange {
    edit: &'static str,
    file: String,
    replay: Value,
}

impl PlannedChange {
    fn new(node: &Node, edit: &'static str) -> Self {
        let (old, new) = edit.split_once(" =>").unwrap();
        let file = fs::read_to_string(node.conf_path()).unwrap();
        assert!(file.contains(old), "{edit}");
        let file = file.replacen(old, &new.trim_start().replace('&', old), 1);
        let lines = node
            .call(
                "POST",
                "/api/plan",
                &json!({"files": {"tyr.yaml": file}, "replay": "1h"}),
            )
            .text();
        let mut result: Value = lines.lines().last().unwrap().parse().unwrap();
        let replay = result["plan"]["replay"].take();
        assert_eq!(replay["requests"], TRAFFIC.len(), "{edit}: {lines}");
        Self { edit, file, replay }
    }

    fn prediction(&self) -> Totals {
        assert_eq!(self.replay["not_predicted"], json!({}), "{}", self.edit);
        Totals {
            cost_nano_usd: self.replay["proposed_cost_nano_usd"].as_u64().unwrap(),
            refused: self.replay["refused"].as_u64().unwrap(),
        }
    }

    fn apply_and_resend(&self, node: &Node) -> Totals {
        node.write_text(&self.file);
        assert_eq!(
            node.admin("POST", "/api/reload").status(),
            200,
            "{}",
            self.edit
        );
        send_traffic(node)
    }
}

#[test]
fn a_replay_predicts_each_change_exactly_or_names_it() {
    let mock = Mock::start();
    let node = Node::start(&Conf {
        more: FILE.replace("MOCK", &mock.address.to_string()),
        ..Conf::empty()
    });
    let recorded = send_traffic(&node);
    assert_eq!(recorded.refused, 0);
    node.records_exactly(TRAFFIC.len());

    let plan = |edit| PlannedChange::new(&node, edit);
    let modelled: Vec<_> = MODELLED.lines().map(plan).collect();
    let harmless: Vec<_> = HARMLESS.lines().map(plan).collect();
    let not_predicted: Vec<_> = NOT_PREDICTED
        .lines()
        .map(|line| line.split_once(" <- ").unwrap())
        .map(|(subject, edit)| (subject, plan(edit)))
        .collect();

    for (changes, has_effect) in [(modelled, true), (harmless, false)] {
        for change in changes {
            let actual = change.apply_and_resend(&node);
            assert_eq!(change.prediction(), actual, "{}", change.edit);
            assert_eq!(actual != recorded, has_effect, "{}", change.edit);
        }
    }
    for (subject, change) in not_predicted {
        assert!(
            change.replay["not_predicted"][subject].is_string(),
            "{subject}: {}",
            change.replay
        );
        assert_ne!(change.apply_and_resend(&node), recorded, "{}", change.edit);
    }
}
