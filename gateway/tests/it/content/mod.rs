//! What requests contain: parameters, guardrails, the cache, the content log and access profiles.

mod access_profiles;
pub mod cache;
mod detectors;
mod exempt_providers;
mod external_guardrails;
mod guarded_bodies;
mod guardrails;
pub mod log;
mod parameters;
mod planted_everywhere;
mod planted_values;
mod restore;

use std::net::SocketAddr;

use serde_json::{Value, json};

use crate::harness::api::ENCRYPTION;
use crate::harness::command::assert_contains;
use crate::harness::conf::{self, KEY, OTHER_KEY};
use crate::harness::store::Store;
use crate::harness::upstream::chat_completion;
use crate::harness::{Answer, Ask, Conf, Mock, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
const GPT: &str = "gpt-4o-mini";
const CLAUDE: &str = "claude-haiku-4-5";
const EMAIL: &str = "anna.berg@example.com";
const USERS: &str = "governance: {users: {trusted_from: [127.0.0.1/32]}}\n";

fn chat(text: &str) -> Value {
    json!({"model": GPT, "messages": [{"role": "user", "content": text}]})
}

fn with(mut body: Value, fields: &Value) -> Value {
    body.as_object_mut()
        .unwrap()
        .extend(fields.as_object().unwrap().clone());
    body
}

/// Has a global guardrail for e-mail addresses with these further fields.
fn guarded(upstream: SocketAddr, fields: &str) -> Conf {
    let mut conf = Conf::for_upstream(upstream);
    conf.more = format!(
        "guardrails: [{{name: pii, type: builtin, detect: [email], global: true, {fields}}}]\n"
    );
    conf
}

fn last_body(upstream: &Upstream) -> String {
    String::from_utf8_lossy(&upstream.seen().last().expect("a request").body).into_owned()
}

#[track_caller]
fn served(answer: Answer) -> Answer {
    assert_eq!(answer.status(), 200, "{}", answer.text());
    answer
}

#[track_caller]
fn assert_masked(text: &str) {
    assert!(
        text.contains("[EMAIL_") && !text.contains("anna") && !text.contains("berg"),
        "{text}"
    );
}

#[track_caller]
fn assert_blocked(answer: &Answer) {
    let text = answer.text();
    assert!(
        answer.status() == 400 && text.contains("guardrail") && !text.contains("anna"),
        "{text}"
    );
}

fn batch_file(body: &Value) -> Ask {
    let line = json!({"custom_id": "a", "method": "POST", "url": CHAT, "body": body});
    let form = format!(
        "--b\r\ncontent-disposition: form-data; name=\"purpose\"\r\n\r\nbatch\r\n\
         --b\r\ncontent-disposition: form-data; name=\"file\"; filename=\"a.jsonl\"\r\n\r\n{line}\n\r\n--b--\r\n"
    );
    Ask::post_bytes("/v1/files", form)
        .bearer(KEY)
        .without("content-type")
        .header("content-type", "multipart/form-data; boundary=b")
}

fn message_batch(body: Value) -> Ask {
    let params = with(body, &json!({"model": CLAUDE, "max_tokens": 50}));
    Ask::post(
        "/v1/messages/batches",
        &json!({"requests": [{"custom_id": "a", "params": params}]}),
    )
}
