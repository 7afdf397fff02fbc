//! Realtime sessions. The test with the official SDK has a whole conversation.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use tokio_tungstenite::tungstenite::Message;

use crate::harness::conf::{self, KEY, OPENAI_SECRET};
use crate::harness::timing::{also_timed, assert_timing};
use crate::harness::wait::SOON;
use crate::harness::{Ask, Conf, Connection, Mock, Node};
use crate::websocket::{Client, upgrade};

const PATH: &str = "/v1/realtime?model=gpt-4o-mini";

pub fn handshake() -> Ask {
    upgrade(PATH).bearer(KEY)
}

fn node(limits: &str) -> (Mock, Node) {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address).limited(limits));
    (mock, node)
}

fn send(client: &mut Client, event: &Value) {
    let sent = client.0.send(Message::text(event.to_string()));
    sent.expect("the session is open");
}

pub fn respond(client: &mut Client, text: &str) {
    let content = json!([{"type": "input_text", "text": text}]);
    let item = json!({"type": "message", "role": "user", "content": content});
    send(
        client,
        &json!({"type": "conversation.item.create", "item": item}),
    );
    send(client, &json!({"type": "response.create"}));
}

/// Reads events up to the first one of this type.
#[track_caller]
pub fn await_event(client: &mut Client, kind: &str) -> Value {
    loop {
        let event = client.event().expect(kind);
        if event["type"] == kind {
            return event;
        }
    }
}

#[test]
fn handshakes_that_are_refused() {
    let (mock, node) = node("");
    let refused = |ask: Ask| {
        let answer = node.ask(&ask);
        (answer.status(), answer.json()["error"]["code"].clone())
    };
    let unknown = refused(upgrade(PATH));
    assert_eq!(unknown, (401, json!("invalid_api_key")));
    assert_eq!(refused(Ask::get(PATH).bearer(KEY)).0, 400);
    assert_eq!(refused(upgrade("/v1/realtime").bearer(KEY)).0, 400);
    let missing = refused(upgrade("/v1/realtime?model=none").bearer(KEY));
    assert_eq!(missing, (404, json!("model_not_found")));
    let other = refused(upgrade("/v1/realtime?model=claude-haiku-4-5").bearer(KEY));
    assert_eq!(other, (400, json!("unsupported_endpoint")));
    assert_eq!(mock.requests(), 0);
    // The provider's own error.
    assert_eq!(refused(handshake().header("x-mock", "status=400")).0, 400);
}

#[test]
fn each_response_is_metered() {
    let (mock, node) = node("rate_limits: [{requests: 2, every: 1h}, {concurrent: 1}]");
    let mut client = Client::open_with(&node, &handshake());
    await_event(&mut client, "session.created");
    let seen = mock.last();
    assert_eq!(seen["query"], "model=gpt-4o-mini");
    let headers = seen["headers"].to_string();
    assert!(
        headers.contains(OPENAI_SECRET) && !headers.contains(KEY),
        "{headers}"
    );
    assert_eq!(
        node.ask(&handshake()).status(),
        429,
        "the session is in flight"
    );

    respond(&mut client, "[[mock tokens=5 input=1000 cached=400]]");
    let done = await_event(&mut client, "response.done");
    assert_eq!(done["response"]["usage"]["output_tokens"], 5);
    respond(&mut client, "[[mock tokens=1 input=1]]");
    await_event(&mut client, "response.done");
    // The third one begins at the provider, and is ended there.
    respond(&mut client, "[[mock tokens=500 token_ms=20 input=3]]");
    let error = await_event(&mut client, "error");
    assert_eq!(error["error"]["code"], "rate_limit_exceeded");
    assert_eq!(client.event(), Err(Some(1008)));
    drop(client);

    let mut records = node.records_exactly(4);
    records.retain(|record| record.status != 101);
    let usage = records
        .iter()
        .map(|it| (it.status, it.input, it.cache_read));
    assert_eq!(
        usage.collect::<Vec<_>>(),
        [(200, 600, 400), (200, 1, 0), (429, 3, 0)]
    );
    assert_eq!(records[0].cost_nano_usd, 600 * 150 + 400 * 75 + 5 * 600);
    assert!(
        records
            .iter()
            .all(|it| it.endpoint == "realtime" && it.basis == "reported")
    );
    assert!(records[2].output < 100, "the response was cancelled");
    assert_eq!(node.ask(&handshake()).status(), 429, "no request is left");
}

#[test]
fn transcripts_are_charged_at_the_price_of_their_model() {
    let model = json!({"model": "whisper-1"});
    for session in [
        json!({"audio": {"input": {"transcription": model}}}),
        json!({"input_audio_transcription": model}),
    ] {
        let (_mock, node) = node("budgets: [{limit_usd: 0.005, every: 1Y}]");
        let mut client = Client::open_with(&node, &handshake());
        send(
            &mut client,
            &json!({"type": "session.update", "session": session}),
        );
        for _ in 0..3 {
            send(&mut client, &json!({"type": "input_audio_buffer.commit"}));
        }
        let error = await_event(&mut client, "error");
        assert_eq!(error["error"]["code"], "insufficient_quota");
        drop(client);

        let mut records = node.records_exactly(4);
        records.retain(|record| record.status != 101);
        let costs = records.iter().map(|it| (it.status, it.cost_nano_usd));
        // Half a minute each, at 0.006 dollars a minute.
        assert_eq!(
            costs.collect::<Vec<_>>(),
            [200, 200, 429].map(|status| (status, 3_000_000))
        );
    }
}

#[test]
fn transcripts_cannot_bypass_a_limit_on_their_model() {
    for (models, code) in [
        ("whisper-1", "permission_denied"),
        ("whisper-1, gpt-4o-mini", "insufficient_quota"),
    ] {
        let limit = format!("budgets: [{{limit_usd: 0.005, every: 1Y, models: [{models}]}}]");
        let (_mock, node) = node(&limit);
        let mut client = Client::open_with(&node, &handshake());
        let session = json!({"input_audio_transcription": {"model": "whisper-1"}});
        send(
            &mut client,
            &json!({"type": "session.update", "session": session}),
        );
        for _ in 0..3 {
            send(&mut client, &json!({"type": "input_audio_buffer.commit"}));
        }
        let error = await_event(&mut client, "error");
        assert_eq!(error["error"]["code"], code, "{models}: {error}");
        assert_eq!(client.event(), Err(Some(1008)));
    }
}

#[test]
fn a_session_cannot_name_a_model_that_its_key_may_not_use() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.keys = conf
        .keys
        .replace("{name: openai", "{name: openai, models: [gpt-4o-mini]");
    let node = Node::start(&conf);
    for session in [
        json!({"input_audio_transcription": {"model": "whisper-1"}}),
        json!({"model": "gpt-realtime"}),
    ] {
        let mut client = Client::open_with(&node, &handshake());
        send(
            &mut client,
            &json!({"type": "session.update", "session": session}),
        );
        let error = await_event(&mut client, "error");
        assert_eq!(
            error["error"]["code"], "permission_denied",
            "{session}: {error}"
        );
    }
}

#[test]
fn a_transcript_without_usage_is_estimated_when_the_session_ends() {
    let (_mock, node) = node("");
    let mut client = Client::open_with(&node, &handshake());
    let session = json!({"input_audio_transcription": {"model": "whisper-1"}});
    send(
        &mut client,
        &json!({"type": "session.update", "session": session}),
    );
    send(&mut client, &json!({"type": "input_audio_buffer.append"}));
    await_event(
        &mut client,
        "conversation.item.input_audio_transcription.delta",
    );
    drop(client);

    let mut records = node.records_exactly(2);
    records.retain(|record| record.status != 101);
    // One word counts as a second, at 0.006 dollars a minute.
    let charged = (records[0].cost_nano_usd, &*records[0].basis);
    assert_eq!(charged, (100_000, "partial_estimate"));
}

#[test]
fn errors_of_a_session_lack_our_credential() {
    let (_mock, node) = node("");
    let mut client = Client::open_with(&node, &handshake());
    // The mock quotes a type that it does not know.
    send(&mut client, &json!({"type": OPENAI_SECRET}));
    let error = await_event(&mut client, "error").to_string();
    assert!(
        error.contains("unknown event") && !error.contains(OPENAI_SECRET),
        "{error}"
    );
}

#[test]
fn a_placeholder_for_a_credential_is_not_masked() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.providers = conf.providers.replace(OPENAI_SECRET, "none");
    let node = Node::start(&conf);
    let mut client = Client::open_with(&node, &handshake());
    let session = json!({"tool_choice": "none", "instructions": "error"});
    send(
        &mut client,
        &json!({"type": "session.update", "session": session}),
    );
    let updated = await_event(&mut client, "session.updated");
    assert_eq!(updated["session"]["tool_choice"], "none");
}

#[test]
fn a_session_goes_to_the_next_provider() {
    let (broken, mock) = (Mock::with(&["--directives", "status=500"]), Mock::start());
    let mut conf = Conf::for_upstream(mock.address);
    conf.providers = conf::provider("anthropic", "openai", broken.address, "first", "")
        + &conf::provider("openai", "openai", mock.address, "second", "");
    let price = "{input: 1, output: 1}";
    conf.models = conf::model("gpt-4o-mini", "anthropic", price, 100)
        + &conf::model("gpt-4o-mini", "openai", price, 100);
    let node = Node::start(&conf);
    for _ in 0..4 {
        let mut client = Client::open_with(&node, &handshake());
        await_event(&mut client, "session.created");
    }
    assert_eq!(mock.requests(), 4);
}

#[test]
fn a_side_that_leaves_ends_the_session() {
    let (_mock, node) = node("");
    let mut client = Client::open_with(&node, &handshake());
    respond(&mut client, "[[mock tokens=9 drop_after=3]]");
    await_event(&mut client, "response.output_text.delta");
    let end = loop {
        if let Err(end) = client.event() {
            break end;
        }
    };
    assert_eq!(end, Some(1011));
    let broken = node.records_exactly(2);
    assert!(
        broken.iter().all(|it| it.end_reason == "upstream_error"),
        "{broken:?}"
    );
    assert!(broken.iter().any(|it| it.output > 0));

    // The provider says what a cancelled response has cost.
    let mut client = Client::open_with(&node, &handshake());
    respond(&mut client, "[[mock tokens=500 token_ms=20 input=77]]");
    await_event(&mut client, "response.output_text.delta");
    drop(client);
    let records = node.records_exactly(4);
    let cancelled = records.iter().find(|record| record.input == 77);
    let cancelled = cancelled.expect("the record of the response");
    assert_eq!(cancelled.basis, "reported");
    assert!((1..400).contains(&cancelled.output));
}

#[test]
fn a_response_that_begins_after_the_client_has_left_is_cancelled_and_charged() {
    let (_mock, node) = node("");
    let mut client = Client::open_with(&node, &handshake());
    await_event(&mut client, "session.created");
    send(&mut client, &json!({"type": "response.cancel"}));
    respond(
        &mut client,
        "[[mock ttft=200 tokens=500 token_ms=20 input=77]]",
    );
    client.0.close(None).expect("the session is open");
    let records = node.records_exactly(2);
    let response = records.iter().find(|record| record.input == 77);
    assert_eq!(response.expect("its record").basis, "reported");
}

#[test]
fn web_pages_send_their_key_as_a_subprotocol() {
    let mock = Mock::start();
    let conf = Conf::for_upstream(mock.address);
    let node = Node::start(&conf.server("cors: {origins: ['https://app.example']}"));
    let protocols = format!("realtime, openai-insecure-api-key.{KEY}");
    let page = |origin: &str| {
        let handshake = upgrade(PATH).header("sec-websocket-protocol", &protocols);
        handshake.header("origin", origin)
    };
    assert_eq!(node.ask(&page("https://other.example")).status(), 401);
    let mut connection = Connection::open(node.data);
    connection.ask(&page("https://app.example"));
    let head = connection.head().expect("a head");
    assert_eq!(head.status, 101);
    assert_eq!(head.header("sec-websocket-protocol"), Some("realtime"));
    assert!(!mock.last().to_string().contains(KEY));
}

#[test]
fn a_shutdown_lets_a_response_end() {
    let (_mock, mut node) = node("");
    let mut idle = Client::open_with(&node, &handshake());
    let mut busy = Client::open_with(&node, &handshake());
    await_event(&mut idle, "session.created");
    respond(&mut busy, "[[mock tokens=10 token_ms=50]]");
    await_event(&mut busy, "response.created");
    let start = Instant::now();
    node.process.signal("TERM");
    assert_eq!(idle.event(), Err(Some(1001)));
    await_event(&mut busy, "response.done");
    assert_eq!(busy.event(), Err(Some(1001)));
    drop((idle, busy));
    let ended = node.process.wait(SOON);
    assert!(ended.is_some_and(|status| status.success()));
    assert_timing!(start.elapsed() < Duration::from_secs(8));
}

#[test]
fn a_session_ends_when_its_key_may_not_use_the_model_any_more() {
    let (mock, node) = node("");
    let mut client = Client::open_with(&node, &handshake());
    respond(&mut client, "[[mock tokens=1]]");
    await_event(&mut client, "response.done");
    let mut conf = Conf::for_upstream(mock.address);
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: anthropic}}]}}\n");
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    respond(&mut client, "[[mock tokens=500 token_ms=20]]");
    let error = await_event(&mut client, "error").to_string();
    assert!(error.contains("may not use the model"), "{error}");
    assert_eq!(client.event(), Err(Some(1008)));
}

#[test]
fn a_new_limit_of_users_applies_to_open_sessions() {
    let mock = Mock::start();
    let conf = |limits| Conf {
        more: format!(
            "governance: {{users: {{trusted_from: [127.0.0.0/8], rate_limits: [{limits}]}}}}\n"
        ),
        ..Conf::for_upstream(mock.address)
    };
    let node = Node::start(&conf(""));
    let mut client = Client::open_with(&node, &handshake().header("x-tyr-user", "ann"));
    node.write_conf(&conf("{requests: 1, every: 1h}"));
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    respond(&mut client, "hi");
    await_event(&mut client, "response.done");
    respond(&mut client, "hi");
    assert_eq!(
        await_event(&mut client, "error")["error"]["code"],
        "rate_limit_exceeded"
    );
}

also_timed!(a_shutdown_lets_a_response_end);
