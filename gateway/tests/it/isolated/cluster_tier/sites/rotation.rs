//! A site gets a new token, and keeps its requests, credentials and logged content.

use tonic::Code;

use super::operations::{await_installation, report};
use super::*;
use crate::harness::command::assert_contains;
use crate::isolated::harness::cable::State;

fn logging_key(hub: &Hub) -> String {
    let key = json!({"name": "logged", "team": "factory", "log_content": true, "providers": [{"name": "openai"}]});
    hub.node().made_key(&key)
}

fn content(site: &Node, id: &str) -> Answer {
    site.admin("GET", &format!("/api/requests/{id}/content"))
}

/// Makes a request that needs the stored credential, and returns its id.
#[track_caller]
fn logged_request(site: &Node, key: &str) -> String {
    let response = ask(site, key, "cent");
    assert_eq!(response.status(), 200, "{}", response.text());
    let id = response.header("x-request-id").unwrap().to_owned();
    eventually("it is logged", || {
        (content(site, &id).status() == 200).then_some(())
    });
    id
}

#[track_caller]
fn assert_readable(site: &Node, ids: &[String]) {
    for id in ids {
        let response = content(site, id);
        assert_eq!(response.status(), 200, "{}", response.text());
    }
}

fn restart_with(site: &mut Node, conf: &Conf) {
    site.interrupt();
    site.write_conf(conf);
    site.start_again();
}

#[test]
fn a_running_site_changes_its_token_without_a_failed_request() {
    let hub = Hub::start(1);
    let key = logging_key(&hub);
    let old = hub.create("--offline-allowance 50");
    let mut site = Node::start(&hub.site_conf(&old));
    hub.await_allowance(50);
    let mut ids = vec![logged_request(&site, &key)];
    let serve_until = |what: &str, is_done: &dyn Fn() -> bool| {
        eventually(what, || {
            assert_eq!(ask(&site, KEY, "cent").status(), 200, "until {what}");
            is_done().then_some(())
        });
    };
    let serve_until_a_key_arrives = |name| {
        let key = new_key(hub.node(), name, "--allow local");
        serve_until(name, &|| ask(&site, &key, "small").status() == 200);
    };

    let new = hub.node().printed("sites rotate plant-7");
    await_installation(&hub, "it has the old token", |shown| {
        shown["problems"][0]["reason"] == "token_retiring"
    });
    assert_eq!(
        hub.node().shown("/api/sites/plant-7")["retiring"][0]["sha256"],
        "***"
    );
    serve_until_a_key_arrives("with-old-token");

    site.write_conf(&hub.site_conf("a-token-with-a-typing-error"));
    serve_until("it has tried a wrong token", &|| {
        site.process.log().contains("cannot use the new token")
    });
    ids.push(logged_request(&site, &key));

    site.write_conf(&hub.site_conf(&new));
    serve_until("it uses the new token", &|| {
        status(hub.node())["health"] == "healthy"
    });
    hub.node().printed("sites rotate plant-7 --finish");
    serve_until_a_key_arrives("with-new-token");
    assert_eq!(report(&hub, &old, 1, None), Err(Code::Unauthenticated));
    assert!(hub.node().shown("/api/sites/plant-7")["retiring"].is_null());

    restart_with(&mut site, &hub.site_conf(&new));
    assert_readable(&site, &ids);
}

#[test]
fn an_offline_site_opens_its_data_with_a_later_token_and_with_the_earlier_one() {
    let hub = Hub::start(1);
    let key = logging_key(&hub);
    let old = hub.create("--offline-allowance 5");
    let mut site = Node::start(&hub.site_conf(&old));
    hub.await_allowance(5);
    hub.cable.set(State::Cut);
    let mut ids = vec![logged_request(&site, &key)];
    hub.node().printed("sites rotate plant-7 --grace 0s");
    let new = hub.node().printed("sites rotate plant-7");

    restart_with(&mut site, &hub.site_conf("the-token-of-another-site"));
    assert_contains(&content(&site, &ids[0]).text(), &["site.previous_tokens"]);
    for token in [&new, &old] {
        restart_with(&mut site, &hub.site_conf(token));
        ids.push(logged_request(&site, &key));
        assert_readable(&site, &ids);
    }

    // As after version 0.3.0, which keeps no such file.
    std::fs::remove_file(site.folder().join("data/site-keys")).unwrap();
    let mut conf = hub.site_conf(&new);
    conf.more = conf
        .more
        .replacen("site: {", &format!("site: {{previous_tokens: [{old}], "), 1);
    restart_with(&mut site, &conf);
    assert!(!site.admin("GET", "/api/config").text().contains(&old));
    restart_with(&mut site, &hub.site_conf(&new));
    assert_readable(&site, &ids);
    hub.cable.set(State::Up);
    eventually("all records arrive", || {
        (hub.rows("SELECT count(*) FROM usage_record") == "3").then_some(())
    });
}

#[test]
fn only_admins_rotate_and_former_tokens_end() {
    let hub = Hub::start(1);
    let node = hub.node();
    let site = hub.site(5, "");
    node.made(
        "roles",
        &json!({"name": "sites", "permissions": [{"resource": "sites", "operations": ["*"]}]}),
    );
    let manager = node.made("admin-tokens", &json!({"name": "manager", "role": "sites"}));
    for step in ["rotate", "finish-rotation"] {
        let path = format!("/api/sites/plant-7/{step}");
        assert_eq!(
            node.call_as(
                manager["value"].as_str().unwrap(),
                "POST",
                &path,
                &json!({})
            )
            .status(),
            403
        );
    }
    assert_eq!(node.admin("POST", "/api/sites/other/rotate").status(), 404);

    let second = node.printed("sites rotate plant-7 --grace 1s");
    eventually("the site loses its access", || {
        ask(&site, KEY, "small")
            .text()
            .contains("does not accept its token")
            .then_some(())
    });
    site.write_conf(&hub.site_conf(&second));
    eventually("it serves again", || {
        (ask(&site, KEY, "cent").status() == 200).then_some(())
    });

    for _ in 0..4 {
        node.printed("sites rotate plant-7");
    }
    assert_contains(&node.command("sites rotate plant-7").stderr, &["--finish"]);
    let edited = node.call(
        "PUT",
        "/api/sites/plant-7",
        &node.shown("/api/sites/plant-7"),
    );
    assert_eq!(edited.status(), 200, "{}", edited.text());
    assert_eq!(report(&hub, &second, 1, None), Ok(()));
    let last = node.printed("sites rotate plant-7 --grace 0s");
    assert_eq!(report(&hub, &last, 1, None), Ok(()));
    assert_eq!(report(&hub, &second, 1, None), Err(Code::Unauthenticated));
}

/// These tests need the previous release.
mod system_tier {
    use super::*;

    #[test]
    fn content_of_the_previous_release_outlasts_a_rotation_and_a_rollback() {
        use super::super::system_tier::previous_release::{roll_back, start_previous, upgrade};

        let hub = Hub::start_program(1, None);
        let key = logging_key(&hub);
        let old = hub.create("--offline-allowance 5");
        let mut site = start_previous(&hub.site_conf(&old));
        hub.await_allowance(5);
        await_installation(&hub, "it is healthy", |shown| shown["health"] == "healthy");
        let rotation = hub.node().command("sites rotate plant-7");
        assert_eq!(rotation.code, 0, "{rotation:?}");
        let mut ids = vec![logged_request(&site, &key)];

        hub.cable.set(State::Cut);
        upgrade(&mut site);
        restart_with(&mut site, &hub.site_conf(rotation.stdout.trim()));
        logged_request(&site, &key);
        assert_readable(&site, &ids);

        hub.cable.set(State::Up);
        roll_back(&mut site);
        eventually("it serves with the new token", || {
            (ask(&site, KEY, "cent").status() == 200).then_some(())
        });
        // The previous release finds the key of the old token in `site-keys`.
        assert_readable(&site, &ids);
        ids.push(logged_request(&site, &key));
        upgrade(&mut site);
        assert_readable(&site, &ids);
    }
}
