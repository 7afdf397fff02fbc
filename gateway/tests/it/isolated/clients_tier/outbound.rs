//! Outbound calls through a real proxy (Tinyproxy), and with client certificates.

use http::Version;
use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::tls::{Authority, TlsProvider};
use crate::harness::{Conf, Node, Upstream, conf, eventually, ports};
use crate::isolated::harness::tinyproxy::{PASSWORD, Tinyproxy};

const CHAT: &str = "/v1/chat/completions";

fn provider(name: &str, base_url: &str, mut fields: Value) -> Value {
    let common = json!({"name": name, "kind": "openai", "base_url": base_url, "retries": {"max": 0},
        "allow_private_addresses": true, "keys": [{"name": "main", "value": "upstream-secret"}]});
    for (name, value) in common.as_object().unwrap() {
        fields
            .as_object_mut()
            .unwrap()
            .entry(name)
            .or_insert(value.clone());
    }
    fields
}

/// Each provider has one model, of the same name.
fn conf_of(providers: &[Value]) -> Conf {
    let mut conf = Conf::empty();
    for provider in providers {
        let name = provider["name"].as_str().unwrap();
        conf.providers += &format!("  - {provider}\n");
        conf.models += &conf::model(name, name, "free", 100);
    }
    let grants: Vec<_> = providers
        .iter()
        .map(|it| json!({"name": it["name"]}))
        .collect();
    conf.keys = format!(
        "  - {}\n",
        json!({"name": "test", "value": conf::KEY, "providers": grants})
    );
    conf
}

fn status(node: &Node, model: &str) -> u16 {
    node.post(CHAT, &chat(model, 5)).status()
}

#[test]
fn a_provider_is_reached_through_its_own_proxy() {
    let (proxy, ca, plain) = (Tinyproxy::start(), Authority::new(), Upstream::chat());
    let secure = TlsProvider::start(&ca.issue(&["127.0.0.1"]), &["h2"]);
    let (http, https) = (
        format!("http://{}/v1", plain.address),
        format!("https://{}/v1", secure.address),
    );
    let through = |url: &str| json!({"proxy": url, "tls": {"ca": ca.pem()}});
    let anonymous = proxy.address.to_string();
    let node = Node::start(&conf_of(&[
        provider("tunnel", &https, through(&proxy.url())),
        provider("forward", &http, through(&proxy.url())),
        provider("refused-tunnel", &https, through(&anonymous)),
        provider("refused-forward", &http, through(&anonymous)),
        provider("untrusted", &https, json!({"proxy": proxy.url()})),
        provider(
            "private",
            &https.replace("127.0.0.1", "127.1"),
            json!({"proxy": proxy.url(), "allow_private_addresses": false}),
        ),
    ]));
    for model in ["tunnel", "forward"].repeat(2) {
        assert_eq!(status(&node, model), 200, "{model}");
    }
    assert!(proxy.has_seen(&format!("CONNECT {}", secure.address)));
    assert!(proxy.has_seen(&format!("POST {http}/chat/completions")));
    assert_eq!(secure.seen()[0].version, Version::HTTP_2);
    for (model, cause) in [
        ("refused-tunnel", "the proxy returned 407"),
        ("refused-forward", "the proxy returned 407"),
        ("untrusted", "certificate"),
        ("private", "egress_denied"),
    ] {
        assert_eq!(status(&node, model), 502, "{model}");
        node.await_log(&[model, cause]);
    }
    assert_eq!((secure.seen().len(), plain.count()), (2, 2));
    assert!(!(node.process.log() + &node.admin("GET", "/api/config").text()).contains(PASSWORD));
}

#[test]
fn the_environment_applies_on_request() {
    let proxy = Tinyproxy::start();
    let explicit = "outbound_proxy: {url: env.HTTP_PROXY, no_proxy: [127.0.0.0/8]}";
    for (setting, no_proxy, is_used) in [
        ("", "", false),
        (
            "outbound_proxy: {from_environment: true}",
            "a.example",
            true,
        ),
        (
            "outbound_proxy: {from_environment: true}",
            "a.example,127.0.0.1",
            false,
        ),
        ("outbound_proxy: {url: env.HTTP_PROXY}", "*", true),
        (explicit, "", false),
    ] {
        let upstream = Upstream::chat();
        let variables = vec![
            ("HTTP_PROXY", proxy.url()),
            ("http_proxy", String::new()),
            ("no_proxy", no_proxy.to_owned()),
        ];
        let node = Node::start_with(
            &Conf::for_upstream(upstream.address).server(setting),
            variables,
        );
        assert_eq!(status(&node, "gpt-4o-mini"), 200);
        assert_eq!(
            proxy.has_seen(&format!("{}/", upstream.address)),
            is_used,
            "{setting}"
        );
        node.await_log(&["tyr is starting"]);
        let log = node.process.log();
        assert_eq!(
            log.contains("the proxy in the environment is ignored"),
            setting.is_empty()
        );
        assert!(!log.contains(PASSWORD));
    }
}

#[test]
fn other_outbound_calls_use_the_default_proxy() {
    let (proxy, upstream) = (Tinyproxy::start(), Upstream::chat());
    let (at, private) = (upstream.address, "allow_private_addresses: true");
    let collector = ports::free();
    let mut conf =
        Conf::for_upstream(at).server(&format!("outbound_proxy: {{url: '{}'}}", proxy.url()));
    conf.more = format!(
        "catalogue: {{source: 'http://{at}/prices', {private}}}\n\
         mcp_servers: [{{name: tools, url: 'http://{at}/mcp', {private}}}]\n\
         telemetry: {{otlp: {{endpoint: 'http://{collector}', protocol: grpc}}}}\n"
    );
    let node = Node::start(&conf);
    assert_eq!(status(&node, "gpt-4o-mini"), 200);
    for request in [
        format!("{at}/prices"),
        format!("{at}/mcp"),
        format!("CONNECT {collector}"),
    ] {
        eventually(&request, || proxy.has_seen(&request).then_some(()));
    }
}

#[test]
fn a_provider_of_the_api_presents_its_certificate_and_hides_its_secrets() {
    let (proxy, ca) = (Tinyproxy::start(), Authority::new());
    let server = TlsProvider::for_clients_of(&ca, &ca.issue(&["127.0.0.1"]));
    let url = format!("https://{}/v1", server.address);
    let mut conf = conf_of(&[provider(
        "anonymous",
        &url,
        json!({"tls": {"ca": ca.pem()}}),
    )]);
    conf.more = format!(
        "encryption: {{keys: [{{id: a, value: {}}}]}}\n",
        "k".repeat(32)
    );
    let node = Node::start(&conf);
    assert_eq!(status(&node, "anonymous"), 502);

    let client = ca.issue(&["tyr"]);
    let with_key = |key: &str| {
        let tls = json!({"ca": ca.pem(), "cert": client.certificate, "key": key});
        provider("mutual", &url, json!({"tls": tls, "proxy": proxy.url()}))
    };
    for (key, cause) in [
        (&*ca.issue(&["other"]).key, "private key of"),
        ("file.key.pem", "references"),
    ] {
        let refused = node.call("POST", "/api/providers", &with_key(key));
        assert!(
            refused.status() == 400 && refused.text().contains(cause),
            "{}",
            refused.text()
        );
    }
    node.made("providers", &with_key(&client.key));
    node.made(
        "models",
        &json!({"name": "m", "provider": "mutual", "price": "free"}),
    );
    let key = node.made_key(&json!({"name": "k", "providers": [{"name": "mutual"}]}));
    let mut shown = node.shown("/api/providers/mutual");
    assert_eq!([&shown["proxy"], &shown["tls"]["key"]], ["***"; 2]);
    assert_eq!(
        node.call("PUT", "/api/providers/mutual", &shown).status(),
        200
    );
    let request = crate::harness::Ask::post(CHAT, &chat("m", 5)).bearer(&key);
    assert_eq!(node.ask(&request).status(), 200);
    assert!(proxy.has_seen(&format!("CONNECT {}", server.address)));

    // Another proxy must not get the stored credentials.
    shown["proxy"] = ports::free().to_string().into();
    assert_eq!(
        node.call("PUT", "/api/providers/mutual", &shown).status(),
        400
    );
}
