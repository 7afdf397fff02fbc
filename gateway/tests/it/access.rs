//! Access ends when it is ended: sign-out, lock-out, and admin tokens that expire.

use serde_json::{Value, json};

use crate::harness::api::{ENCRYPTION, now_ms};
use crate::harness::client::ask;
use crate::harness::conf::ADMIN;
use crate::harness::node::Place;
use crate::harness::{Answer, Ask, Node, eventually};
use crate::sso::{Accounts, cookie, login, login_code, redeem};

pub const ANN: &str = "corp/ann@example.com";
const ANN_IN_FILE: &str = "the-token-of-ann-in-the-file";

fn start() -> (Accounts, Node) {
    let accounts = Accounts::start();
    let mut conf = accounts.conf();
    let token =
        format!("tokens: [{{name: filed, role: admin, owner: {ANN}, value: {ANN_IN_FILE}}}, ");
    conf.admin = conf.admin.replace("tokens: [", &token);
    conf.more = ENCRYPTION.to_owned();
    (accounts, Node::start(&conf))
}

/// A request with a cookie or a bearer token.
pub fn with(credential: &str, request: Ask) -> Ask {
    if credential.starts_with("tyr_session=") {
        request
            .without("authorization")
            .header("cookie", credential)
            .header("origin", "http://tyr.test")
    } else {
        request.bearer(credential)
    }
}

/// The status of a read with each of these sessions, admin tokens and virtual keys.
pub fn statuses<const N: usize>(node: &Node, credentials: [&str; N]) -> [u16; N] {
    credentials.map(|it| {
        if it.starts_with("sk-") {
            node.ask(&Ask::get("/v1/models").bearer(it)).status()
        } else {
            ask(node.admin, &with(it, Ask::get("/api/teams"))).status()
        }
    })
}

/// Returns the value that a call generates.
#[track_caller]
pub fn issue(node: &Node, by: &str, path: &str, body: &Value) -> String {
    value(&ask(node.admin, &with(by, Ask::post(path, body))))
}

#[track_caller]
pub fn value(answer: &Answer) -> String {
    let value = answer.json()["value"].as_str().map(str::to_owned);
    value.unwrap_or_else(|| panic!("{}", answer.text()))
}

#[track_caller]
pub fn token(node: &Node, by: &str, name: &str) -> String {
    issue(
        node,
        by,
        "/api/admin-tokens",
        &json!({"name": name, "role": "admin"}),
    )
}

pub fn sign_in(node: &Node, token: &str) -> String {
    cookie(&ask(
        node.admin,
        &Ask::form("/session", &format!("token={token}")),
    ))
}

#[track_caller]
pub fn sign_out(node: &Node, session: &str) {
    let answer = ask(
        node.admin,
        &Ask::form("/session/end", "").header("cookie", session),
    );
    assert_eq!(answer.header("location"), Some("/sign-in"));
}

pub fn lock_out(node: &Node, owner: &str) -> Answer {
    node.call("POST", "/api/lockouts", &json!({"owner": owner}))
}

fn await_audit_row(node: &Node, actor: &str, action: &str, name: &str) {
    eventually("the audit log has the row", || {
        let page = node.shown("/api/audit");
        let mut rows = page["data"].as_array()?.iter();
        rows.any(|it| it["actor"] == actor && it["action"] == action && it["name"] == name)
            .then_some(())
    });
}

#[test]
fn a_sign_out_ends_one_session_and_what_was_derived_from_it() {
    let (accounts, mut node) = start();
    let [ended, kept] = [(); 2].map(|()| [sign_in(&node, ADMIN), accounts.session(&node, "ann")]);
    let logged_in = login(&node, &ended[1]);
    let of_command = logged_in.json()["session"].as_str().unwrap().to_owned();
    let code = login_code(&node, &ended[1], "d").expect("a code");
    assert_eq!(
        statuses(&node, [&ended[0], &ended[1], &of_command]),
        [200; 3]
    );
    ended.iter().for_each(|session| sign_out(&node, session));
    node.process.kill();
    node.start_again();
    // More often than wrong tokens are tolerated.
    for _ in 0..12 {
        assert_eq!(
            statuses(&node, [&ended[0], &ended[1], &of_command]),
            [401; 3]
        );
    }
    assert_eq!(redeem(&node, &code).status(), 401);
    assert_eq!(
        statuses(&node, [&kept[0], &kept[1], ADMIN, &value(&logged_in)]),
        [200; 4]
    );
    await_audit_row(&node, ANN, "sign_out", ANN);
}

#[test]
fn a_personal_key_that_is_taken_away_needs_a_new_sign_in() {
    let (accounts, node) = start();
    let bob = accounts.session(&node, "bob");
    for (method, action) in [("POST", "/revoke"), ("DELETE", "")] {
        let sessions = [(); 2].map(|()| accounts.session(&node, "ann"));
        let key = login(&node, &sessions[0]);
        assert_eq!(statuses(&node, [&value(&key)]), [200]);
        let name = key.json()["name"].as_str().unwrap().replace(' ', "%20");
        assert!(
            node.admin(method, &format!("/api/virtual-keys/{name}{action}"))
                .status()
                < 300
        );
        for session in &sessions {
            assert_eq!(login_code(&node, session, "other"), None, "{method}");
        }
    }
    assert_eq!(login(&node, &bob).status(), 200);
}

#[test]
fn an_old_session_gets_no_key() {
    let (accounts, mut node) = start();
    let session = accounts.session(&node, "ann");
    node.process.kill();
    let mut conf = accounts.conf();
    conf.more = ENCRYPTION.to_owned();
    let place = Place {
        clock_ahead_ms: 11 * 60_000,
        ..Place::default()
    };
    let later = Node::launch_at(&conf, node.data, node.admin, place);
    later.await_ready();
    assert_eq!(statuses(&later, [&session]), [200]);
    assert_eq!(login_code(&later, &session, "d"), None);
    assert_eq!(
        login(&later, &accounts.session(&later, "ann")).status(),
        200
    );
}

#[test]
fn a_lockout_ends_all_that_a_person_holds_and_nothing_else() {
    let (accounts, node) = start();
    let [ann, bob] = ["ann", "bob"].map(|name| accounts.session(&node, name));
    let key = |by: &str, name: &str| issue(&node, by, "/api/virtual-keys", &json!({"name": name}));
    let child = token(&node, &ann, "child");
    assert_eq!(node.shown("/api/admin-tokens/child")["owner"], ANN);
    let given_away = json!({"name": "grandchild", "role": "admin", "owner": "ci"});
    let grandchild = issue(&node, &child, "/api/admin-tokens", &given_away);
    assert_eq!(
        node.admin("DELETE", "/api/admin-tokens/child").status(),
        204
    );
    let assigned = json!({"name": "assigned", "role": "admin", "owner": ANN});
    let assigned = issue(&node, ADMIN, "/api/admin-tokens", &assigned);
    let disowned = json!({"role": "admin", "owner": "nobody"});
    assert_eq!(
        node.call_as(&assigned, "PUT", "/api/admin-tokens/assigned", &disowned)
            .status(),
        200
    );
    key(&ann, "handed-over");
    let held: [&str; 8] = [
        &ann,
        ANN_IN_FILE,
        &assigned,
        &grandchild,
        &sign_in(&node, &grandchild),
        &key(&grandchild, "app"),
        &value(&login(&node, &ann)),
        // A key of `tyr login` as version 0.2 stored it.
        &key(ADMIN, "ann@example.com old-laptop-0123abcd"),
    ];
    let others: [&str; 5] = [
        ADMIN,
        &bob,
        &token(&node, &bob, "of-bob"),
        &value(&login(&node, &bob)),
        &issue(
            &node,
            &bob,
            "/api/virtual-keys/handed-over/rotate",
            &json!({}),
        ),
    ];
    let planned = node
        .call(
            "POST",
            "/api/lockouts",
            &json!({"owner": ANN, "dry_run": true}),
        )
        .json();
    assert_eq!(
        planned["admin_tokens"],
        json!(["filed", "assigned", "grandchild"])
    );
    assert_eq!(statuses(&node, held), [200; 8]);

    let done = lock_out(&node, "corp/Ann@Example.com").json();
    assert_eq!(done["virtual_keys"], planned["virtual_keys"], "{done}");
    assert_eq!(
        (statuses(&node, held), statuses(&node, others)),
        ([401; 8], [200; 5])
    );
    assert_eq!(
        accounts.sign_in(&node, "ann").header("location"),
        Some("/sign-in?refused=locked")
    );
    let new = json!({"name": "new", "role": "viewer", "owner": ANN});
    assert_eq!(node.call("POST", "/api/admin-tokens", &new).status(), 400);
    assert_eq!(node.shown("/api/lockouts")["data"][0]["owner"], ANN);
    await_audit_row(&node, "ops", "lock_out", "corp/Ann@Example.com");
    await_audit_row(&node, "ops", "revoke", "app");

    for status in [204, 404] {
        assert_eq!(
            node.admin("DELETE", &format!("/api/lockouts/{ANN}"))
                .status(),
            status
        );
    }
    assert_eq!(statuses(&node, held), [401; 8]);
    let again = accounts.session(&node, "ann");
    assert_eq!(
        statuses(&node, [&again, &value(&login(&node, &again))]),
        [200; 2]
    );

    assert_eq!(lock_out(&node, "corp/id-of-bob").status(), 200);
    assert_eq!(statuses(&node, others), [200, 401, 401, 401, 401]);
}

#[test]
fn a_token_that_a_file_adds_after_a_lockout_is_refused() {
    const LATE: &str = "the-token-that-was-added-later";
    let (accounts, node) = start();
    assert_eq!(lock_out(&node, ANN).status(), 200);
    let mut conf = accounts.conf();
    let token = format!("tokens: [{{name: late, role: admin, owner: {ANN}, value: {LATE}}}, ");
    conf.admin = conf.admin.replace("tokens: [", &token);
    conf.more = ENCRYPTION.to_owned();
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!(statuses(&node, [LATE]), [401]);
    node.admin("DELETE", &format!("/api/lockouts/{ANN}"));
    assert_eq!(statuses(&node, [LATE]), [200]);
}

#[test]
fn a_lockout_needs_a_known_owner_and_all_their_permissions() {
    let (_accounts, node) = start();
    let all =
        ["admin-tokens", "virtual-keys"].map(|it| json!({"resource": it, "operations": ["*"]}));
    node.made("roles", &json!({"name": "desk", "permissions": all}));
    let [desk, _] = ["desk", "peer"].map(|name| {
        issue(
            &node,
            ADMIN,
            "/api/admin-tokens",
            &json!({"name": name, "role": "desk", "owner": name}),
        )
    });
    for (by, owner, status) in [
        (ADMIN, "", 400),
        (ADMIN, "corp/a\0", 400),
        (ADMIN, "ann@example.com", 404),
        (ADMIN, "ops", 409),
        (ANN_IN_FILE, ANN, 409),
        (&desk, "corp/bob", 403),
        (&desk, "peer", 200),
        (&desk, "peer", 200),
    ] {
        let answer = node.call_as(by, "POST", "/api/lockouts", &json!({"owner": owner}));
        assert_eq!(answer.status(), status, "{owner}: {}", answer.text());
    }
}

#[test]
fn a_token_expires_with_its_sessions_and_the_tokens_it_created() {
    let (_accounts, node) = start();
    let expires_at = policy::Timestamp(now_ms() + 6_000).to_rfc3339();
    let body = json!({"name": "brief", "role": "admin", "expires_at": expires_at});
    let brief = issue(&node, ADMIN, "/api/admin-tokens", &body);
    let all: [&str; 3] = [
        &brief,
        &sign_in(&node, &brief),
        &token(&node, &brief, "child"),
    ];
    assert_eq!(statuses(&node, all), [200; 3]);
    for later in [Value::Null, json!("2100-01-01T00:00:00Z")] {
        let body = json!({"role": "admin", "expires_at": later});
        assert_eq!(
            node.call_as(&brief, "PUT", "/api/admin-tokens/brief", &body)
                .status(),
            403
        );
    }
    eventually("they expire", || {
        (statuses(&node, all) == [401; 3]).then_some(())
    });
    assert_eq!(node.shown("/api/admin-tokens/child")["owner"], "ops");
}
