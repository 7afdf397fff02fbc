//! The requests of coding agents under default limits: a huge `max_tokens`, long cached prompts, parallel
//! subagents, and interruptions.

mod budgets;
mod caches;
mod refusals;
pub mod sessions;
mod stops;
mod system_tier;

use std::sync::{Arc, Condvar, Mutex};

use serde_json::{Value, json};

use crate::harness::conf::model;
use crate::harness::{Answer, Ask, Conf, Connection, Node, Upstream, eventually};

/// The manual's limits for a developer.
const LIMITS: &str =
    "budgets: [{limit_usd: 5, every: 1d}]\nrate_limits: [{tokens: 200000, every: 1m}]";

/// A provider that holds each request with the word `HOLD` until it is released. It reports all but the last
/// 100 tokens of a prompt as cached, unless that has `UNCACHED`. `FILL` makes it use all of `max_tokens`.
struct Provider {
    upstream: Upstream,
    is_released: Arc<(Mutex<bool>, Condvar)>,
}

impl Provider {
    fn start() -> Self {
        let is_released = Arc::new((Mutex::new(false), Condvar::new()));
        let gate = Arc::clone(&is_released);
        let upstream = Upstream::start(move |exchange| {
            let body = exchange.seen.json();
            let text = body.to_string();
            if text.contains("HOLD") {
                drop(
                    gate.1
                        .wait_while(gate.0.lock().unwrap(), |is_open| !*is_open),
                );
            }
            let prompt = text.len() as u64 / 4;
            let cached = prompt.saturating_sub(100) * u64::from(!text.contains("UNCACHED"));
            let filled = body["max_tokens"]
                .as_u64()
                .filter(|_| text.contains("FILL"));
            let output = filled.unwrap_or(400);
            let response = if exchange.seen.path.ends_with("/messages") {
                json!({"id": "msg_1", "type": "message", "role": "assistant", "content": [{"type": "text", "text": "ok"}],
                    "stop_reason": if filled.is_some() { "max_tokens" } else { "end_turn" },
                    "usage": {"input_tokens": prompt - cached, "cache_read_input_tokens": cached, "output_tokens": output}})
            } else {
                json!({"id": "resp_1", "object": "response", "status": "completed", "output": [],
                    "usage": {"input_tokens": prompt, "input_tokens_details": {"cached_tokens": cached}, "output_tokens": output}})
            };
            let headers = [
                ("content-type", "application/json"),
                ("anthropic-ratelimit-unified-status", "allowed"),
            ];
            exchange.reply(200, &headers, response.to_string().as_bytes());
        });
        Self {
            upstream,
            is_released,
        }
    }

    fn conf(&self, limits: &str) -> Conf {
        let mut conf = Conf::for_upstream(self.upstream.address).limited(limits);
        let opus = "{input: 4, cache_read: 0.2, cache_write: 5, cache_write_1h: 8, output: 20}";
        conf.models += &model("opus", "anthropic", opus, 128_000);
        conf.models += &model(
            "gpt",
            "openai",
            "{input: 8, cache_read: 0.4, output: 40}",
            128_000,
        );
        conf
    }

    /// Sends a request, and returns once the provider has it.
    fn begin(&self, node: &Node, ask: &Ask) -> Connection {
        let before = self.upstream.seen().len();
        let connection = send(node, ask);
        eventually("the provider has the request", || {
            (self.upstream.seen().len() > before).then_some(())
        });
        connection
    }

    fn last_request(&self) -> Value {
        self.upstream.seen().pop().expect("a request").json()
    }

    fn release(&self) {
        *self.is_released.0.lock().unwrap() = true;
        self.is_released.1.notify_all();
    }
}

fn send(node: &Node, ask: &Ask) -> Connection {
    let mut connection = Connection::open(node.data);
    connection.ask(ask);
    connection
}

#[track_caller]
fn served(answer: Answer) -> Answer {
    assert_eq!(answer.status(), 200, "{}", answer.text());
    answer
}

/// A text of about this many tokens.
fn words(tokens: usize) -> String {
    " the".repeat(tokens)
}

fn turns(texts: &[&str]) -> Vec<Value> {
    let roles = ["user", "assistant"].into_iter().cycle();
    let message = |(role, text)| json!({"role": role, "content": text});
    roles.zip(texts).map(message).collect()
}

/// A turn as Claude Code sends it: its billing line and the place of its cache marker change each time.
fn claude_code(texts: &[&str]) -> Ask {
    let mut messages = turns(texts);
    messages[texts.len() - 1]["content"] =
        json!([{"type": "text", "text": texts.last(), "cache_control": {"type": "ephemeral"}}]);
    let billing = format!("x-anthropic-billing-header: cch={}", texts.len());
    let system =
        json!([{"type": "text", "text": billing}, {"type": "text", "text": words(10_000)}]);
    let body =
        json!({"model": "opus", "max_tokens": 128_000, "system": system, "messages": messages});
    Ask::post("/v1/messages", &body).header("x-claude-code-session-id", "session")
}

/// A turn as Codex sends it, without a bound.
fn codex(texts: &[&str]) -> Ask {
    let mut input = vec![json!({"role": "developer", "content": words(10_000)})];
    input.extend(turns(texts));
    let body = json!({"model": "gpt", "store": false, "input": input});
    Ask::post("/v1/responses", &body).header("user-agent", "codex_exec/0.169.0")
}
