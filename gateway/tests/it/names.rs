//! Names that are awkward in paths, and references that lead nowhere on a node.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::conf::{self, ADMIN, KEY};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Node, Upstream, tyr_binary};

const CHAT: &str = "/v1/chat/completions";

/// A name as one segment of a path.
pub(crate) fn encoded(name: &str) -> String {
    let plain = |byte: u8| byte.is_ascii_alphanumeric() || b"-._~".contains(&byte);
    let one = |byte: u8| {
        if plain(byte) {
            char::from(byte).to_string()
        } else {
            format!("%{byte:02X}")
        }
    };
    name.bytes().map(one).collect()
}

pub fn awkward_names_work_everywhere(store: &dyn Store) {
    let longest = "🚀".repeat(80);
    let names = [
        "a/b",
        "with space",
        "100%",
        "%2F",
        "q?x=1",
        "#1",
        "a\"b",
        "..",
        ".",
        "a&b=c",
        "rotate",
        "*",
        "Büro Süd",
        "研发部",
        &longest,
    ];
    let upstream = Upstream::chat();
    let mut conf = store.under(Conf::for_upstream(upstream.address));
    conf.more = ENCRYPTION.to_owned();
    let node = Node::start(&conf);
    for name in names {
        let what = format!("{store:?} {name}");
        let customer = node.call("POST", "/api/customers", &json!({"name": name}));
        assert_eq!(customer.status(), 201, "{what}: {}", customer.text());
        let body = json!({"name": name, "customer": name, "providers": [{"name": "openai"}],
            "rate_limits": [{"requests": 1, "every": "1h", "name": name}]});
        let made = node.call("POST", "/api/virtual-keys", &body);
        assert_eq!(made.status(), 201, "{what}: {}", made.text());
        let key = made.json()["value"]
            .as_str()
            .expect("shown once")
            .to_owned();
        let place = made.header("location").expect("a Location").to_owned();
        let path = format!("/api/virtual-keys/{}", encoded(name));
        for path in [&place, &path] {
            assert_eq!(node.shown(path)["name"], name, "{what}: {path}");
        }
        let ask = || node.ask(&Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(&key));
        assert_eq!(ask().status(), 200, "{what}");
        assert_eq!(ask().status(), 429, "{what}");
        let id = node.shown(&path)["standing"][0]["id"]
            .as_str()
            .expect("an id")
            .to_owned();
        assert_eq!(node.limit(&id)["name"], name, "{what}: {id}");
        let more = node.call(
            "POST",
            "/api/limit-overrides",
            &json!({"limit": id, "amount": 2}),
        );
        assert_eq!(more.status(), 201, "{what}: {}", more.text());
        let there = more.header("location").expect("a Location");
        assert_eq!(node.shown(there)["amount"], 2, "{what}: {there}");
        let listed = format!("/api/limit-overrides/{}", encoded(&id));
        assert_eq!(node.shown(&listed)["amount"], 2, "{what}: {listed}");
        assert_eq!(ask().status(), 200, "{what}");
        let reset = node.call("POST", "/api/limits/reset", &json!({"limit": id}));
        assert_eq!(reset.status(), 200, "{what}: {}", reset.text());
        assert_eq!(ask().status(), 200, "{what}");
        let rotated = node.call("POST", &format!("{path}/rotate"), &Value::Null);
        assert_eq!(rotated.status(), 200, "{what}: {}", rotated.text());
        let gone = node.call("DELETE", &path, &Value::Null);
        assert_eq!(gone.status(), 204, "{what}: {}", gone.text());
    }
    let pages = node.shown("/api/customers?limit=5");
    let after = encoded(pages["next"].as_str().expect("more"));
    let rest = node.shown(&format!("/api/customers?limit=1000&after={after}"));
    assert_eq!(rest["data"].as_array().map(Vec::len), Some(names.len() - 5));
}

#[test]
fn a_key_whose_team_the_file_lost_is_refused_and_shown() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.teams = "  - {name: search}\n  - {name: other}\n".to_owned();
    let mut node = Node::start(&conf);
    let key = |team: &str| json!({"name": format!("of-{team}"), "team": team, "providers": [{"name": "openai"}]});
    let lost = node.made_key(&key("search"));
    let kept = node.made_key(&key("other"));
    let status =
        |node: &Node, key: &str| node.ask(&Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(key));
    assert_eq!(
        (status(&node, &lost).status(), status(&node, &kept).status()),
        (200, 200)
    );
    conf.teams = "  - {name: other}\n".to_owned();
    node.write_conf(&conf);
    let reload = node.call("POST", "/api/reload", &Value::Null);
    assert_eq!(reload.status(), 400, "{}", reload.text());
    for name in ["of-search", "search"] {
        assert!(reload.text().contains(name), "{name}: {}", reload.text());
    }
    assert_eq!(status(&node, &lost).status(), 200, "the old file runs on");
    // A node that starts with such a file serves all that it can.
    node.process.kill();
    node.start_again();
    let refused = status(&node, &lost);
    assert_eq!(refused.status(), 403, "{}", refused.text());
    assert_eq!(
        refused.json()["error"]["code"],
        "unresolved_reference",
        "{}",
        refused.text()
    );
    assert!(refused.text().contains("search"), "{}", refused.text());
    assert_eq!(status(&node, &kept).status(), 200);
    let said = node.call(
        "POST",
        "/api/explain",
        &json!({"key": "of-search", "model": "gpt-4o-mini"}),
    );
    assert_eq!(said.json()["key"]["state"], "unresolved", "{}", said.text());
    assert_eq!(node.shown("/api/virtual-keys/of-search")["team"], "search");
    conf.teams = "  - {name: other}\n  - {name: search}\n".to_owned();
    node.write_conf(&conf);
    let reload = node.call("POST", "/api/reload", &Value::Null);
    assert_eq!(reload.status(), 200, "{}", reload.text());
    assert_eq!(status(&node, &lost).status(), 200, "it is there again");
}

#[test]
fn names_in_any_script_work_from_the_file_to_the_reports() {
    let (provider, model, team, key) = ("Azure Zürich", "通用 (EU)", "Büro", "ключ 1");
    let upstream = Upstream::chat();
    let node = Node::start(&Conf {
        providers: conf::provider(provider, "openai", upstream.address, "a-secret", ""),
        models: conf::model(model, provider, "{input: 1, output: 1}", 100)
            + &conf::model("other", provider, "free", 100),
        teams: format!("  - {{name: {team}, rate_limits: [{{requests: 5, every: 1h}}]}}\n"),
        keys: format!(
            "  - {{name: {key}, value: {KEY}, team: {team}, providers: [{{name: {provider}}}]}}\n"
        ),
        more: format!(
            "routing_rules: [{{name: règle, when: \"headers['x-city'] == 'Köln'\", targets: [{{model: {model}}}]}}]\n"
        ),
        ..Conf::empty()
    });
    let (full, segment) = (format!("{provider}/{model}"), encoded(model));
    let contents = json!({"contents": [{"parts": [{"text": "hi"}]}]});
    let limit = Some("team/B%C3%BCro/requests/1h");
    for request in [
        Ask::post(CHAT, &chat(model, 5)),
        Ask::post("/chat/completions", &chat(&full, 5)),
        Ask::post(CHAT, &chat("other", 5)).header("x-city", "Köln"),
        Ask::post(
            &format!("/openai/deployments/{segment}/chat/completions"),
            &chat(model, 5),
        ),
        Ask::post(
            &format!("/gemini/v1beta/models/{segment}:generateContent"),
            &contents,
        ),
    ] {
        let response = node.ask(&request.header("x-tyr-attempts", "1"));
        assert_eq!(response.status(), 200, "{}", response.text());
        assert_eq!(response.header("x-tyr-limit"), limit);
        let attempts = response.header("x-tyr-attempts").unwrap();
        assert!(
            attempts.starts_with("Azure Z%C3%BCrich/%E9%80%9A%E7%94%A8 (EU) "),
            "{attempts}"
        );
    }
    let refused = node.post(CHAT, &chat(model, 5));
    assert_eq!(
        (refused.status(), refused.header("x-tyr-limit")),
        (429, limit)
    );
    let read = |path: String| node.ask(&Ask::get(&path).bearer(KEY)).json();
    assert_eq!(read(format!("/v1/models/{segment}"))["id"], model);
    let cursor = segment.replace("%20", "+");
    assert_eq!(
        read(format!("/v1/models?before={cursor}"))["data"]
            .as_array()
            .unwrap()
            .iter()
            .find(|it| it["id"] == model),
        None
    );
    node.records_exactly(5);
    for path in [
        "/metrics".to_owned(),
        format!("/api/models/{}", encoded(&full)),
        format!(
            "/api/usage/summary?group_by=model&format=csv&team={}",
            encoded(team)
        ),
        format!("/requests?key={}", encoded(key)),
        format!("/config/models/one?name={}", encoded(&full)),
    ] {
        let page = node.admin("GET", &path);
        assert!(
            page.status() == 200 && page.text().contains(model),
            "{path}: {}",
            page.text()
        );
    }
    let admin = format!("http://{}", node.admin);
    let mut explain = Command::new(tyr_binary());
    explain.args(["explain", "--admin", &admin, "--key", key, "--model", model]);
    let output = explain.env("TYR_ADMIN_TOKEN", ADMIN).output().unwrap();
    assert!(
        String::from_utf8_lossy(&output.stdout).contains(team),
        "{output:?}"
    );
    for name in [
        " ü",
        "ü\u{a0}",
        "a\nb",
        "a\u{202e}b",
        "a\u{200b}b",
        &"ü".repeat(81),
    ] {
        let refused = node.call("POST", "/api/teams", &json!({"name": name}));
        assert_eq!(refused.status(), 400, "{name:?}");
    }
}
