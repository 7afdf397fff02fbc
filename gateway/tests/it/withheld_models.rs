//! Which models a key gets: pauses, `only_teams`, patterns, and several providers of one name.

use serde_json::{Value, json};

use crate::apply::apply;
use crate::harness::api::{ENCRYPTION, chat};
use crate::harness::command::assert_contains;
use crate::harness::conf::{KEY, OTHER_KEY, provider};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

/// `first` and `second` both have the models `large` and `small`.
fn start(more: &str) -> (Upstream, Node) {
    let upstream = Upstream::chat();
    let mut conf = Conf::empty();
    for name in ["first", "second"] {
        conf.providers += &provider(name, "openai", upstream.address, "a-secret", "");
        conf.models += &format!(
            "  - {{name: large, provider: {name}, upstream_name: gpt-large-1, price: free}}\n  - {{name: small, provider: {name}, price: free}}\n"
        );
    }
    conf.models += "  - {name: best, choices: [first/large, second/large, second/small]}\n";
    conf.teams = "  - {name: research}\n".to_owned();
    let all = "providers: [{name: first}, {name: second}]";
    conf.keys = format!(
        "  - {{name: demo, value: {KEY}, {all}}}\n  - {{name: lab, value: {OTHER_KEY}, team: research, {all}}}\n"
    );
    conf.more = format!(
        "{ENCRYPTION}routing_rules: [{{name: up, when: 'model == \"small\" && provider == \"\"', targets: [{{provider: first, model: large}}], fallbacks: [second/small]}}]\n{more}"
    );
    (upstream, Node::start(&conf))
}

/// The model that serves a name, or the status of the refusal.
fn served(node: &Node, key: &str, model: &str) -> String {
    let answer = node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(key));
    match answer.status() {
        200 => {
            let path = format!("/api/usage/{}", answer.header("x-request-id").unwrap());
            let record: Value = eventually("its record", || {
                Some(node.admin("GET", &path)).filter(|it| it.status() == 200)
            })
            .json();
            format!(
                "{}/{}",
                record["provider"].as_str().unwrap(),
                record["model_served"].as_str().unwrap()
            )
        }
        status => status.to_string(),
    }
}

#[test]
fn a_pause_holds_through_applies_and_restarts_until_it_ends() {
    let (_upstream, mut node) = start("");
    let all = |node: &Node| {
        ["best", "small", "first/large", "first/small"].map(|model| served(node, KEY, model))
    };
    node.printed("providers pause first --model large --for 2h --reason garbled");
    apply(&node, "", "teams: [{name: new}]");
    node.interrupt();
    node.start_again();
    assert_eq!(
        all(&node),
        ["second/large", "second/small", "503", "first/small"]
    );
    node.printed("providers resume first --model large");
    assert_eq!(
        all(&node),
        ["first/large", "first/large", "first/large", "first/small"]
    );

    node.printed("providers pause first --for 2h --reason garbled");
    assert_eq!(
        (
            served(&node, KEY, "first/small"),
            &node.shown("/api/providers/first")["state"]
        ),
        ("503".to_owned(), &json!("paused"))
    );
    assert_contains(
        &node.admin("GET", "/config/provider-pauses").text(),
        &["garbled"],
    );
    node.printed("providers pause first --for 2s --reason brief");
    eventually("it ends by itself", || {
        (served(&node, KEY, "best") == "first/large").then_some(())
    });
    for (flags, cause) in [
        ("frist --for 2h", "no provider"),
        ("first --model huge --for 2h", "no model"),
        ("first --for 2020-01-01", "future"),
    ] {
        assert_contains(
            &node
                .command(&format!("providers pause {flags} --reason r"))
                .stderr,
            &[cause],
        );
    }
}

#[test]
fn a_reserved_model_is_out_of_reach_by_every_name() {
    let (_upstream, node) =
        start("governance: {models: [{name: 'gpt-large-*', only_teams: [research]}]}");
    let all = |key| ["best", "small", "first/large"].map(|model| served(&node, key, model));
    assert_eq!(all(KEY), ["second/small", "second/small", "403"]);
    assert_eq!(all(OTHER_KEY), ["first/large"; 3]);
    assert!(
        !node
            .ask(&Ask::get("/v1/models").bearer(KEY))
            .text()
            .contains("large")
    );

    let report = node.printed("usage --by requested-model,model --requested-model best");
    assert_contains(&report, &["best, large", "best, small", "DURATION"]);
    assert!(!report.contains("small, "), "{report}");
    for body in [
        json!({"name": "sm*", "budgets": [{"limit_usd": 1, "every": "1d"}]}),
        json!({"name": "small", "only_teams": ["reserch"]}),
    ] {
        assert_eq!(
            node.call("POST", "/api/model-limits", &body).status(),
            400,
            "{body}"
        );
    }
}

#[test]
fn allow_lists_take_patterns() {
    let (_upstream, node) = start("");
    node.made(
        "teams",
        &json!({"name": "thrifty", "providers": [{"name": "first", "models": ["s*l"]}]}),
    );
    for body in [
        json!({"name": "a", "providers": [{"name": "first", "models": ["sm*"]}]}),
        json!({"name": "b", "team": "thrifty", "providers": [{"name": "first"}]}),
    ] {
        let key = node.made_key(&body);
        assert_eq!(
            ["first/small", "first/large"].map(|model| served(&node, &key, model)),
            ["first/small", "403"]
        );
    }
    let misspelt = node.made(
        "virtual-keys",
        &json!({"name": "c", "providers": [{"name": "first", "models": ["lrage*"]}]}),
    );
    assert_contains(&misspelt["warnings"].to_string(), &["matches no model"]);
}

#[test]
fn an_entry_adds_to_the_providers_of_its_model_unless_it_redirects_the_name() {
    for (upstream_name, expected) in [
        ("gpt-4o-mini", "openai/gpt-4o-mini"),
        ("llama", "spare/gpt-4o-mini"),
    ] {
        let upstream = Upstream::chat();
        let mut conf = Conf::empty();
        conf.providers = provider(
            "openai",
            "openai",
            upstream.address,
            "a-secret",
            "models: ['*']",
        ) + &provider("spare", "openai", upstream.address, "a-secret", "");
        conf.models = format!(
            "  - {{name: gpt-4o-mini, provider: spare, upstream_name: {upstream_name}, price: free}}\n"
        );
        conf.keys = format!(
            "  - {{name: demo, value: {KEY}, providers: [{{name: openai}}, {{name: spare, weight: 0}}]}}\n"
        );
        assert_eq!(served(&Node::start(&conf), KEY, "gpt-4o-mini"), expected);
    }
}
