//! Who used and spent what, with tags; and the browser's way to the admin API.

use serde_json::json;

use crate::harness::api::chat;
use crate::harness::client::ask;
use crate::harness::conf::{ADMIN, KEY, OTHER_KEY, key};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";

#[test]
fn a_report_adds_up_the_records_by_tag() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.keys =
        key("demo", KEY, "") + &key("other", OTHER_KEY, "tags: {Project: own, env: test}\n");
    let node = Node::start(&conf);
    let sent = [
        (KEY, "project=search, env=prod"),
        (KEY, "project==1+1"),
        (KEY, ""),
        (OTHER_KEY, "project=theirs"),
    ];
    for (key, tags) in sent {
        let request = Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(key);
        let answer = node.ask(&request.header("x-tyr-tags", tags));
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    let invalid = Ask::post(CHAT, &chat("gpt-4o-mini", 5)).bearer(KEY);
    let refused = node.ask(&invalid.header("x-tyr-tags", "search"));
    assert_eq!(refused.status(), 400);
    assert!(
        refused.text().contains("'search' is not a tag"),
        "{}",
        refused.text()
    );

    let records = node.records_exactly(4);
    let sum: u64 = records.iter().map(|record| record.cost_nano_usd).sum();
    let path = "/api/usage/summary?group_by=tag:project&every=1d";
    let report = node.shown(path);
    assert_eq!(report["total"]["cost_nano_usd"], sum);
    assert_eq!(report["total"]["requests"], 4);
    let rows = report["data"].as_array().expect("rows").iter();
    let mut projects: Vec<_> = rows
        .map(|row| row["group"]["tag:project"].clone())
        .collect();
    projects.sort_by_key(ToString::to_string);
    assert_eq!(
        projects,
        [json!("=1+1"), json!("own"), json!("search"), json!(null)]
    );
    let csv = node.admin("GET", &format!("{path}&format=csv"));
    assert_eq!(csv.header("content-type"), Some("text/csv; charset=utf-8"));
    assert!(csv.text().contains(",'=1+1,1,"), "{}", csv.text());
    let one = node.shown("/api/usage/summary?tag=env=test");
    assert_eq!(one["total"]["requests"], 1);
    let last = node.shown("/api/usage?limit=1");
    assert_eq!(
        last["data"][0]["tags"],
        json!({"env": "test", "project": "own"})
    );
    let long = node.admin("GET", "/api/usage/summary?from=2016-01-01&every=1d");
    assert_eq!(long.status(), 400);
    assert!(long.text().contains("longer `every`"), "{}", long.text());
}

pub fn a_request_is_in_exactly_one_of_two_adjoining_reports(store: &dyn Store) {
    let upstream = Upstream::chat();
    let node = Node::start(&store.under(Conf::for_upstream(upstream.address)));
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 5)).status(), 200);
    let began = eventually("the record is stored", || {
        node.shown("/api/usage")["data"][0]["started_at_ms"].as_u64()
    });
    for (cut, expected) in [(began, [0, 1]), (began + 1, [1, 0])] {
        for group in ["key", "model"] {
            let requests = ["to", "from"].map(|side| {
                let query = format!("group_by={group}&{side}={}", policy::Timestamp(cut));
                node.shown(&format!("/api/usage/summary?{query}"))["total"]["requests"].clone()
            });
            assert_eq!(requests, expected, "{store:?} by {group}");
        }
    }
}

#[test]
fn days_of_a_time_zone_are_reported_as_json_and_csv_and_in_the_console() {
    let upstream = Upstream::chat();
    let mut node = Node::start(&Conf::for_upstream(upstream.address));
    // Clocks in Adelaide go back on the 4th.
    for time in ["03T13:30", "04T14:20", "04T14:30"] {
        node.restart_at(&format!("2060-04-{time}:00Z"));
        assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 5)).status(), 200);
    }
    node.records_exactly(3);
    let query = "group_by=key&every=1d&from=2060-04-04&to=2060-04-05&timezone=Australia/Adelaide";
    let report = node.shown(&format!("/api/usage/summary?{query}"));
    assert_eq!(report["total"]["requests"], 2, "{report}");
    let csv = node.admin("GET", &format!("/api/usage/summary?{query}&format=csv"));
    let row = "2060-04-04T00:00:00+10:30,2060-04-05T00:00:00+09:30,demo,2,";
    assert!(csv.text().contains(row), "{}", csv.text());
    let page = node.admin("GET", &format!("/usage?{query}")).text();
    let range = "From 2060-04-04 until 2060-04-05 (Australia/Adelaide)";
    assert!(
        page.contains(range) && page.contains("for 2 requests"),
        "{page}"
    );
}

#[test]
fn a_browser_changes_things_only_from_a_page_of_the_console() {
    let upstream = Upstream::chat();
    let node = Node::start(&Conf::for_upstream(upstream.address));
    // The host that all requests of these tests name.
    let (own, other) = ("http://tyr.test", "http://example.com");
    let sign_in = |token: &str, origin: &str| {
        let form = Ask::post_bytes("/session", format!("token={token}&next=//example.com"));
        let form = form
            .without("content-type")
            .header("content-type", "application/x-www-form-urlencoded");
        ask(node.admin, &form.header("origin", origin))
    };
    for (token, origin, page) in [
        ("wrong", own, "/sign-in?refused=token"),
        (ADMIN, other, "/sign-in?refused=origin"),
        (ADMIN, own, "/"),
    ] {
        let answer = sign_in(token, origin);
        assert_eq!(
            (answer.status(), answer.header("location")),
            (303, Some(page))
        );
        assert_eq!(answer.header("set-cookie").is_some(), page == "/");
    }
    let cookie = sign_in(ADMIN, own)
        .header("set-cookie")
        .expect("a cookie")
        .to_owned();
    assert!(
        cookie.contains("HttpOnly") && cookie.contains("SameSite=Lax"),
        "{cookie}"
    );
    let cookie = cookie.split(';').next().expect("its value").to_owned();
    let team = |origin: Option<&str>| {
        let request = Ask::post("/api/teams", &json!({"name": "search"})).without("authorization");
        let request = request.header("cookie", &cookie);
        let request = match origin {
            Some(origin) => request.header("origin", origin),
            None => request,
        };
        ask(node.admin, &request).status()
    };
    assert_eq!(
        [team(None), team(Some(other)), team(Some(own))],
        [401, 401, 201]
    );
    let page = Ask::get("/config/teams").header("cookie", &cookie);
    assert!(ask(node.admin, &page).text().contains("search"));
    let altered = Ask::get("/config/teams").header("cookie", &cookie.replace('1', "2"));
    assert_eq!(
        ask(node.admin, &altered).header("location"),
        Some("/sign-in?next=%2Fconfig%2Fteams")
    );
}

#[test]
fn a_sampled_access_log_has_every_failure() {
    let upstream = Upstream::start(|exchange| {
        let status = if exchange.seen.json()["max_tokens"] == 1 {
            400
        } else {
            500
        };
        exchange.fail(status, &[]);
    });
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = "telemetry: {access_log: {sample: 0}}\n".into();
    let node = Node::start(&conf);
    assert_eq!(node.post(CHAT, &chat("gpt-4o-mini", 1)).status(), 400);
    let line = eventually("it is logged", || {
        let log = node.process.log();
        let mut lines = log.lines().filter(|line| line.contains("tyr::access"));
        lines.next().map(str::to_owned)
    });
    assert!(line.contains("\"status\":400"), "{line}");
}

#[test]
fn ten_thousand_keys_fit_on_pages_and_are_found() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    for number in 0..10_000 {
        conf.keys += &key(
            &format!("team key {number:05}"),
            &format!("sk-of-a-test-{number:05}"),
            "",
        );
    }
    let node = Node::start(&conf);
    let page = |path: &str| {
        let ask = Ask::get(path).header("authorization", &format!("Bearer {ADMIN}"));
        ask_admin(&node, &ask)
    };
    let first = page("/config/virtual-keys");
    let rows = first.matches("<tr>").count();
    assert!(
        (50..=201).contains(&rows) && first.len() < 200_000,
        "{rows} rows"
    );
    let (_, next) = first
        .rsplit_once("after=")
        .expect("a link to the next page");
    let next = next.split('"').next().expect("its end");
    assert!(page(&format!("/config/virtual-keys?search=&after={next}")).contains("team key"));
    let found = page("/config/virtual-keys?search=KEY%2009999");
    assert!(found.contains("team key 09999") && found.matches("<tr>").count() == 2);
}

fn ask_admin(node: &Node, request: &Ask) -> String {
    let answer = ask(node.admin, request);
    assert_eq!(answer.status(), 200, "{}", answer.text());
    answer.text()
}
