//! Users behind a virtual key: who may name one, what each may use, and that
//! a provider learns nothing of them.

use std::fs;
use std::io::Write;
use std::net::TcpStream;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use crate::harness::conf::KEY;
use crate::harness::issuer::Issuer;
use crate::harness::wait::{SOON, within};
use crate::harness::{Ask, Conf, Node, Upstream, eventually};

const CHAT: &str = "/v1/chat/completions";
/// The first second of the year 2100.
const FAR: u64 = 4_102_444_800;

fn body() -> Value {
    json!({"model": "gpt-4o-mini", "max_tokens": 5, "messages": [{"role": "user", "content": "hi"}]})
}

fn chat() -> Ask {
    Ask::post(CHAT, &body())
}

/// A node whose `governance.users` are these fields.
fn node(upstream: &Upstream, users: &str) -> Node {
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = format!("governance:\n  users: {{{users}}}\n");
    Node::start(&conf)
}

#[test]
fn each_user_of_a_trusted_sender_has_a_limit_of_its_own() {
    let upstream = Upstream::chat();
    let node = node(
        &upstream,
        "trusted_from: [127.0.0.1/32], rate_limits: [{requests: 1, every: 1h}]",
    );
    let of = |user: &str| node.ask(&chat().header("x-tyr-user", user));
    assert_eq!(of("ann").status(), 200);
    let refused = of("ann");
    assert_eq!(refused.status(), 429);
    assert_eq!(refused.header("x-tyr-limit"), Some("user/ann/requests/1h"));
    assert_eq!(of("bob").status(), 200);
    assert_eq!(node.ask(&chat()).status(), 200, "without a user");
    assert_eq!(of(&"a".repeat(129)).status(), 400);
    for seen in upstream.seen() {
        assert_eq!(seen.header("x-tyr-user"), None, "{seen:?}");
    }
    let users: Vec<_> = node
        .records_exactly(3)
        .into_iter()
        .map(|r| r.user)
        .collect();
    assert_eq!(users, [Some("ann".into()), Some("bob".into()), None]);
}

#[test]
fn users_beyond_the_bound_share_one_limit_and_raise_a_condition() {
    let upstream = Upstream::chat();
    let limits = "rate_limits: [{requests: 1, every: 1h}]";
    let node = node(
        &upstream,
        &format!("trusted_from: [127.0.0.1], max_tracked: 1, {limits}"),
    );
    let of = |user: &str| node.ask(&chat().header("x-tyr-user", user)).status();
    let is_raised = || {
        node.shown("/api/status")
            .to_string()
            .contains("too_many_users")
    };
    assert_eq!((of("ann"), is_raised()), (200, false));
    assert_eq!([of("bob"), of("eve")], [200, 429]);
    assert!(is_raised());
}

#[test]
fn a_name_in_an_untrusted_header_or_only_in_the_body_avoids_no_limit() {
    let upstream = Upstream::chat();
    let limits = "rate_limits: [{requests: 1, every: 1h}]";
    let wary = node(&upstream, &format!("trusted_from: [10.0.0.0/8], {limits}"));
    let refused = wary.ask(&chat().header("x-tyr-user", "ann"));
    assert!(refused.status() == 401 && refused.text().contains("trusted_from"));
    assert_eq!(wary.ask(&chat()).status(), 200);
    let trusting = node(&upstream, &format!("trusted_from: [127.0.0.1], {limits}"));
    let statuses = [(); 2].map(|()| trusting.ask(&with_field("user", json!("ann"))).status());
    assert_eq!(statuses, [200, 429]);
}

#[test]
fn without_limits_a_header_from_elsewhere_means_nothing() {
    let upstream = Upstream::chat();
    let node = node(&upstream, "header: x-who, trusted_from: [10.0.0.0/8]");
    for _ in 0..3 {
        let answer = node.ask(&chat().header("x-who", "ann"));
        assert_eq!(answer.status(), 200, "{}", answer.text());
    }
    assert!(
        upstream
            .seen()
            .iter()
            .all(|seen| seen.header("x-who").is_none())
    );
    assert!(
        node.records_exactly(3)
            .iter()
            .all(|record| record.user.is_none())
    );
}

#[test]
fn a_signed_token_names_the_user_and_a_wrong_one_is_refused() {
    let upstream = Upstream::chat();
    let (issuer, stranger) = (Issuer::new("k1"), Issuer::new("k1"));
    let folder = tempfile::tempdir().unwrap();
    let set = folder.path().join("keys.json");
    fs::write(&set, issuer.set().to_string()).unwrap();
    let jwt = format!(
        "required: true, jwt: {{jwks: file.{}, issuer: https://issuer, audience: tyr, header: authorization}}",
        set.display()
    );
    let node = node(&upstream, &jwt);
    let with = |token: &str| {
        let ask = chat().bearer(token).header("x-tyr-key", KEY);
        node.ask(&ask)
    };
    let answer = with(&issuer.token("ann", FAR));
    assert_eq!(answer.status(), 200, "{}", answer.text());
    for (token, says) in [
        (stranger.token("ann", FAR), "signature"),
        (issuer.token("ann", 1_000_000_000), "expired"),
        (issuer.token("", FAR), "names no user"),
        ("nonsense".to_owned(), "malformed"),
    ] {
        let answer = with(&token);
        assert_eq!(answer.status(), 401, "{says}");
        let error = &answer.json()["error"];
        assert_eq!(error["code"], "invalid_user");
        assert!(error["message"].as_str().unwrap().contains(says), "{error}");
    }
    let nobody = node.ask(&chat());
    assert_eq!(nobody.status(), 401, "a user is required");
    assert_eq!(upstream.count(), 1);
    let sent = upstream.seen();
    let credential = sent[0].header("authorization").unwrap();
    assert!(!credential.contains('.'), "the token went on: {credential}");
    assert_eq!(node.records_exactly(1)[0].user.as_deref(), Some("ann"));
}

#[test]
fn the_last_keys_of_an_issuer_outlast_a_restart_and_their_absence_is_reported() {
    let upstream = Upstream::chat();
    let issuer = Issuer::new("k1");
    let set = issuer.set();
    let web = Upstream::start(move |exchange| match exchange.number {
        0 => exchange.json(200, &set),
        _ => exchange.fail(503, &[]),
    });
    let jwt = format!(
        "jwt: {{jwks: \"http://{}/keys\", issuer: https://issuer, audience: tyr, allow_private_addresses: true}}",
        web.address
    );
    let mut node = node(&upstream, &jwt);
    let request = chat().header("x-tyr-user-token", &issuer.token("ann", FAR));
    eventually("the keys are fetched", || {
        (node.ask(&request).status() == 200).then_some(())
    });
    node.process.kill();
    node.start_again();
    assert_eq!(node.ask(&request).status(), 200);
    assert_eq!(node.shown("/readyz")["degraded"], json!([]));

    let conf = fs::read_to_string(node.conf_path()).unwrap();
    node.process.kill();
    node.write_text(&conf.replace("/keys", "/another-issuer"));
    node.start_again();
    assert_eq!(node.ask(&request).status(), 503);
    assert_eq!(node.ask(&chat()).status(), 200);
    for path in ["/readyz", "/api/cluster"] {
        assert_eq!(node.shown(path)["degraded"], json!(["jwks"]));
    }
}

#[test]
fn keys_of_an_address_are_fetched_beside_requests() {
    let upstream = Upstream::chat();
    let (first, second) = (Issuer::new("k1"), Issuer::new("k2"));
    let sets = [first.set(), second.set()];
    let web = Upstream::start(move |exchange| {
        let set = &sets[exchange.number.min(1)];
        exchange.json(200, set);
    });
    let jwt = format!(
        "jwt: {{jwks: \"http://{}/keys\", issuer: https://issuer, audience: tyr, allow_private_addresses: true}}",
        web.address
    );
    let begun = Instant::now();
    let node = node(&upstream, &jwt);
    let with = |token: &str| node.ask(&chat().header("x-tyr-user-token", token)).status();
    let (one, two) = (first.token("ann", FAR), second.token("bob", FAR));
    eventually("the first set is there", || {
        (with(&one) == 200).then_some(())
    });
    let (of_another_set, of_this) = (with(&two), with(&one));
    let fetched = web.count();
    // Later, the second set may be there already.
    if begun.elapsed() < Duration::from_secs(10) {
        assert_eq!(of_another_set, 503, "a key of another set");
        assert_eq!(of_this, 200, "the last good set serves on");
        assert_eq!(fetched, 1, "not at once again");
    }
    // The unknown key asked for a fresh set, ten seconds after the first.
    let fetched = within(SOON, || (with(&two) == 200).then_some(()));
    assert!(fetched.is_some(), "the second set is there");
    assert_eq!(web.count(), 2);
    assert_eq!(web.seen()[0].path, "/keys");
}

#[test]
fn a_caller_sees_where_it_stands_and_takes_nothing_by_it() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf = conf.limited(
        "rate_limits: [{requests: 3, every: 1h}, {tokens: 9, every: 1m, shadow: true}]\n\
         budgets: [{limit_usd: 1.5, every: 1d}]",
    );
    conf.more = "governance:\n  users: {trusted_from: [127.0.0.1/32], rate_limits: [{requests: 5, every: 1h}]}\n  \
                 global: {rate_limits: [{requests: 100, every: 1h}]}\n"
        .to_owned();
    let node = Node::start(&conf);
    let usage = || {
        Ask::get("/v1/usage")
            .bearer(KEY)
            .header("x-tyr-user", "ann")
    };
    assert_eq!(node.ask(&chat().header("x-tyr-user", "ann")).status(), 200);
    node.settled("demo", "requests");
    for _ in 0..5 {
        let answer = node.ask(&usage());
        assert_eq!(answer.status(), 200, "{}", answer.text());
        let document = answer.json();
        assert_eq!(document["key"], "demo");
        assert_eq!(document["user"], "ann");
        let limits = document["limits"].as_array().unwrap();
        let row = |index: usize| {
            let limit = &limits[index];
            let field = |name: &str| limit[name].as_str().unwrap_or("-").to_owned();
            (
                field("scope"),
                field("name"),
                field("unit"),
                limit["limit"].clone(),
                limit["used"].clone(),
            )
        };
        let row_of = |scope: &str, name: &str, unit: &str, limit: Value, used: Value| {
            (
                scope.to_owned(),
                name.to_owned(),
                unit.to_owned(),
                limit,
                used,
            )
        };
        assert_eq!(
            row(0),
            row_of("virtual_key", "demo", "requests", json!(3), json!(1))
        );
        let (scope, name, unit, limit, _) = row(1);
        assert_eq!((&*scope, &*name, &*unit), ("virtual_key", "demo", "usd"));
        assert_eq!(limit, "1.5");
        assert_eq!(
            row(2),
            row_of("user", "ann", "requests", json!(5), json!(1))
        );
        assert_eq!(row(3).0, "global");
        assert_eq!(limits.len(), 4, "no shadow limit: {limits:?}");
        assert!(limits[0]["resets_at"].as_str().unwrap().ends_with('Z'));
        assert_eq!(limits[0]["remaining"], 2);
    }
    let other = node.ask(&Ask::get("/v1/usage").bearer(crate::harness::conf::OTHER_KEY));
    assert!(!other.text().contains("demo"), "{}", other.text());
    // The client reads until the announced length, or the end of the connection.
    let head = node.ask(
        &Ask::new("HEAD", "/v1/usage")
            .bearer(KEY)
            .header("connection", "close"),
    );
    assert_eq!((head.status(), head.body.len()), (200, 0));
    assert_eq!(node.ask(&Ask::post("/v1/usage", &json!({}))).status(), 405);
    let stranger = node.ask(&Ask::get("/anthropic/v1/usage"));
    assert_eq!(stranger.status(), 401);
    assert_eq!(stranger.json()["error"]["type"], "authentication_error");
}

#[test]
fn the_access_log_names_the_user_of_refusals_and_stored_objects() {
    let upstream = Upstream::start(|exchange| exchange.json(200, &json!({"id": "conv_1"})));
    let node = node(&upstream, "trusted_from: [127.0.0.0/8]");
    for (path, user, status) in [
        ("/v1/responses", "annabel", 400),
        ("/v1/conversations", "robert", 200),
    ] {
        let ask = Ask::post(path, &json!({})).header("x-tyr-user", user);
        assert_eq!(node.ask(&ask).status(), status);
        node.await_log(&["tyr::access", user]);
    }
}

fn with_field(field: &str, value: Value) -> Ask {
    let mut body = body();
    body[field] = value;
    Ask::post(CHAT, &body)
}

#[test]
fn every_way_to_name_a_user_counts_in_one_limit() {
    let upstream = Upstream::chat();
    let node = node(
        &upstream,
        "trusted_from: ['*'], from_body: true, additional_headers: [x-who], rate_limits: [{requests: 1, every: 1h}]",
    );
    let utf8 = String::from_utf8(chat().header("x-who", "Renée").wire()).unwrap();
    let latin1: Vec<u8> = utf8.chars().map(|it| u8::try_from(it).unwrap()).collect();
    let mut connection = TcpStream::connect(node.data).unwrap();
    connection.write_all(&latin1).unwrap();
    assert_eq!(node.records_exactly(1)[0].user.as_deref(), Some("Renée"));
    assert_eq!(upstream.seen()[0].header("x-who"), None);
    let part = |name, value| {
        format!("--b\r\ncontent-disposition: form-data; name=\"{name}\"\r\n\r\n{value}\r\n")
    };
    let form = part("model", "gpt-4o-mini") + &part("user", "Renée") + "--b--\r\n";
    let form = Ask::post_bytes("/v1/images/edits", form)
        .bearer(KEY)
        .without("content-type");
    let long = |end| with_field("user", json!(format!("{}{end}", "x".repeat(200))));
    for (request, status) in [
        (chat().header("x-tyr-user", "Renée"), 429),
        (with_field("user", json!("Renée")), 429),
        (with_field("safety_identifier", json!("Renée")), 429),
        (with_field("metadata", json!({"user_id": "Renée"})), 429),
        (
            with_field("litellm_metadata", json!({"user": "Renée"})),
            429,
        ),
        (
            form.header("content-type", "multipart/form-data; boundary=b"),
            429,
        ),
        (
            with_field("user", json!("bob")).header("x-who", "Renée"),
            429,
        ),
        (with_field("user", json!(7)), 200),
        (with_field("user", json!("7")), 429),
        (with_field("user", json!(" ")), 200),
        (with_field("user", Value::Null), 200),
        (with_field("user", json!("a\nb")), 400),
        (long(1), 200),
        (long(2), 200),
        (long(1), 429),
    ] {
        assert_eq!(
            node.ask(&request).status(),
            status,
            "{}",
            request.wire().escape_ascii()
        );
    }
}

#[test]
fn a_body_names_the_required_user_only_where_that_is_allowed() {
    let upstream = Upstream::chat();
    for (users, status) in [
        ("trusted_from: ['*'], from_body: true", 200),
        ("trusted_from: ['*']", 401),
        ("trusted_from: [10.0.0.0/8], from_body: true", 401),
    ] {
        let node = node(&upstream, &format!("required: true, {users}"));
        for request in [
            with_field("user", json!("ann")),
            Ask::get("/v1/models").bearer(KEY),
        ] {
            assert_eq!(node.ask(&request).status(), status, "{users}");
        }
        for path in [CHAT, "/mcp", "/v1/batches", "/v1/messages/batches"] {
            assert_eq!(node.post(path, &body()).status(), 401, "{users} {path}");
        }
    }
}
