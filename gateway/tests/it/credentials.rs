//! Which credential goes where: a virtual key never reaches a provider, and
//! ours never reaches a client.

use serde_json::json;

use crate::harness::conf::{KEY, OPENAI_SECRET};
use crate::harness::{Ask, Conf, Node, Upstream};

const CHAT: &str = "/v1/chat/completions";

fn bare() -> Ask {
    let body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
    Ask::post(CHAT, &body).without("authorization")
}

fn bearer(key: &str) -> String {
    format!("Bearer {key}")
}

#[test]
fn a_passed_credential_is_never_the_virtual_key() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.providers = conf.providers.replacen(
        "    kind: openai\n",
        "    kind: openai\n    client_credential: pass\n",
        1,
    );
    let node = Node::start(&conf);
    let (ours, key) = (bearer(OPENAI_SECRET), bearer(KEY));
    let theirs = "Bearer oauth-token-of-the-client";
    let cases: [(&[(&str, &str)], &str); 8] = [
        (&[("authorization", &key)], &ours),
        (&[("x-tyr-key", KEY)], &ours),
        (&[("x-tyr-key", ""), ("authorization", &key)], &ours),
        (&[("x-tyr-key", " "), ("authorization", &key)], &ours),
        (&[("x-tyr-key", KEY), ("authorization", &key)], &ours),
        (&[("x-tyr-key", KEY), ("x-api-key", KEY)], &ours),
        (&[("x-tyr-key", KEY), ("authorization", theirs)], theirs),
        (
            &[
                ("x-tyr-key", KEY),
                ("authorization", theirs),
                ("api-key", KEY),
            ],
            theirs,
        ),
    ];
    for (number, (headers, expected)) in cases.into_iter().enumerate() {
        let ask = headers
            .iter()
            .fold(bare(), |ask, (name, value)| ask.header(name, value));
        let answer = node.ask(&ask);
        assert_eq!(answer.status(), 200, "{headers:?}: {}", answer.text());
        let seen = upstream.seen().remove(number);
        assert_eq!(seen.header("authorization"), Some(expected), "{headers:?}");
        let all = format!("{:?}", seen.headers);
        assert!(
            !all.contains(KEY) && !all.contains("x-tyr-"),
            "{headers:?}: {all}"
        );
    }
}

#[test]
fn an_error_that_quotes_our_credential_does_not_reach_the_client() {
    for status in [400, 404, 409, 422] {
        let quoting = format!("{{\"error\":{{\"message\":\"bad key {OPENAI_SECRET} sent\"}}}}");
        let plain: &[u8] = b"{ \"error\": {\"message\":\"no such thing\",\"code\":\"x\"} }";
        let upstream = Upstream::start(move |exchange| {
            let json = [("content-type", "application/json")];
            if exchange.seen.json()["user"] == "quote" {
                exchange.reply(status, &json, quoting.as_bytes())
            } else {
                exchange.reply(status, &json, plain)
            }
        });
        let mut conf = Conf::for_upstream(upstream.address);
        conf.providers = conf.providers.replace(
            "    allow_private_addresses: true\n",
            "    allow_private_addresses: true\n    retries: {max: 0}\n",
        );
        let node = Node::start(&conf);
        let ask = |user: &str| {
            node.post(
                CHAT,
                &json!({"model": "gpt-4o-mini", "user": user, "messages": []}),
            )
        };
        let answer = ask("quote");
        assert!(answer.status() >= 400, "{status}");
        let whole = format!("{:?} {}", answer.head, answer.text());
        assert!(!whole.contains(OPENAI_SECRET), "{status}: {whole}");
        assert!(
            !node.process.log().contains(OPENAI_SECRET),
            "{status}: not in the log"
        );
        let answer = ask("plain");
        assert_eq!(
            (answer.status(), answer.body.as_slice()),
            (status, plain),
            "byte for byte"
        );
    }
}

#[test]
fn an_error_with_the_status_200_does_not_show_the_credential() {
    let upstream = Upstream::start(|exchange| {
        let message = format!("cannot serve {OPENAI_SECRET}");
        let error = json!({"error": {"message": message, "type": "invalid_request_error"}});
        let request = exchange.seen.json();
        if request["stream"] != true {
            return exchange.json(200, &error);
        }
        exchange.stream();
        if request["messages"][0]["content"] == "late" {
            exchange.event(&crate::harness::upstream::chat_chunk("a"));
        }
        exchange.event(&error.to_string());
        exchange.end();
    });
    let node = Node::start(&Conf::for_upstream(upstream.address));
    for path in ["/v1/chat/completions", "/v1/messages"] {
        for (stream, when) in [(false, "first"), (true, "first"), (true, "late")] {
            let body = json!({"model": "gpt-4o-mini", "max_tokens": 9, "stream": stream,
                "messages": [{"role": "user", "content": when}]});
            let text = node.post(path, &body).text();
            assert!(text.contains("cannot serve ***"), "{path} {when}: {text}");
        }
    }
}

#[test]
fn a_virtual_key_in_the_query_is_not_forwarded() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
    for (sent, forwarded) in [
        ("key=K", ""),
        ("Deployment=a&fields=b&%24fields=c", ""),
        ("a=1&api-key=K&monkey=2", "?a=1&monkey=2"),
    ] {
        let path = format!("/v1/chat/completions?{}", sent.replace('K', KEY));
        assert_eq!(node.post(&path, &body).status(), 200);
        let seen = upstream.seen().pop().expect("a request");
        assert_eq!(seen.path, format!("/v1/chat/completions{forwarded}"));
    }
}

#[test]
fn a_model_in_the_query_is_not_forwarded() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let body = json!({"model": "gpt-4o-mini", "messages": [{"role": "user", "content": "hi"}]});
    for sent in ["model=big&a=1", "a=1&%6Dodel=big"] {
        let path = format!("/v1/chat/completions?{sent}");
        assert_eq!(node.post(&path, &body).status(), 200);
        let seen = upstream.seen().pop().expect("a request");
        assert_eq!(seen.path, "/v1/chat/completions?a=1");
    }
}

#[test]
fn a_request_cannot_name_the_server_that_gets_our_credential() {
    let (upstream, other) = (Upstream::chat(), Upstream::chat());
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let url = format!("http://{}/v1", other.address);
    let body = json!({"model": "gpt-4o-mini", "messages": [], "api_base": url, "base_url": url});
    let ask = Ask::post("/v1/chat/completions", &body).header("x-portkey-custom-host", &url);
    assert_eq!(node.ask(&ask).status(), 200);
    assert_eq!((upstream.count(), other.count()), (1, 0));
}

#[test]
fn a_credential_survives_a_rename_and_a_value_pasted_beside_its_mask() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more += crate::harness::api::ENCRYPTION;
    let node = Node::start(&conf);
    let provider = |label: &str, value: &str| {
        json!({"name": "own", "base_url": format!("http://{}/v1", upstream.address),
        "allow_private_addresses": true, "keys": [{"name": label, "value": value}]})
    };
    node.made("providers", &provider("main", "sk-that-works"));
    for (label, value, status) in [("main", "***sk-pasted", 400), ("renamed", "***", 200)] {
        assert_eq!(
            node.call("PUT", "/api/providers/own", &provider(label, value))
                .status(),
            status
        );
    }
    node.shown("/api/providers/own/test");
    assert_eq!(
        upstream.seen().last().unwrap().header("authorization"),
        Some("Bearer sk-that-works")
    );
}
