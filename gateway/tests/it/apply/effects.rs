//! What a plan says about budgets and traffic, and the limits of `governance` as entities.

use std::fs;

use serde_json::json;

use super::{SHOP, apply, conf, entities, run, status};
use crate::harness::command::assert_contains;
use crate::harness::conf::KEY;
use crate::harness::{Mock, Node};

#[test]
fn a_plan_shows_the_spend_overrides_and_successors_of_budgets() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let text = entities(&mock).replace(
        "{name: web}",
        "{name: web, budgets: [{limit_usd: 3, every: never}]}",
    );
    assert_contains(
        &apply(&node, "", &text),
        &["+ team/web/usd/never/fixed: $3.00; begins with $0.00 spent"],
    );
    node.printed("limits opening-balance team/web/usd/never/fixed 2");
    node.printed("limits raise team/web/usd/never/fixed 4 --until 1d");
    assert_contains(
        &run(
            &node,
            "plan --source default",
            &text.replace("usd: 3", "usd: 100"),
        )
        .stdout,
        &[
            "~ team/web/usd/never/fixed: $3.00 -> $100.00; $2.00 spent; an override keeps $4.00 in force until",
        ],
    );

    let renamed = apply(&node, "", &text.replace("web", "storefront"));
    let command = renamed
        .lines()
        .find_map(|line| line.split_once("then run: tyr "));
    node.printed(&command.expect(&renamed).1.replace('\'', ""));
    let used =
        |team: &str| node.shown(&format!("/api/teams/{team}"))["standing"][0]["used"].clone();
    let carried = used("storefront");
    assert_contains(
        &node.printed("rollback --yes"),
        &["- team/storefront/usd/never/fixed: $3.00; $2.00 spent"],
    );
    assert_eq!(used("web"), carried);
}

#[test]
fn a_plan_names_what_it_removes_that_is_in_use() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let text = entities(&mock) + "  - {name: idle}\n";
    apply(&node, "", &text);
    let request = crate::harness::Ask::post(
        "/v1/chat/completions",
        &crate::harness::api::chat("small", 5),
    );
    assert_eq!(node.ask(&request.bearer(SHOP)).status(), 200);
    node.records_exactly(1);
    let of_apply = run(&node, "plan --source default --allow-empty", "version: 1").stdout;
    let of_rollback = node.command("rollback").stdout;
    for plan in [of_apply, of_rollback] {
        assert_contains(
            &plan,
            &[
                "virtual key 'shop' is in use: 1 request",
                "model 'own/small' is in use",
            ],
        );
        assert!(!plan.contains("'idle' is in use"), "{plan}");
    }
    let renamed = run(
        &node,
        "plan --source default",
        &text.replace("name: shop", "name: store"),
    )
    .stdout;
    assert!(!renamed.contains("in use"), "{renamed}");
    assert_contains(
        &renamed,
        &["opening-balance 'virtual_key/store/usd/never/fixed'"],
    );
}

#[test]
fn an_unread_file_stops_a_removal() {
    let node = Node::start(&conf(&Mock::start()));
    let folder = node.folder().join("fleet");
    fs::create_dir_all(folder.join("teams/eu")).unwrap();
    fs::write(folder.join("teams/eu/b.yaml"), "teams: [{name: b}]").unwrap();
    let apply = |teams: &str, flags: &str| {
        fs::write(folder.join("all.yaml"), format!("teams: [{teams}]")).unwrap();
        node.command(&format!("apply --conf fleet --yes{flags}"))
    };
    assert_contains(
        &apply("{name: a}, {name: b}", "").stdout,
        &["b.yaml is not read"],
    );
    assert_contains(
        &apply("{name: a}", "").stderr,
        &["b.yaml: is not read, and the apply would remove teams/b"],
    );
    assert_eq!(node.admin("GET", "/api/teams/b").status(), 200);
    assert_contains(
        &apply("{name: a}", " --allow-unread").stdout,
        &["1 to remove"],
    );
}

#[test]
fn the_limits_of_governance_move_to_the_store_with_their_counts() {
    let mock = Mock::start();
    let limits = |global: u32, model: u32| {
        format!(
            "governance:\n  global: {{rate_limits: [{{requests: {global}, every: 1d}}]}}\n  \
             models: [{{name: gpt-4o-mini, rate_limits: [{{requests: {model}, every: 1d}}]}}]\n"
        )
    };
    let mut with_limits = conf(&mock);
    with_limits.more += &limits(2, 3);
    let mut node = Node::start(&with_limits);
    let served = |node: &Node| (0..4).filter(|_| status(node, KEY) == 200).count();
    assert_eq!(status(&node, KEY), 200);
    assert_eq!(node.shown("/api/global-limits/all")["source"], "file");
    assert_contains(
        &run(&node, "apply --yes", &limits(2, 3)).stderr,
        &["fleet.yaml:2:", "--adopt"],
    );
    assert_contains(&apply(&node, "--adopt", &limits(2, 3)), &["2 to take over"]);
    assert_eq!(served(&node), 1);
    assert_contains(
        &apply(&node, "--replay 1h", &limits(9, 3)),
        &["+ governance.global[all].rate_limits[0].requests: 9"],
    );
    assert_eq!(served(&node), 1);

    node.records_exactly(3);
    node.interrupt();
    node.write_conf(&conf(&mock));
    node.start_again();
    assert_contains(
        &apply(&node, "", &node.printed("export")),
        &["No changes", "2 unchanged"],
    );
    let invalid = limits(9, 5).replace("requests: 9, every: 1d", "requests: 9");
    assert_contains(
        &run(&node, "apply --yes", &invalid).stderr,
        &["fleet.yaml:2: governance.global.rate_limits[0]"],
    );
    apply(&node, "", &limits(9, 5));
    assert_eq!(served(&node), 2);
    assert_contains(
        &apply(&node, "--allow-empty --replay 1h", "version: 1"),
        &["2 to remove"],
    );
    assert_eq!(served(&node), 4);

    node.made("global-limits", &serde_json::json!({"name": "all"}));
    node.write_conf(&with_limits);
    assert_contains(
        &node.admin("POST", "/api/reload").text(),
        &["is also stored as"],
    );
}

#[test]
fn a_plan_shows_no_spend_to_a_token_that_may_not_read_usage() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let team = |dollars| {
        format!("teams: [{{name: web, budgets: [{{limit_usd: {dollars}, every: never}}]}}]")
    };
    apply(&node, "", &team(30));
    node.printed("limits opening-balance team/web/usd/never/fixed 12.34");
    let permissions =
        ["teams", "config"].map(|it| serde_json::json!({"resource": it, "operations": ["*"]}));
    node.made(
        "roles",
        &serde_json::json!({"name": "planner", "permissions": permissions}),
    );
    let planner = super::token(&node, &serde_json::json!({"name": "ci", "role": "planner"}));
    fs::write(node.folder().join("fleet.yaml"), team(10)).unwrap();
    let shows_spend = [crate::harness::conf::ADMIN, &planner].map(|token| {
        let plan = node.command_as(token, "plan --source default --conf fleet.yaml");
        assert_contains(&plan.stdout, &["team/web/usd/never/fixed"]);
        (plan.stdout + &plan.stderr).contains("12.34")
    });
    assert_eq!(shows_spend, [true, false]);
}

#[test]
fn files_without_a_source_do_not_replace_each_other() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    apply(&node, "", "teams: [{name: web}, {name: old}]");
    apply(&node, "", "teams: [{name: web}]");
    let other = "teams: [{name: shop}]";
    assert_contains(
        &run(&node, "apply --yes", other).stderr,
        &["their own `--source`"],
    );
    node.shown("/api/teams/web");
    apply(&node, "--source default", other);
    assert_eq!(node.admin("GET", "/api/teams/web").status(), 404);
}

#[test]
fn values_that_cannot_be_saved_are_not_printed() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let failed = run(
        &node,
        "apply --yes --values-to /dev/full",
        "virtual_keys: [{name: new}]",
    );
    assert_contains(&failed.stderr, &["rotate the new keys"]);
    assert!(failed.code == 1 && !(failed.stdout + &failed.stderr).contains("sk-tyr"));
}

#[test]
fn the_limits_of_end_users_and_token_issuers_can_be_applied() {
    let mock = Mock::start();
    let node = Node::start(&conf(&mock));
    let issuer = crate::harness::issuer::Issuer::new("k1");
    fs::write(node.folder().join("keys.json"), issuer.set().to_string()).unwrap();
    let text = "governance:
  users: {trusted_from: ['*'], rate_limits: [{requests: 1, every: 1d}], budgets: [{limit_usd: 2.5, every: 1d}]}
  issuers: [{name: ci, issuer: ci, audience: tyr, jwks: file.keys.json}]
virtual_keys: [{name: job, identities: [{issuer: ci, claims: {sub: build}}], providers: [{name: openai}]}]";
    apply(&node, "", text);
    let token =
        issuer.sign(&json!({"iss": "ci", "aud": "tyr", "sub": "build", "exp": 4_102_444_800_u64}));
    let request = crate::harness::Ask::post(
        "/v1/chat/completions",
        &crate::harness::api::chat("gpt-4o-mini", 5),
    )
    .bearer(&token)
    .header("x-tyr-user", "ann");
    assert_eq!([(); 2].map(|()| node.ask(&request).status()), [200, 429]);
    assert_contains(&node.printed("export"), &["trusted_from", "issuers"]);
    apply(
        &node,
        "--source default",
        &text.replace("requests: 1", "requests: 2"),
    );
    assert_eq!(node.ask(&request).status(), 200);
    node.printed("rollback --yes");
    assert_eq!(node.ask(&request).status(), 429);
    let misspelt = json!({"name": "all", "trusted_from": ["*"], "budget": []});
    assert_eq!(
        node.call("PUT", "/api/end-users/all", &misspelt).status(),
        400
    );
}
