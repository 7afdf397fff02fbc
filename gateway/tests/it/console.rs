//! Sessions and forms of the console, without a browser.

use serde_json::json;

use crate::harness::api::ENCRYPTION;
use crate::harness::client::ask;
use crate::harness::conf::ADMIN;
use crate::harness::{Ask, Conf, Node};

/// Returns the cookie of a new session.
pub fn sign_in(node: &Node) -> String {
    let answer = ask(
        node.admin,
        &Ask::form("/session", &format!("token={ADMIN}")),
    );
    let cookie = answer.header("set-cookie").expect("a cookie");
    cookie.split(';').next().expect("its value").to_owned()
}

#[test]
fn sessions_end_when_the_encryption_key_changes() {
    let mut conf = Conf::empty();
    conf.more = ENCRYPTION.to_owned();
    let node = Node::start(&conf);
    let status = |cookie: &str| {
        let request = Ask::get("/api/teams").without("authorization");
        ask(node.admin, &request.header("cookie", cookie)).status()
    };
    let old = sign_in(&node);
    assert_eq!(
        node.call("POST", "/api/teams", &json!({"name": "t"}))
            .status(),
        201
    );
    assert_eq!(status(&old), 200);
    conf.more = ENCRYPTION.replace(
        '[',
        "[{id: k2, value: the-encryption-key-of-the-tests-0002}, ",
    );
    node.write_conf(&conf);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    assert_eq!((status(&old), status(&sign_in(&node))), (401, 200));
}

#[test]
fn an_outdated_form_does_not_undo_a_change() {
    let node = Node::start(&Conf::empty());
    let cookie = sign_in(&node);
    let browse = |request: Ask| {
        ask(
            node.admin,
            &request.without("authorization").header("cookie", &cookie),
        )
    };
    node.made_key(&json!({"name": "k"}));
    let page = browse(Ask::get("/config/virtual-keys/one?name=k")).text();
    let (_, revision) = page.split_once(r#"name="revision" value=""#).expect(&page);
    let revision = revision.split('"').next().unwrap();
    let save = |active: bool| {
        let form = format!(r#"action=save&name=k&revision={revision}&body={{"active":{active}}}"#);
        browse(Ask::form("/config/virtual-keys", &form))
    };
    assert_eq!(save(false).status(), 303);
    assert!(save(true).text().contains("changed after you opened it"));
    assert_eq!(node.shown("/api/virtual-keys/k")["active"], false);
}

#[test]
fn a_sign_in_leads_only_to_pages_of_the_console() {
    let node = Node::start(&Conf::empty());
    for (next, expected) in [
        ("/usage", "/usage"),
        ("//a.test", "/"),
        ("/%5Ca.test", "/"),
        ("/%09/a.test", "/"),
        ("/%0A/a.test", "/"),
    ] {
        let answer = ask(
            node.admin,
            &Ask::form("/session", &format!("token={ADMIN}&next={next}")),
        );
        assert_eq!(answer.header("location"), Some(expected), "{next}");
    }
}

#[test]
fn another_site_cannot_end_a_session() {
    let node = Node::start(&Conf::empty());
    for (origin, ends) in [("http://tyr.test", true), ("http://a.test", false)] {
        let form = Ask::form("/session/end", "")
            .without("origin")
            .header("origin", origin);
        assert_eq!(ask(node.admin, &form).header("set-cookie").is_some(), ends);
    }
}

#[test]
fn the_session_of_a_removed_token_does_not_lock_its_address_out() {
    let mut conf = Conf::empty();
    let node = Node::start(&conf);
    let page = Ask::get("/api/teams")
        .without("authorization")
        .header("cookie", &sign_in(&node));
    let token = "the-token-that-replaces-it";
    conf.admin = conf.admin.replace(ADMIN, token);
    node.write_conf(&conf);
    let status = |request: &Ask| ask(node.admin, request).status();
    crate::harness::eventually("the session ends", || (status(&page) == 401).then_some(()));
    assert!((0..12).all(|_| status(&page) == 401));
    assert_eq!(status(&Ask::get("/api/teams").bearer(token)), 200);
}

#[test]
fn the_form_of_a_known_vendor_needs_only_its_name_and_key() {
    let node = Node::start(&Conf {
        more: ENCRYPTION.to_owned(),
        ..Conf::empty()
    });
    let form = r#"action=save&tab=Form&body={"keys":[{}]}&/name=groq&/kind=&/base_url=&/models=*&/keys/0/name=main&/keys/0/value=gsk-1"#;
    let saved = ask(
        node.admin,
        &Ask::form("/config/providers", form)
            .without("authorization")
            .header("cookie", &sign_in(&node)),
    );
    assert_eq!(saved.status(), 303, "{}", saved.text());
    assert_eq!(node.shown("/api/served-models")[0]["provider"], "groq");
}
