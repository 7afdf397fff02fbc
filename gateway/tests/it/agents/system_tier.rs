//! Silences that last longer than the default minute.

use std::time::Duration;

use super::*;
use crate::harness::conf::{KEY, OPENAI_SECRET, provider};
use crate::harness::upstream::{Exchange, chat_chunk, chat_end};
use crate::harness::wait::within;

fn complete(exchange: &mut Exchange) {
    exchange.event(&chat_chunk("42"));
    for event in chat_end(10, 10) {
        exchange.event(&event);
    }
    exchange.event("[DONE]");
    exchange.end();
}

/// Six streams wait for a silent model. New requests come to avoid it, and the six are still served.
fn a_silent_model_is_avoided_and_awaited(opens: bool) {
    let gate = Arc::new(Mutex::new(()));
    let is_silent = gate.lock().unwrap();
    let silence = Arc::clone(&gate);
    let silent = Upstream::start(move |exchange| {
        if opens {
            exchange.stream();
            exchange.event(&chat_chunk(""));
        }
        drop(silence.lock());
        if !opens {
            exchange.stream();
        }
        complete(exchange);
    });
    let spare = Upstream::start(|exchange| {
        exchange.stream();
        complete(exchange);
    });
    let mut conf = Conf::empty();
    conf.providers = provider("azure", "openai", silent.address, OPENAI_SECRET, "")
        + &provider("spare", "openai", spare.address, OPENAI_SECRET, "");
    conf.models = model("m", "azure", "free", 100)
        + &model("m", "spare", "free", 100)
        + "  - {name: both, choices: [azure/m, spare/m]}\n";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, providers: [{{name: azure}}, {{name: spare}}]}}\n"
    );
    let node = Node::start(&conf);
    let body = json!({"model": "both", "stream": true, "messages": turns(&["hi"])});
    let ask = Ask::post("/v1/chat/completions", &body);
    let mut waiting = Vec::from_iter((0..6).map(|_| send(&node, &ask)));
    let avoided = within(Duration::from_secs(120), || {
        let health = node.admin("GET", "/api/health/providers").text();
        health.contains("\"failed\"").then_some(())
    });
    assert!(avoided.is_some());
    assert_eq!(spare.count(), 0, "no stream has timed out");
    served(node.ask(&ask));
    assert_eq!((silent.count(), spare.count()), (6, 1));
    drop(is_silent);
    for stream in &mut waiting {
        assert!(served(stream.answer()).text().contains("42"));
    }
}

#[test]
fn a_model_that_is_silent_before_its_head_is_avoided_and_awaited() {
    a_silent_model_is_avoided_and_awaited(false);
}

#[test]
fn a_model_that_is_silent_after_its_first_event_is_avoided_and_awaited() {
    a_silent_model_is_avoided_and_awaited(true);
}
