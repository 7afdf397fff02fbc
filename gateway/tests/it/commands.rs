//! Daily work on the command line.

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::conf::{OPENAI_SECRET, provider};
use crate::harness::{Ask, Conf, Mock, Node, Upstream, eventually, ports};

#[test]
fn a_debug_build_says_that_it_is_unoptimized() {
    let program = env!("CARGO_BIN_EXE_tyr");
    let output = std::process::Command::new(program)
        .arg("--version")
        .output()
        .unwrap();
    let note = if program.ends_with("/debug/tyr") {
        " (unoptimized)"
    } else {
        ""
    };
    let expected = format!("tyr {}{note}\n", env!("CARGO_PKG_VERSION"));
    assert_eq!(String::from_utf8_lossy(&output.stdout), expected);
}

#[test]
fn a_key_is_created_raised_rotated_and_revoked() {
    let mock = Mock::start();
    let node = Node::start(&Conf {
        teams: "  - {name: search}\n".to_owned(),
        ..Conf::for_upstream(mock.address)
    });
    let ask = |key: &str, model| {
        node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(key))
            .status()
    };
    let status = |key: &str| ask(key, "gpt-4o-mini");

    let created = node.command("keys create ci --team search --allow openai/gpt-4o-mini --budget 100/Month --requests 1/day --expires 30d");
    let first = created.stdout.trim();
    assert!(
        created.stderr.contains("curl ") && !created.stderr.contains(first),
        "{created:?}"
    );
    assert_eq!(
        [ask(first, "claude-haiku-4-5"), status(first), status(first)],
        [403, 200, 429]
    );
    let listed = node.printed("keys list --team search");
    assert_contains(&listed, &["ci ", "active", "of $100.00"]);
    assert!(!listed.contains("demo"), "{listed}");

    let limits: Value = node
        .printed("limits list --search ci/requests --json")
        .parse()
        .unwrap();
    let id = limits[0]["id"].as_str().unwrap();
    assert_contains(
        &node.printed(&format!("limits raise {id} 2")),
        &["1 of 2", "returns at"],
    );
    assert_eq!([status(first), status(first)], [200, 429]);
    assert_contains(&node.printed(&format!("limits reset {id}")), &["0 of 2"]);
    assert_contains(
        &node.printed("limits raise virtual_key/ci/usd/1M/calendar 150.5 --until 2h"),
        &["of $150.50"],
    );

    let second = node.printed("keys rotate ci --grace 0s");
    assert_eq!([status(first), status(&second)], [401, 200]);
    node.printed("keys revoke ci");
    assert_eq!(status(&second), 401);
    assert_contains(&node.printed("keys list"), &["revoked"]);

    for (arguments, cause) in [
        ("keys create x --allow nobody", "nobody"),
        ("keys create x --allow openai --budget 5", "100/day"),
        (
            "keys create x --allow openai --budget 5/fortnight",
            "fortnight",
        ),
        ("keys rotate demo", "tyr.yaml"),
        (
            "limits raise virtual_key/ci/usd/1M/calendar 5 --until soon",
            "a duration",
        ),
    ] {
        let refused = node.command(arguments);
        assert!(
            refused.code != 0 && refused.stderr.contains(cause),
            "{arguments}: {refused:?}"
        );
    }
}

#[test]
fn usage_and_requests_say_who_spent_and_what_failed() {
    let mock = Mock::start();
    let node = Node::start(&Conf::for_upstream(mock.address));
    let request = Ask::post("/v1/chat/completions", &chat("gpt-4o-mini", 5));
    node.ask(&request.clone().header("x-mock", "input=1000000 output=0"));
    node.ask(
        &request
            .header("x-mock", "status=400 code=context_length_exceeded")
            .header("x-request-id", "mine"),
    );
    node.post("/v1/chat/completions", &chat("red\u{1b}[31m", 5));
    let all = eventually("all are stored", || {
        Some(node.printed("requests")).filter(|it| it.lines().count() == 4)
    });
    assert!(!all.contains('\u{1b}'), "{all:?}");

    assert_contains(
        &node.printed("usage --by key --since 7d"),
        &["demo", "1,000,000", "$0.15"],
    );
    assert_contains(
        &node.printed("usage --by key,model --csv"),
        &[",demo,gpt-4o-mini,"],
    );
    assert_contains(
        &node.printed("requests mine"),
        &["rejected", "openai/gpt-4o-mini", "context_length_exceeded"],
    );
    assert_eq!(node.command("requests unknown").code, 1);
    assert_contains(&node.printed("completions bash"), &["--slower-than"]);
}

#[test]
fn a_connection_test_finds_a_wrong_credential_and_a_closed_port() {
    let upstream = Upstream::start(|exchange| {
        let sent = exchange
            .seen
            .header("authorization")
            .unwrap_or_default()
            .to_owned();
        if sent.ends_with(OPENAI_SECRET) {
            exchange.json(200, &json!({"data": []}))
        } else {
            exchange.json(
                401,
                &json!({"error": {"code": "invalid_api_key", "message": sent}}),
            )
        }
    });
    let providers = provider("right", "openai", upstream.address, OPENAI_SECRET, "")
        + &provider(
            "wrong",
            "openai",
            upstream.address,
            "a-wrong-secret-0001",
            "",
        )
        + &provider("closed", "openai", ports::free(), OPENAI_SECRET, "");
    let node = Node::start(&Conf {
        providers,
        ..Conf::empty()
    });
    assert_contains(&node.printed("providers test right"), &["passed"]);
    let all = node.command("providers test");
    assert_eq!(
        (all.code, all.stdout.matches(" failed ").count()),
        (1, 2),
        "{all:?}"
    );
    assert!(
        all.stdout.contains("401") && !all.stdout.contains("a-wrong-secret"),
        "{all:?}"
    );
}

#[test]
fn a_new_key_gets_the_models_of_its_access_profile() {
    let mock = Mock::start();
    let node = Node::start(&Conf {
        more: "access_profiles: [{name: developer, providers: [{name: openai}]}]\n".to_owned(),
        ..Conf::for_upstream(mock.address)
    });
    let key = node.printed("keys create ann --access-profile developer");
    let statuses = ["gpt-4o-mini", "claude-haiku-4-5"].map(|model| {
        node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(key.trim()))
            .status()
    });
    assert_eq!(statuses, [200, 403]);
    assert_contains(&node.command("keys create bob").stderr, &["--allow"]);
}

#[test]
fn a_new_key_is_warned_of_a_provider_that_its_team_does_not_allow() {
    let mock = Mock::start();
    let mut conf = Conf::for_upstream(mock.address);
    conf.teams = "  - {name: search, providers: [{name: openai}]}\n".to_owned();
    let created =
        Node::start(&conf).command("keys create ci --team search --allow openai --allow anthropic");
    assert_contains(&created.stderr, &["cannot use 'anthropic'"]);
    assert!(!created.stderr.contains("cannot use 'openai'"));
}
