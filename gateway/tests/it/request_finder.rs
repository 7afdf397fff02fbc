//! `GET /api/requests`, over both stores.

use std::time::Duration;

use serde_json::Value;

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{OPENAI_SECRET, OTHER_KEY, provider};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Connection, Mock, Node, Upstream, eventually};

/// The clients' ids of all requests that are found, from pages of two.
fn found(node: &Node, query: &str) -> String {
    let (mut ids, mut after) = (Vec::new(), String::new());
    loop {
        let page = node.shown(&format!("/api/requests?limit=2&{query}{after}"));
        let records = page["data"].as_array().unwrap().iter();
        ids.extend(records.map(|it| {
            it["details"]["client_request_id"]
                .as_str()
                .unwrap()
                .to_owned()
        }));
        let Some(next) = page["next"].as_str() else {
            ids.sort();
            return ids.join(" ");
        };
        after = format!("&after={next}");
    }
}

pub fn each_filter_finds_its_requests(store: &dyn Store) {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address)
        .limited("team: search\nrate_limits: [{requests: 2, every: 1d}]");
    conf.teams = "  - {name: search}\n".to_owned();
    conf.more = "governance: {users: {header: x-user, trusted_from: [127.0.0.1/32]}}\n".to_owned();
    let node = Node::start(&store.under(conf.clone()));
    let request =
        |id, model| Ask::post("/v1/chat/completions", &chat(model, 5)).header("x-request-id", id);
    let requests = [
        request("slow", "gpt-4o-mini").header("x-mock", "ttft=300"),
        request("anns", "claude-haiku-4-5").header("x-user", "ann"),
        request("refused", "gpt-4o-mini").header("x-user", "ann"),
        request("failed", "gpt-4o-mini")
            .bearer(OTHER_KEY)
            .header("x-mock", "status=400 code=context_length_exceeded"),
    ];
    assert_eq!(
        requests.map(|it| node.ask(&it).status()),
        [200, 200, 429, 400]
    );
    eventually("all are stored", || {
        (found(&node, "from=1h") == "anns failed refused slow").then_some(())
    });

    let one = |id: &str| node.shown(&format!("/api/requests?id={id}"))["data"][0].take();
    let (slow, refused, failed) = (one("slow"), one("refused"), one("failed"));
    let by = |name: &str, value: &Value| format!("{name}={}", value.to_string().trim_matches('"'));
    for (query, expected) in [
        (&*by("id", &slow["request_id"]), "slow"),
        (&by("id", &slow["upstream_request_id"]), "slow"),
        (&by("id", &refused["request_id"]), "refused"),
        ("outcome=Succeeded", "anns slow"),
        ("outcome=refused", "refused"),
        ("outcome=rejected", "failed"),
        ("outcome=failed", ""),
        ("key=other", "failed"),
        ("team=search", "anns refused slow"),
        ("user=ann", "anns refused"),
        ("user=ann&model=claude-haiku-4-5", "anns"),
        ("min_duration_ms=300&key=demo&model=gpt-4o-mini", "slow"),
        ("min_duration_ms=300000", ""),
        ("min_attempts=1", "anns failed slow"),
        ("min_attempts=2", ""),
        ("to=1h", ""),
        ("id=%25", ""),
        ("key=x'%20OR%20''='", ""),
    ] {
        assert_eq!(found(&node, query), expected, "{store:?}: {query}");
    }
    assert!(
        refused["details"]["limit"]["id"]
            .to_string()
            .contains("demo/requests"),
        "{refused}"
    );
    assert!(
        failed["details"]["attempts"][0]["error"]
            .to_string()
            .contains("context_length_exceeded"),
        "{failed}"
    );
    for record in [&slow, &refused] {
        assert_eq!(
            record["details"]["node"],
            node.shown("/api/cluster")["node"],
            "{store:?}: {record}"
        );
    }
    assert_eq!(
        node.shown("/api/usage/summary")["total"]["requests"],
        3,
        "a refusal is no usage"
    );
}

#[test]
fn a_request_that_was_retried_is_found_by_its_attempts() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let request = || Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5));
    let [once, retried] = [request(), request().header("x-mock", "status=500")]
        .map(|it| node.ask(&it).header("x-request-id").unwrap().to_owned());
    node.requests_exactly(2);
    let listed = node.printed("requests --min-attempts 2");
    assert!(
        listed.contains(&retried) && !listed.contains(&once),
        "{listed}"
    );
}

#[test]
fn the_status_says_when_it_cannot_check_all_refusing_budgets() {
    let upstream = Upstream::chat();
    let conf = Conf::for_upstream(upstream.address)
        .limited("budgets: [{limit_usd: 0.000001, every: never, enforcement: strict}]");
    let node = Node::start(&conf);
    let body = chat("gpt-4o-mini", 1_000);
    eventually("the budget refuses", || {
        (node.post("/v1/chat/completions", &body).status() == 429).then_some(())
    });
    assert_eq!(node.shown("/api/status")["has_unchecked_budgets"], false);
    let database = rusqlite::Connection::open(node.folder().join("tyr.db")).unwrap();
    let copy = "WITH RECURSIVE copy (n) AS (SELECT 1 UNION ALL SELECT n + 1 FROM copy WHERE n < 1000)
        INSERT INTO refused_request
        SELECT request_id || n, '', '', '', '', '', '', limit_id || n, record FROM refused_request, copy";
    eventually("the refusal is stored and copied", || {
        (database.execute(copy, []).ok()? > 0).then_some(())
    });
    assert_eq!(node.shown("/api/status")["has_unchecked_budgets"], true);
}

pub fn records_searches_and_reports_agree_on_outcomes(store: &dyn Store) {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.providers = provider(
        "openai",
        "openai",
        mock.address,
        OPENAI_SECRET,
        "retries: {max: 0}\nforward_headers: [x-mock]",
    ) + &provider("anthropic", "anthropic", mock.address, OPENAI_SECRET, "");
    let node = Node::start(&store.under(conf));
    let request = |id, mock| {
        let mut body = chat("gpt-4o-mini", 20);
        body["stream"] = true.into();
        Ask::post("/v1/chat/completions", &body)
            .header("x-request-id", id)
            .header("x-mock", mock)
    };
    for (id, mock) in [
        ("slow", "ttft=2000"),
        ("too-long", "status=400 code=context_length_exceeded"),
        ("timeout", "status=408"),
        ("cut", "tokens=20 cut_after=3"),
    ] {
        Connection::open(node.data).exchange(&request(id, mock));
    }
    // Its client waits until the node has listed the attempt as overdue.
    let mut waiting = Connection::open(node.data);
    waiting.ask(&request("hung", "ttft=120000"));
    assert!(!waiting.closed_within(Duration::from_secs(7)));
    waiting.leave();
    eventually("all are stored", || {
        (node.shown("/api/usage/summary")["total"]["requests"] == 5).then_some(())
    });
    for (query, expected) in [
        ("outcome=succeeded", "slow"),
        ("outcome=rejected", "too-long"),
        ("outcome=failed", "cut hung timeout"),
        ("outcome=cancelled", ""),
        ("cause=server_error", "timeout"),
        ("cause=context_length_exceeded", "too-long"),
        ("cause=hung", "hung"),
        ("order=slowest", "hung slow"),
    ] {
        assert_eq!(found(&node, query), expected, "{store:?}: {query}");
    }
    for query in ["", "group_by=key", "from=1h&every=5m"] {
        let report = node.shown(&format!("/api/usage/summary?{query}"));
        assert_eq!(report["total"]["failed"], 3, "{store:?}: {query}");
    }
    assert_contains(
        &node.printed("requests hung"),
        &["failed", "the client gave up"],
    );
}
