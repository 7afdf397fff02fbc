//! A restart with a file that lacks what stored entities refer to.

use serde_json::json;

use crate::harness::api::chat;
use crate::harness::conf::{KEY, model, provider};
use crate::harness::{Ask, Conf, Node, Upstream};

#[test]
fn stored_entities_lose_only_what_was_removed_and_gain_nothing() {
    let upstream = Upstream::chat();
    let smaller = Conf::for_upstream(upstream.address);
    let mut larger = smaller.clone();
    larger.providers += &provider("old", "openai", upstream.address, "sk-old", "");
    larger.models += &model("old", "openai", "free", 100);
    larger.customers += "  - {name: old}\n";
    let mut node = Node::start(&larger);
    node.made("teams", &json!({"name": "orphan", "customer": "old"}));
    node.made(
        "models",
        &json!({"name": "hosted", "provider": "old", "price": "free"}),
    );
    node.made(
        "models",
        &json!({"name": "some", "choices": ["old/hosted", "openai/gpt-4o-mini"]}),
    );
    node.made(
        "models",
        &json!({"name": "none", "choices": ["openai/old"]}),
    );
    let grant = |models: &[&str]| json!([{"name": "old"}, {"name": "openai", "models": models}]);
    let both = node.made_key(&json!({"name": "both", "providers": grant(&["old", "gpt-4o-mini"])}));
    let only = node.made_key(&json!({"name": "only", "providers": grant(&["old"])}));
    let orphan =
        node.made_key(&json!({"name": "orphan", "team": "orphan", "providers": grant(&["*"])}));
    let ruled = node.made_key(&json!({"name": "ruled", "providers": grant(&["*"])}));
    node.made(
        "routing-rules",
        &json!({"name": "r", "scope": "virtual_key", "subject": "ruled",
        "when": "true", "targets": [{"provider": "old", "model": "hosted"}]}),
    );

    node.process.kill();
    node.write_conf(&smaller);
    node.start_again();
    let status = |key: &str, model: &str| {
        let request = Ask::post_bytes("/v1/chat/completions", chat(model, 5).to_string());
        node.ask(&request.bearer(key)).status()
    };
    let keys = [&both, &only, &orphan, &ruled];
    assert_eq!(
        keys.map(|key| status(key, "gpt-4o-mini")),
        [200, 403, 403, 403]
    );
    assert_eq!(
        ["some", "none", "hosted"].map(|model| status(KEY, model)),
        [200, 403, 404]
    );
    assert_eq!(
        node.ask(&Ask::get("/v1/models").bearer(&both)).status(),
        200
    );
    assert_eq!(node.shown("/readyz")["degraded"], json!(["entities"]));
    node.await_log(&["cannot be used", "virtual-keys/both", "'old'"]);

    node.write_conf(&larger);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(
        keys.map(|key| status(key, "gpt-4o-mini")),
        [200, 403, 200, 200]
    );
    assert_eq!(node.shown("/readyz")["degraded"], json!([]));
}
