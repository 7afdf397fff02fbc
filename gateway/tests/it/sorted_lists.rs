//! The orders of the list of keys, and the filters of the audit log.

use gateway_protocol::percent_encoded;
use serde_json::{Value, json};

use crate::guided_forms::lead_of;
use crate::harness::api::{chat, now_ms};
use crate::harness::conf::ADMIN;
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

/// Returns the names on all pages, each of which has one entry.
fn names(node: &Node, token: &str, path: &str, cursor: &str) -> String {
    let mut names = Vec::new();
    let mut position = String::new();
    loop {
        let page = node
            .call_as(
                token,
                "GET",
                &format!("{path}&limit=1{position}"),
                &Value::Null,
            )
            .json();
        let entries = page["data"].as_array().unwrap_or_else(|| panic!("{page}"));
        names.extend(
            entries
                .iter()
                .map(|entry| entry["name"].as_str().unwrap().to_owned()),
        );
        let Some(next) = page["next"].as_str() else {
            return names.join(" ");
        };
        position = format!("&{cursor}={}", percent_encoded(next));
    }
}

pub fn keys_sort_by_spend_expiry_and_last_use(store: &dyn Store) {
    let upstream = Upstream::chat();
    let node = Node::start(&store.under(Conf {
        teams: "  - {name: ours}\n  - {name: theirs}\n".to_owned(),
        ..Conf::for_upstream(upstream.address)
    }));
    for (name, team, year, requests) in [
        ("k-b", "theirs", 2092, 3),
        ("k-c", "ours", 2091, 1),
        ("k-a", "ours", 2093, 2),
        ("k-d", "ours", 2090, 0),
    ] {
        let expiry = format!("{year}-01-01T00:00:00Z");
        let key = node.made_key(&json!({"name": name, "team": team, "expires_at": expiry, "providers": [{"name": "openai"}]}));
        let request = Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5)).bearer(&key);
        assert!((0..requests).all(|_| node.ask(&request).status() == 200));
        let ended = now_ms();
        eventually("the next millisecond", || (now_ms() > ended).then_some(()));
    }
    eventually("all records are stored", || {
        (node.shown("/api/usage/summary")["total"]["requests"] == 6).then_some(())
    });
    let sorted = |token: &str, sort: &str| {
        names(
            &node,
            token,
            &format!("/api/virtual-keys?search=k-&sort={sort}"),
            "after",
        )
    };
    assert_eq!(sorted(ADMIN, "-spend"), "k-b k-a k-c k-d");
    assert_eq!(sorted(ADMIN, "expiry"), "k-d k-c k-b k-a");
    assert_eq!(sorted(ADMIN, "last_use"), "k-d k-b k-c k-a");
    assert_eq!(
        node.shown("/api/virtual-keys?usage=true")["usage"]["k-a"]["cost_nano_usd"],
        node.shown("/api/usage/summary?key=k-a")["total"]["cost_nano_usd"]
    );
    let lead = lead_of(&node, "ours");
    assert_eq!(sorted(&lead, "-spend"), "k-a k-c k-d");
    // What a key has used in another team stays hidden.
    node.call("PUT", "/api/virtual-keys/k-b", &json!({"team": "ours"}));
    for sort in ["-spend", "-last_use"] {
        assert_eq!(sorted(&lead, sort), "k-a k-c k-b k-d");
    }
    for query in ["sort=colour", "sort=spend&after=k-a"] {
        assert_eq!(
            node.admin("GET", &format!("/api/virtual-keys?{query}"))
                .status(),
            400
        );
    }
}

#[test]
fn the_audit_log_is_filtered_across_pages() {
    let node = Node::start(&Conf::empty());
    for (kind, name) in [
        ("teams", "x-a"),
        ("customers", "x-b"),
        ("teams", "x-c"),
        ("teams", "x-d"),
    ] {
        node.made(kind, &json!({"name": name}));
    }
    node.admin("DELETE", "/api/teams/x-c");
    let lead = lead_of(&node, "x-a");
    node.call_as(
        &lead,
        "POST",
        "/api/virtual-keys",
        &json!({"name": "x-e", "team": "x-a"}),
    );
    for (query, cursor, expected) in [
        ("kind=team&action=create", "after", "x-a x-c x-d"),
        ("kind=team&order=newest", "before", "x-c x-d x-c x-a"),
        ("actor=LEAD&kind=virtual-keys", "after", "x-e"),
        ("search=X-B&from=1h", "after", "x-b"),
        ("to=2020-01-01&order=newest", "before", ""),
        ("from=2090-01-01", "after", ""),
    ] {
        assert_eq!(
            names(&node, ADMIN, &format!("/api/audit?{query}"), cursor),
            expected,
            "{query}"
        );
    }
    assert_eq!(node.admin("GET", "/api/audit?from=soon").status(), 400);
}
