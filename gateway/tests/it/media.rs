//! Pictures, sound, moderation and rankings: governed, metered and priced, with unchanged bytes.

use std::sync::Mutex;
use std::sync::mpsc::sync_channel;
use std::time::Duration;

use serde_json::{Value, json};

use crate::harness::conf::{KEY, OPENAI_SECRET, key, model, provider};
use crate::harness::{Ask, Conf, Connection, Mock, Node, Upstream, eventually};

const BOUNDARY: &str = "b7f3c0ffee5d4e21";

/// Models with the prices that such models have.
fn conf(upstream: std::net::SocketAddr) -> Conf {
    let mut conf = Conf::empty();
    conf.providers = provider("openai", "openai", upstream, OPENAI_SECRET, "");
    conf.models = [
        ("omni-moderation-latest", "free"),
        ("tts-1", "{characters: 15}"),
        ("tts-tokens", "{input: 0.6, output: 10, audio_output: 12}"),
        ("whisper-1", "{audio_minute: 0.006}"),
        ("transcribe", "{input: 2.5, audio_input: 6, output: 10}"),
        ("gpt-image", "{input: 5, output: 10, image_output: 30}"),
        ("flux", "{image: 0.04, images: {high/1024x1024: 0.17}}"),
        ("rerank-v4", "{rerank: 2}"),
        ("jina-reranker", "{input: 0.05, output: 0}"),
    ]
    .map(|(name, price)| model(name, "openai", price, 4096))
    .concat();
    conf.keys = format!("  - name: demo\n    value: {KEY}\n    providers: [{{name: openai}}]\n");
    conf
}

/// A name, the type of a file, and the value.
type Field<'a> = (&'a str, Option<&'a str>, &'a [u8]);

/// A form as httpx writes it, which the official Python SDK uses. A field with a type is a file.
fn form(fields: &[Field<'_>]) -> Vec<u8> {
    let mut body = Vec::new();
    for (name, kind, value) in fields {
        body.extend(
            format!("--{BOUNDARY}\r\nContent-Disposition: form-data; name=\"{name}\"").bytes(),
        );
        if let Some(kind) = kind {
            body.extend(format!("; filename=\"my {name}.bin\"\r\nContent-Type: {kind}").bytes());
        }
        body.extend(b"\r\n\r\n");
        body.extend(*value);
        body.extend(b"\r\n");
    }
    body.extend(format!("--{BOUNDARY}--\r\n").bytes());
    body
}

fn upload(path: &str, body: Vec<u8>) -> Ask {
    let kind = format!("multipart/form-data; boundary={BOUNDARY}");
    Ask::post_bytes(path, body)
        .without("content-type")
        .header("content-type", &kind)
        .bearer(KEY)
}

fn sound(model: &str, more: &[Field<'_>]) -> Vec<u8> {
    let file: Field<'_> = ("file", Some("audio/mpeg"), &[7; 40_000]);
    form(&[&[("model", None, model.as_bytes())], more, &[file]].concat())
}

/// One request and what it costs in nano-dollars.
struct Case {
    ask: Ask,
    endpoint: &'static str,
    cost: u64,
    basis: &'static str,
}

fn case(ask: Ask, endpoint: &'static str, cost: u64) -> Case {
    let basis = "reported";
    Case {
        ask,
        endpoint,
        cost,
        basis,
    }
}

fn estimated(case: Case) -> Case {
    Case {
        basis: "partial_estimate",
        ..case
    }
}

fn texts() -> [Case; 5] {
    let ranked =
        |model: &str| json!({"model": model, "query": "four", "documents": ["a", "b", "c"]});
    let spoken = json!({"model": "tts-1", "voice": "alloy", "input": "Grüße"});
    let streamed = json!({"model": "tts-tokens", "voice": "alloy", "stream_format": "sse",
        "input": "hello [[mock input=10 output=100]]"});
    let judged = Ask::post("/v1/moderations", &json!({"input": "hello"}));
    [
        estimated(case(judged, "moderations", 0)),
        case(Ask::post("/v1/audio/speech", &spoken), "speech", 5 * 15_000),
        case(
            Ask::post("/openai/v1/audio/speech", &streamed),
            "speech",
            10 * 600 + 100 * 12_000,
        ),
        case(
            Ask::post("/v2/rerank", &ranked("rerank-v4")),
            "rerank",
            2_000_000,
        ),
        case(
            Ask::post("/v1/rerank", &ranked("jina-reranker")),
            "rerank",
            50,
        ),
    ]
}

fn pictures() -> [Case; 6] {
    let draw =
        |path: &str, body: Value, cost| case(Ask::post(path, &body), "image_generations", cost);
    let prompt = "a boat [[mock input=10 output=1000]]";
    let by_token = 10 * 5_000 + 1_000 * 30_000;
    let unreported = "a boat [[mock no_usage]]";
    let image: Field<'_> = ("image[]", Some("image/png"), b"\x89PNG\r\n\x1a\n");
    let hat = form(&[
        ("model", None, b"flux"),
        ("prompt", None, b"a hat"),
        image,
        image,
    ]);
    let varied = form(&[image, ("model", None, b"flux"), ("n", None, b"3")]);
    let path = "/v1/images/generations";
    [
        draw(
            path,
            json!({"model": "gpt-image", "prompt": prompt}),
            by_token,
        ),
        draw(
            path,
            json!({"model": "gpt-image", "prompt": prompt, "stream": true, "partial_images": 2}),
            by_token,
        ),
        draw(
            path,
            json!({"model": "flux", "n": 2, "prompt": unreported}),
            80_000_000,
        ),
        draw(
            "/openai/deployments/flux/images/generations?api-version=1",
            json!({"size": "1024x1024", "quality": "high", "prompt": unreported}),
            170_000_000,
        ),
        case(upload("/v1/images/edits", hat), "image_edits", 40_000_000),
        case(
            upload("/v1/images/variations", varied),
            "image_variations",
            120_000_000,
        ),
    ]
}

fn sounds() -> [Case; 4] {
    let path = "/v1/audio/transcriptions";
    let heard = |body, cost| case(upload(path, body), "transcriptions", cost);
    let translated = upload(
        "/openai/deployments/whisper-1/audio/translations",
        form(&[("file", Some("audio/wav"), b"RIFF")]),
    );
    [
        heard(sound("whisper-1", &[]), 9 * 100_000),
        // The length of the file: 40,000 bytes of an unknown kind are ten seconds.
        estimated(heard(
            sound("whisper-1", &[("response_format", None, b"srt")]),
            10 * 100_000,
        )),
        heard(
            sound("transcribe", &[("stream", None, b"true")]),
            90 * 6_000 + 20 * 10_000,
        ),
        case(translated, "translations", 9 * 100_000),
    ]
}

#[test]
fn each_endpoint_is_metered_and_priced() {
    let mock = Mock::start();
    let node = Node::start(&conf(mock.address));
    let cases: Vec<Case> = texts()
        .into_iter()
        .chain(pictures())
        .chain(sounds())
        .collect();
    for (at, case) in cases.iter().enumerate() {
        let answer = node.ask(&case.ask);
        assert_eq!(answer.status(), 200, "{}: {}", case.ask.path, answer.text());
        assert!(answer.complete && !answer.body.is_empty());
        let record = node.records_exactly(at + 1).pop().expect("a record");
        let found = (
            &*record.endpoint,
            record.cost_nano_usd,
            &*record.basis,
            &*record.end_reason,
        );
        let expected = (case.endpoint, case.cost, case.basis, "success");
        assert_eq!(found, expected, "{}: {record:?}", case.ask.path);
    }
    let metrics = node.admin("GET", "/metrics").text();
    for endpoint in ["speech", "image_edits", "rerank"] {
        assert!(
            metrics.contains(&format!("endpoint=\"{endpoint}\"")),
            "{endpoint}"
        );
    }
}

#[test]
fn limits_and_prices_apply() {
    let mock = Mock::start();
    let mut conf = conf(mock.address);
    conf.keys = key(
        "demo",
        KEY,
        "budgets: [{limit_usd: 0.05, every: 1d, enforcement: strict}]",
    )
    .replace(", {name: anthropic}", "");
    let node = Node::start(&conf);
    let draw = |model: &str| {
        let body = json!({"model": model, "prompt": "a boat [[mock no_usage]]"});
        node.post("/v1/images/generations", &body)
    };
    // Sold by the minute, so a picture of it has no price.
    let refused = draw("whisper-1");
    assert_eq!(refused.status(), 503, "{}", refused.text());
    let body = json!({"model": "flux", "messages": []});
    assert_eq!(node.post("/v1/chat/completions", &body).status(), 503);
    assert_eq!(draw("flux").status(), 200);
    let refused = draw("flux");
    assert_eq!(refused.status(), 429, "{}", refused.text());
    assert_eq!(refused.json()["error"]["code"], "insufficient_quota");
    let explained =
        json!({"key": "demo", "model": "flux", "endpoint": "/v1/images/edits", "answers": 2});
    let ask = Ask::post("/api/explain", &explained).bearer(crate::harness::conf::ADMIN);
    let explained = crate::harness::client::ask(node.admin, &ask).json();
    assert_eq!(explained["endpoint"], "image_edits");
    assert_eq!(
        explained["choices"][0]["demand"]["cost_usd"], "0.08",
        "{explained}"
    );
}

#[test]
fn sound_at_an_address_spends_a_budget() {
    let upstream = Upstream::start(|exchange| {
        exchange.json(200, &json!({"text": "The tide rises. ".repeat(3_150)}))
    });
    let mut conf = conf(upstream.address);
    conf.keys = key("demo", KEY, "budgets: [{limit_usd: 0.1, every: 1d}]")
        .replace(", {name: anthropic}", "");
    let node = Node::start(&conf);
    let body = form(&[
        ("model", None, b"whisper-1"),
        ("url", None, b"https://a.test/talk.mp3"),
    ]);
    let ask = upload("/v1/audio/transcriptions", body);
    assert_eq!(node.ask(&ask).status(), 200);
    let record = node.records_exactly(1).pop().expect("a record");
    // An hour of speech, and a second for the JSON around it.
    assert_eq!(
        (record.cost_nano_usd, &*record.basis),
        (3_601 * 100_000, "partial_estimate")
    );
    assert_eq!(node.ask(&ask).status(), 429);
}

/// Only the model's value changes, however the form arrives.
#[test]
fn a_large_upload_reaches_the_provider_as_it_is() {
    let upstream = Upstream::start(|exchange| {
        exchange.json(
            200,
            &json!({"text": "hi", "usage": {"type": "duration", "seconds": 3}}),
        );
    });
    let mut conf = conf(upstream.address);
    conf.models += "  - {name: house, provider: openai, upstream_name: whisper-large, price: {audio_minute: 0.006}}\n";
    let node = Node::start(&conf);
    let file: Vec<u8> = (0..20 << 20)
        .map(|at: u32| (at.wrapping_mul(2_654_435_761) >> 24) as u8)
        .collect();
    let body = |model: &str| {
        form(&[
            ("x-unknown[]", None, "é\r\n--".as_bytes()),
            ("file", Some("audio/x-odd; rate=\"8000\""), &file),
            ("model", None, model.as_bytes()),
            ("timestamp_granularities[]", None, b"word"),
        ])
    };
    let ask = upload("/v1/audio/transcriptions", body("house"));
    for ask in [ask.clone(), ask.chunked(65_521)] {
        let answer = node.ask(&ask);
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    for seen in upstream.seen() {
        let expected = body("whisper-large");
        assert!(seen.body == expected);
        assert_eq!(
            seen.header("content-length"),
            Some(&*expected.len().to_string())
        );
        let kind = format!("multipart/form-data; boundary={BOUNDARY}");
        assert_eq!(seen.header("content-type"), Some(&*kind));
        assert_eq!(seen.path, "/v1/audio/transcriptions");
    }
    assert_eq!(upstream.count(), 2);
}

#[test]
fn a_malformed_form_is_refused_by_its_field() {
    let upstream = Upstream::chat();
    let node = Node::start(&conf(upstream.address));
    let whole = sound("whisper-1", &[]);
    for (body, param) in [
        (whole[..whole.len() - 40].to_vec(), json!("file")),
        (
            sound("whisper-1", &[("model", None, b"tts-1")]),
            json!("model"),
        ),
        (
            sound("whisper-1", &[("stream", None, b"maybe")]),
            json!("stream"),
        ),
        (
            form(&[("file", Some("audio/wav"), b"RIFF")]),
            json!("model"),
        ),
        (b"{}".to_vec(), Value::Null),
    ] {
        let answer = node.ask(&upload("/v1/audio/transcriptions", body));
        assert_eq!(answer.status(), 400, "{}", answer.text());
        assert_eq!(answer.json()["error"]["param"], param, "{}", answer.text());
    }
    let elsewhere = node.ask(&upload("/v1/images/generations", whole));
    assert_eq!(elsewhere.status(), 415);
    assert_eq!(upstream.count(), 0);
}

/// It looks like an error in JSON, and is sound.
#[test]
fn speech_is_heard_while_it_arrives() {
    let (next, wait) = sync_channel::<()>(0);
    let wait = Mutex::new(wait);
    let upstream = Upstream::start(move |exchange| {
        exchange.raw(
            b"HTTP/1.1 200 OK\r\ncontent-type: audio/mpeg\r\ntransfer-encoding: chunked\r\n\r\n",
        );
        exchange.chunk(b"{\"error\":\xff\xfb");
        wait.lock().expect("one at a time").recv().expect("a word");
        exchange.chunk(b"\0}");
        exchange.end();
    });
    let node = Node::start(&conf(upstream.address));
    let mut connection = Connection::open(node.data);
    connection.ask(&Ask::post(
        "/v1/audio/speech",
        &json!({"model": "tts-1", "input": "hi"}),
    ));
    let head = connection.head().expect("a head");
    assert_eq!(head.header("content-type"), Some("audio/mpeg"));
    let first = connection.piece().expect("sound").expect("more");
    assert_eq!(first, b"{\"error\":\xff\xfb");
    next.send(()).expect("the provider waits");
    assert_eq!(connection.piece().expect("sound").expect("more"), b"\0}");
    assert_eq!(connection.piece().expect("the end"), None);
    let record = node.records_exactly(1).remove(0);
    assert_eq!(
        (record.cost_nano_usd, &*record.end_reason),
        (30_000, "success")
    );
}

/// Each event has a picture of several MiB.
#[test]
fn large_pictures_stream_unchanged() {
    let mock = Mock::start();
    let node = Node::start(&conf(mock.address));
    let body = json!({"model": "gpt-image", "stream": true, "partial_images": 1,
        "prompt": "a boat [[mock big=5000000 input=10 output=1000]]"});
    let answer = node.post("/v1/images/generations", &body);
    assert!(answer.complete && answer.body.len() > 2 * 6_600_000);
    let direct =
        crate::harness::client::ask(mock.address, &Ask::post("/v1/images/generations", &body));
    assert_eq!(answer.body.len(), direct.body.len());
    let record = node.records_exactly(1).remove(0);
    assert_eq!(
        record.cost_nano_usd,
        10 * 5_000 + 1_000 * 30_000,
        "{record:?}"
    );
}

/// A picture that the provider fails to draw is drawn elsewhere, and costs nothing there.
#[test]
fn forms_fail_over() {
    let broken = Upstream::start(|exchange| exchange.fail(500, &[]));
    let mock = Mock::start();
    let mut conf = conf(mock.address);
    conf.providers += &provider(
        "broken",
        "openai",
        broken.address,
        OPENAI_SECRET,
        "retries: {max: 0}",
    );
    conf.models += &(model("flux", "broken", "{image: 1}", 1)
        + "  - {name: draw, choices: [broken/flux, openai/flux]}\n");
    conf.keys = conf
        .keys
        .replace("{name: openai}", "{name: openai}, {name: broken}");
    let node = Node::start(&conf);
    let image: Field<'_> = ("image", Some("image/png"), b"png");
    let answer = node.ask(&upload(
        "/v1/images/edits",
        form(&[("model", None, b"draw"), image]),
    ));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    assert_eq!(
        broken.seen().remove(0).body,
        form(&[("model", None, b"flux"), image])
    );
    let record = node.records_exactly(1).remove(0);
    assert_eq!(
        (record.attempts, record.provider.as_deref()),
        (2, Some("openai"))
    );
}

/// The provider draws the whole picture, whether the client waits for it or not.
#[test]
fn a_cancelled_picture_is_paid_and_a_refused_one_is_free() {
    let upstream = Upstream::start(|exchange| match exchange.number {
        0 => drop(exchange.left_within(Duration::from_secs(30))),
        _ => exchange.fail(400, &[]),
    });
    let node = Node::start(&conf(upstream.address));
    let ask = Ask::post(
        "/v1/images/generations",
        &json!({"model": "flux", "prompt": "a boat"}),
    );
    let mut connection = Connection::open(node.data);
    connection.ask(&ask);
    eventually("the request", || (upstream.count() == 1).then_some(()));
    connection.leave();
    let record = node.records_exactly(1).remove(0);
    let found = (record.cost_nano_usd, &*record.basis, &*record.end_reason);
    assert_eq!(found, (40_000_000, "partial_estimate", "client_gone"));
    assert_eq!(node.ask(&ask).status(), 400);
    assert_eq!(node.records_exactly(2)[1].cost_nano_usd, 0);
}

#[test]
fn cohere_ranks_beside_its_compatible_endpoints() {
    let upstream = Upstream::start(|exchange| exchange.json(200, &json!({"results": []})));
    let mut conf = conf(upstream.address);
    conf.providers = conf.providers.replace("/v1", "/compatibility/v1");
    let node = Node::start(&conf);
    let body = json!({"model": "rerank-v4", "query": "q", "documents": ["a"]});
    assert_eq!(node.post("/v2/rerank", &body).status(), 200);
    assert_eq!(upstream.seen()[0].path, "/v2/rerank");
}
