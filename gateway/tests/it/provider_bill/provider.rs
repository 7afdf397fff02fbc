//! A provider of a reasoning model that keeps a ledger of what it bills, whatever its client sees.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::harness::Upstream;
use crate::harness::upstream::{Exchange, chat_chunk, chat_completion};

pub const PRICE: &str = "{input: 2, cache_read: 0.2, audio_input: 8, output: 10}";
pub const AUDIO_BYTES_PER_SECOND: usize = 8_000;
const LONG: Duration = Duration::from_secs(60);

/// What happens to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Fate {
    Completes,
    /// The client leaves after the first words. The stream still ends if Tyr reads on, as for a strict budget.
    Interrupted,
    /// The stream stays open after its first words, until the node is gone.
    LosesNode,
    /// The client leaves before the whole response is ready.
    Abandoned,
    TimesOut,
    LosesConnection,
    Overloaded,
    ReportsZeros,
}

/// The request's `user`, which tells the provider how to behave.
#[derive(Debug, Serialize, Deserialize)]
pub struct Script {
    pub conversation: u64,
    pub seed: u64,
    pub fate: Fate,
}

#[derive(Debug, Default)]
pub struct Ledger {
    /// The id of each billed request, and its nano-dollars.
    pub bills: Vec<(String, u64)>,
    /// The attempts of each request, by the seed of its script.
    pub attempts: HashMap<u64, u32>,
    /// The tokens that each provider has cached of each conversation.
    cached: HashMap<(&'static str, u64), u64>,
}

pub fn start(name: &'static str, ledger: &Arc<Mutex<Ledger>>) -> Upstream {
    let ledger = Arc::clone(ledger);
    Upstream::start(move |exchange| respond(name, &ledger, exchange))
}

/// Returns the tokens of text and of audio. This tokenizer is denser than Tyr assumes at first.
fn count(messages: &Value) -> (u64, u64) {
    let (mut bytes, mut audio) = (0, 0);
    for content in messages.as_array().unwrap().iter().map(|it| &it["content"]) {
        bytes += content.as_str().map_or(0, str::len) + 16;
        let encoded = content[0]["input_audio"]["data"]
            .as_str()
            .unwrap_or_default();
        audio += 32 * (encoded.len() * 3 / 4 / AUDIO_BYTES_PER_SECOND);
    }
    (bytes as u64 * 10 / 37, audio as u64)
}

fn respond(name: &'static str, ledger: &Mutex<Ledger>, exchange: &mut Exchange) {
    let body = exchange.seen.json();
    let script: Script = serde_json::from_str(body["user"].as_str().unwrap()).unwrap();
    let mut books = ledger.lock().unwrap();
    let attempt = books.attempts.entry(script.seed).or_default();
    *attempt += 1;
    let is_fault = !matches!(
        script.fate,
        Fate::Interrupted | Fate::LosesNode | Fate::ReportsZeros
    );
    let fate = if is_fault && *attempt > 1 {
        Fate::Completes
    } else {
        script.fate
    };
    if fate == Fate::Overloaded {
        drop(books);
        return exchange.fail(503, &[]);
    }
    let (text, audio) = count(&body["messages"]);
    let place = (name, script.conversation);
    let cached = books.cached.insert(place, text).unwrap_or(0).min(text);
    let mut random = StdRng::seed_from_u64(script.seed);
    let (hidden, is_stream) = (random.random_range(300..1_500), body["stream"] == true);
    // A stream that nobody reads ends after the reasoning.
    let words = match fate {
        Fate::Interrupted | Fate::LosesNode => 5,
        Fate::TimesOut | Fate::LosesConnection if is_stream => 0,
        _ => random.random_range(100..500_u64),
    };
    let cost = (text - cached) * 2_000 + cached * 200 + audio * 8_000 + (hidden + words) * 10_000;
    let id = exchange.seen.header("x-request-id").unwrap().to_owned();
    books.bills.push((id, cost));
    drop(books);

    let usage = match fate {
        Fate::ReportsZeros => json!({"prompt_tokens": 0, "completion_tokens": 0}),
        _ => json!({
            "prompt_tokens": text + audio,
            "completion_tokens": hidden + words,
            "prompt_tokens_details": {"cached_tokens": cached, "audio_tokens": audio},
            "completion_tokens_details": {"reasoning_tokens": hidden},
        }),
    };
    deliver(
        exchange,
        fate,
        is_stream,
        &"abc ".repeat(words as usize),
        &usage,
    );
}

fn deliver(exchange: &mut Exchange, fate: Fate, is_stream: bool, text: &str, usage: &Value) {
    if matches!(fate, Fate::Abandoned | Fate::LosesConnection) {
        // The model works for a while, and bills that even if Tyr leaves.
        exchange.left_within(Duration::from_millis(600));
    }
    match fate {
        Fate::TimesOut => _ = exchange.left_within(LONG),
        Fate::LosesConnection => exchange.hang_up(),
        _ if !is_stream => {
            let mut response = chat_completion(text, 0, 0);
            response["usage"] = usage.clone();
            exchange.json(200, &response);
        }
        _ => {
            exchange.stream();
            exchange.event(&chat_chunk(text));
            let left_after = match fate {
                Fate::Interrupted => exchange.left_within(Duration::from_secs(1)),
                Fate::LosesNode => exchange.left_within(LONG),
                _ => None,
            };
            if left_after.is_some() {
                return;
            }
            let finish = json!([{"index": 0, "delta": {}, "finish_reason": "stop"}]);
            exchange.event(&json!({"choices": finish, "usage": usage}).to_string());
            exchange.event("[DONE]");
            exchange.end();
        }
    }
}
