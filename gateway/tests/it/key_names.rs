//! A virtual key inherits nothing from an earlier key of the same name, except its own team's spend.

use serde_json::json;

use crate::harness::api::chat;
use crate::harness::conf::{KEY, key};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Node, Upstream, eventually, mcp};

const VALUES: [&str; 4] = [
    "sk-the-second-value",
    "sk-the-third-value",
    "sk-the-fourth-value",
    "sk-the-fifth-value",
];

pub fn provider() -> Upstream {
    Upstream::start(|exchange| {
        let id = format!("conv_{}", exchange.number);
        exchange.json(200, &json!({"id": id, "object": "conversation"}));
    })
}

/// Returns the path of a new object.
#[track_caller]
pub fn create(node: &Node, key: &str) -> String {
    let made = node.ask(&Ask::post("/v1/conversations", &json!({})).bearer(key));
    format!(
        "/v1/conversations/{}",
        made.json()["id"].as_str().expect("an id")
    )
}

pub fn read(node: &Node, object: &str, key: &str) -> u16 {
    node.ask(&Ask::get(object).bearer(key)).status()
}

pub fn new_key(node: &Node, name: &str) -> String {
    let mcp = json!({"tools": ["*"]});
    node.made_key(&json!({"name": name, "providers": [{"name": "openai"}], "mcp": mcp}))
}

#[track_caller]
pub fn delete(node: &Node) {
    assert_eq!(node.admin("DELETE", "/api/virtual-keys/app").status(), 204);
}

#[test]
fn keys_of_the_file_are_told_apart_at_reloads_and_restarts() {
    let provider = provider();
    for restarts in [false, true] {
        let mut conf = Conf::for_upstream(provider.address);
        conf.teams = "  - {name: web}\n".to_owned();
        let mut node = Node::start(&conf);
        let mut run = |node: &mut Node, keys: String| {
            conf.keys = keys;
            if restarts {
                node.process.kill();
            }
            node.write_conf(&conf);
            if restarts {
                node.start_again()
            } else {
                assert_eq!(node.admin("POST", "/api/reload").status(), 200)
            }
        };
        let first = create(&node, KEY);
        node.records_exactly(1);
        // Removed by mistake, restored, and rotated.
        run(&mut node, String::new());
        for value in [KEY, VALUES[0]] {
            run(&mut node, key("demo", value, ""));
            assert_eq!(read(&node, &first, value), 200);
        }
        run(&mut node, String::new());
        run(&mut node, key("demo", VALUES[1], ""));
        assert_eq!(read(&node, &first, VALUES[1]), 404);

        let second = create(&node, VALUES[1]);
        node.records_exactly(2);
        run(&mut node, key("demo", VALUES[1], "team: web"));
        assert_eq!(read(&node, &second, VALUES[1]), 200);
        run(&mut node, key("demo", VALUES[2], ""));
        assert_eq!(read(&node, &second, VALUES[2]), 404);

        // The admin API takes a key over with its value.
        let third = create(&node, VALUES[2]);
        node.records_exactly(3);
        run(&mut node, String::new());
        for (value, status) in [(VALUES[3], 404), (VALUES[2], 200)] {
            node.made(
                "virtual-keys",
                &json!({"name": "demo", "value": value, "providers": [{"name": "openai"}]}),
            );
            assert_eq!(read(&node, &third, value), status);
            node.admin("DELETE", "/api/virtual-keys/demo");
        }
    }
}

#[test]
fn mcp_approvals_and_connections_end_with_their_key() {
    let server = mcp::server(&["write"], |_, _, _| Some("done".to_owned()));
    let mut conf = Conf::for_upstream(server.address);
    conf.more = format!(
        "mcp_servers: [{{name: files, url: 'http://{}/mcp', approval: [write]}}]\n",
        server.address
    );
    let node = Node::start(&conf);
    eventually("the tools are known", || {
        (node.metric("tyr_mcp_server_tools", "files") > 0.0).then_some(())
    });
    let connections = || {
        let seen = server.seen().into_iter();
        seen.filter(|it| it.method == "POST" && it.json()["method"] == "initialize")
            .count()
    };
    for _ in 0..2 {
        let (key, before) = (new_key(&node, "app"), connections());
        let call =
            mcp::request("2025-11-25", "tools/call", json!({"name": "files__write"})).bearer(&key);
        assert_eq!(
            node.ask(&call).json()["error"]["data"]["reason"],
            "approval_required"
        );
        let approval = json!({"name": "a", "virtual_key": "app", "tool": "files/write",
            "until": "2099-01-01T00:00:00Z"});
        node.made("mcp-approvals", &approval);
        assert_eq!(
            node.ask(&call).json()["result"]["content"][0]["text"],
            "done"
        );
        assert_eq!(connections(), before + 1);
        delete(&node);
    }
}

const BUDGET: &str = "virtual_key/app/usd/1Y/calendar";

fn spend_and_override(node: &Node, key: &str) {
    let request = Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5));
    assert_eq!(node.ask(&request.bearer(key)).status(), 200);
    node.limits_at_rest();
    node.made(
        "limit-overrides",
        &json!({"limit": BUDGET, "limit_usd": 900}),
    );
}

#[track_caller]
fn assert_budget(node: &Node, has_spend: bool) {
    let budget = node.limit(BUDGET);
    assert_eq!(budget["limit"], "2");
    assert_eq!(budget["used"] != "0", has_spend, "{budget}");
}

pub fn overrides_end_with_their_key_and_spend_stays_in_its_team(store: &dyn Store) {
    let provider = Upstream::chat();
    let mut conf = store.under(Conf::for_upstream(provider.address));
    conf.teams = "  - {name: web}\n  - {name: shop}\n".to_owned();
    let node = Node::start(&conf);
    for (team, has_spend) in [("web", false), ("web", true), ("shop", false)] {
        let mut key = json!({"name": "app", "team": team, "providers": [{"name": "openai"}]});
        let value = node.made_key(&key);
        key["budgets"] = json!([{"limit_usd": 2, "every": "1Y"}]);
        assert_eq!(
            node.call("PUT", "/api/virtual-keys/app", &key).status(),
            200
        );
        assert_budget(&node, has_spend);
        spend_and_override(&node, &value);
        delete(&node);
        assert_eq!(node.shown("/api/limit-overrides")["data"], json!([]));
    }
    // The same holds in the file, where a new value with a new team is another key.
    for (team, value, has_spend) in [("shop", VALUES[0], true), ("web", VALUES[1], false)] {
        let fields = format!("team: {team}\nbudgets: [{{limit_usd: 2, every: 1Y}}]");
        conf.keys = key("app", value, &fields);
        node.write_conf(&conf);
        assert_eq!(node.admin("POST", "/api/reload").status(), 200);
        eventually("the override ends", || {
            (node.limit(BUDGET)["overridden"] == false).then_some(())
        });
        assert_budget(&node, has_spend);
        spend_and_override(&node, value);
    }
}
