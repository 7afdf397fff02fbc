//! Settings that keys take from an access profile.

use super::*;

#[test]
fn one_edit_changes_all_keys_and_each_has_its_own_limits() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.more = "guardrails: [{name: pii, type: builtin, detect: [email]}]\n".to_owned();
    let node = Node::start(&conf);
    let limit = |requests: u32| json!([{"requests": requests, "every": "1h"}]);
    node.made(
        "access-profiles",
        &json!({"name": "staff", "providers": [{"name": "openai"}], "rate_limits": limit(1)}),
    );
    let keys =
        ["a", "b"].map(|name| node.made_key(&json!({"name": name, "access_profile": "staff"})));
    let status = |key: &str, model, text| {
        node.ask(&Ask::post(CHAT, &with(chat(text), &json!({"model": model}))).bearer(key))
            .status()
    };
    for key in &keys {
        assert_eq!(
            [CLAUDE, GPT, GPT].map(|model| status(key, model, EMAIL)),
            [403, 200, 429]
        );
    }
    let own = node.made_key(&json!({"name": "c", "access_profile": "staff", "providers": [{"name": "anthropic"}], "rate_limits": limit(2)}));
    assert_eq!(
        [CLAUDE, GPT, GPT].map(|model| status(&own, model, "hi")),
        [200, 200, 429]
    );

    let edit = json!({"name": "staff", "providers": [{"name": "anthropic"}], "rate_limits": limit(2), "guardrails": ["pii"]});
    served(node.call("PUT", "/api/access-profiles/staff", &edit));
    for key in &keys {
        assert_eq!(status(key, CLAUDE, EMAIL), 400);
        assert_eq!(
            [GPT, CLAUDE, CLAUDE].map(|model| status(key, model, "hi")),
            [403, 200, 429]
        );
    }
    let explained = node.call(
        "POST",
        "/api/explain",
        &json!({"key": "a", "model": CLAUDE}),
    );
    assert_contains(&explained.text(), &["staff", "pii"]);
    assert_eq!(
        node.admin("DELETE", "/api/access-profiles/staff").status(),
        409
    );
    assert_eq!(
        node.call(
            "POST",
            "/api/virtual-keys",
            &json!({"name": "d", "access_profile": "stuff"})
        )
        .status(),
        400
    );
}

#[test]
fn the_form_of_a_key_preselects_no_provider_once_there_are_profiles() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    let form =
        Ask::get("/config/virtual-keys/one").header("cookie", &crate::console::sign_in(&node));
    let has_provider = || {
        served(crate::harness::client::ask(node.admin, &form))
            .text()
            .contains("/providers/0/name")
    };
    assert!(has_provider());
    node.made(
        "access-profiles",
        &json!({"name": "staff", "providers": [{"name": "openai"}]}),
    );
    assert!(!has_provider());
}
