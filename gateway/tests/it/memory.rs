//! Large requests, responses and changes at a node with `max_memory: 256MiB`.

use std::io::Read;
use std::sync::{Arc, Mutex};

use serde_json::json;

use crate::harness::client::{Connection, chat};
use crate::harness::conf::{KEY, model, provider};
use crate::harness::upstream::chat_completion;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const MIB: usize = 1 << 20;

/// The provider keeps large requests waiting while `gate` is locked.
fn start(gate: &Arc<Mutex<()>>, more: &str) -> (Node, Upstream) {
    let gate = Arc::clone(gate);
    let upstream = Upstream::start(move |exchange| {
        if exchange.seen.body.len() > MIB {
            drop(gate.lock());
        }
        exchange.json(200, &chat_completion("pong", 1, 1));
    });
    let mut conf = Conf::for_upstream(upstream.address).server("max_memory: 256MiB");
    conf.server.retain(|line| !line.starts_with("max_body"));
    conf.more += more;
    (Node::start(&conf), upstream)
}

fn photo(path: &str, mebibytes: usize) -> Ask {
    let data = "A".repeat(mebibytes * MIB);
    let image = match path {
        "/v1/messages" => {
            json!({"type": "image", "source": {"type": "base64", "media_type": "image/jpeg", "data": data}})
        }
        _ => {
            json!({"type": "image_url", "image_url": {"url": format!("data:image/jpeg;base64,{data}")}})
        }
    };
    let content = json!([{"type": "text", "text": "Is this ann@example.com?"}, image]);
    let body = json!({"model": "gpt-4o-mini", "max_tokens": 9, "messages": [{"role": "user", "content": content}]});
    Ask::post(path, &body).bearer(KEY)
}

#[test]
fn a_body_takes_its_room_before_it_arrives_and_leaves_some_to_small_ones() {
    let (node, _upstream) = start(&Arc::default(), "");
    let announce = |mebibytes: usize| {
        let head = format!(
            "POST /v1/chat/completions HTTP/1.1\r\nhost: a\r\nauthorization: Bearer {KEY}\r\n\
             expect: 100-continue\r\ncontent-length: {}\r\n\r\n",
            mebibytes * MIB
        );
        let mut connection = Connection::open(node.data);
        connection.send(head.as_bytes()).unwrap();
        let mut line = [0; 12];
        connection.stream().read_exact(&mut line).unwrap();
        (
            String::from_utf8_lossy(&line[9..]).parse::<u16>().unwrap(),
            connection,
        )
    };
    assert_eq!(announce(17).0, 413);
    // An eighth of the memory would hold four.
    let uploads = [8; 4].map(announce);
    assert_eq!(uploads.each_ref().map(|it| it.0), [100, 100, 100, 503]);
    assert_eq!(node.ask(&chat(5)).status(), 200);
    drop(uploads);
    let photo = photo("/v1/chat/completions", 7);
    eventually("there is room again", || {
        (node.ask(&photo).status() == 200).then_some(())
    });
}

#[test]
fn embeddings_that_do_not_fit_are_refused_before_the_provider_is_paid() {
    let gate = Arc::<Mutex<()>>::default();
    let waits = Arc::clone(&gate);
    let upstream = Upstream::start(move |exchange| {
        let texts = exchange.seen.json()["requests"]
            .as_array()
            .map_or(0, Vec::len);
        if texts > 1 {
            drop(waits.lock());
        }
        exchange.json(
            200,
            &json!({"embeddings": vec![json!({"values": [0.5]}); texts]}),
        );
    });
    let mut conf = Conf::empty().server("max_memory: 256MiB");
    conf.providers = provider(
        "google",
        "gemini",
        upstream.address,
        "upstream-secret-0001",
        "",
    );
    conf.models = model("embed", "google", "{input: 1, output: 0}", 1);
    conf.keys = format!("  - {{name: demo, value: {KEY}, providers: [{{name: google}}]}}\n");
    let node = Node::start(&conf);
    let embed = |text: &str, count: usize| {
        Ask::post(
            "/v1/embeddings",
            &json!({"model": "embed", "input": vec![text; count]}),
        )
        .bearer(KEY)
    };
    std::thread::scope(|scope| {
        let (closed, data) = (gate.lock(), node.data);
        let first = scope.spawn(move || crate::harness::client::ask(data, &embed("first", 2_048)));
        eventually("the first is at the provider", || {
            (upstream.count() > 0).then_some(())
        });
        let refused = node.ask(&embed("second", 2_048));
        assert_eq!(refused.status(), 503, "{}", refused.text());
        assert!(refused.text().contains("memory") && refused.header("retry-after").is_some());
        assert_eq!(node.ask(&embed("small", 1)).status(), 200);
        drop(closed);
        assert_eq!(first.join().unwrap().status(), 200);
    });
    assert!(
        upstream
            .seen()
            .iter()
            .all(|it| !it.json().to_string().contains("second"))
    );
    eventually("there is room again", || {
        (node.ask(&embed("third", 2_048)).status() == 200).then_some(())
    });
}

#[test]
fn a_translated_response_that_does_not_fit_is_refused_and_charged() {
    let upstream = Upstream::start(|exchange| {
        let text = "a".repeat(62 * MIB);
        let body = chat_completion("TEXT", 1, 1)
            .to_string()
            .replace("TEXT", &text);
        exchange.reply(
            200,
            &[("content-type", "application/json")],
            body.as_bytes(),
        );
    });
    let node = Node::start(&Conf::for_upstream(upstream.address).server("max_memory: 256MiB"));
    let refused = node.ask(&photo("/v1/messages", 0));
    assert!(matches!(refused.status(), 503 | 529) && refused.text().contains("no memory"));
    assert_eq!(upstream.count(), 1);
    assert!(node.records_exactly(1)[0].cost_nano_usd > 0);
}

#[test]
fn administration_that_does_not_fit_is_refused_and_requests_go_on() {
    let (node, _upstream) = start(&Arc::default(), "");
    let text = std::fs::read_to_string(node.conf_path()).unwrap();
    // The file is small, and its aliases expand to 50 MB.
    let large = format!(
        "{text}revision: [&a {}{}]\n",
        "a".repeat(100_000),
        ", *a".repeat(500)
    );
    let plan = |text: &str| {
        node.call("POST", "/api/plan", &json!({"files": {"tyr.yaml": text}}))
            .text()
    };
    assert!(plan(&large).contains("raise server.max_memory"));
    assert!(plan(&text).contains(r#""changes":[]"#));

    let teams = |count: usize| {
        let teams =
            (0..count).map(|it| json!({"kind": "teams", "body": {"name": format!("t{it}")}}));
        json!({"source": "git", "entities": Vec::from_iter(teams)})
    };
    for (path, body) in [
        ("/api/applies/plan", teams(24_000)),
        ("/api/applies", json!({"desired": teams(24_000)})),
        ("/api/plan", json!({"desired": teams(24_000)})),
    ] {
        let refused = node.call("POST", path, &body).text();
        assert!(
            refused.contains("raise server.max_memory"),
            "{path}: {refused:.300}"
        );
    }
    assert_eq!(
        node.call("POST", "/api/applies", &json!({"desired": teams(3)}))
            .status(),
        200
    );

    node.write_text(&large);
    assert!(
        node.admin("POST", "/api/reload")
            .text()
            .contains("raise server.max_memory")
    );
    assert_eq!(node.ask(&chat(5)).status(), 200);
    node.write_text(&text);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
}

mod system_tier {
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    const MASK: &str = "guardrails: [{name: pii, type: builtin, action: mask, detect: [email], allow_unchecked: [media], global: true}]\n";

    /// Returns the statuses of a burst, and the peak of the node's resident memory.
    fn burst(request: &Ask, count: usize, more: &str) -> (Vec<Option<u16>>, usize) {
        let gate = Arc::<Mutex<()>>::default();
        let (node, upstream) = start(&gate, more);
        let (wire, ended, closed) = (request.wire(), AtomicUsize::new(0), gate.lock());
        let statuses = std::thread::scope(|scope| {
            let send = || {
                let mut connection = Connection::open(node.data);
                // A refusal may end the upload.
                let _ = connection.send(&wire);
                let status = connection.head().map(|head| head.status);
                ended.fetch_add(1, Ordering::SeqCst);
                status
            };
            let clients = Vec::from_iter((0..count).map(|_| scope.spawn(send)));
            eventually("each is refused or at the provider", || {
                (ended.load(Ordering::SeqCst) + upstream.count() >= count).then_some(())
            });
            assert_eq!(node.ask(&chat(5)).status(), 200);
            drop(closed);
            Vec::from_iter(clients.into_iter().map(|client| client.join().unwrap()))
        });
        let status =
            std::fs::read_to_string(format!("/proc/{}/status", node.process.id())).unwrap();
        let peak = status
            .split("VmHWM:")
            .nth(1)
            .unwrap()
            .split_whitespace()
            .next()
            .unwrap();
        (statuses, peak.parse::<usize>().unwrap() / 1_024)
    }

    #[test]
    #[allow(clippy::print_stdout)]
    fn bursts_of_photos_stay_within_max_memory() {
        let plain = photo("/v1/chat/completions", 7);
        let mut excess = Vec::new();
        for (name, request, more) in [
            ("plain", plain.clone(), ""),
            ("translated", photo("/v1/messages", 7), ""),
            ("masked", plain.clone(), MASK),
            ("chunked", plain.chunked(64 * 1_024), ""),
        ] {
            for count in [64, 640] {
                let (statuses, peak) = burst(&request, count, more);
                let number = |codes: &[u16]| {
                    statuses
                        .iter()
                        .flatten()
                        .filter(|it| codes.contains(it))
                        .count()
                };
                let (served, refused) = (number(&[200]), number(&[503, 529]));
                println!("{count} {name}: {peak} MiB, {served} served, {refused} refused");
                excess.extend(
                    (peak > 256 || served == 0 || served + refused < count)
                        .then_some((name, count)),
                );
            }
        }
        assert_eq!(excess, []);
    }
}
