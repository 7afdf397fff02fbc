//! `tyr plan` against a running node.

mod differential;

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::harness::api::chat;
use crate::harness::command::{Finished, assert_contains};
use crate::harness::conf::{KEY, OPENAI_SECRET, OTHER_KEY, key};
use crate::harness::store::Store;
use crate::harness::{Ask, Conf, Mock, Node, eventually};

fn conf(mock: &Mock) -> Conf {
    let teams =
        "  - {name: search, budgets: [{limit_usd: 100, every: never}]}\n  - {name: spare}\n";
    Conf {
        teams: teams.to_owned(),
        ..Conf::for_upstream(mock.address).limited("team: search")
    }
}

/// Plans the node's own file after these replacements.
fn plan(node: &Node, edits: &[(&str, &str)], flags: &str) -> Finished {
    let mut text = fs::read_to_string(node.conf_path()).unwrap();
    for (old, new) in edits {
        assert_contains(&text, &[old]);
        text = text.replace(old, new);
    }
    fs::write(node.folder().join("proposed.yaml"), text).unwrap();
    node.command(format!("plan --conf proposed.yaml {flags}").trim())
}

#[test]
fn the_exit_code_tells_no_change_from_a_change_and_an_invalid_file() {
    let node = Node::start(&conf(&Mock::start()));
    node.made_key(&json!({"name": "stored", "team": "spare"}));
    let before = node.shown("/api/config");
    for (edit, code, text) in [
        (("\n", " # a comment\r\n"), 0, "No changes"),
        (("limit_usd: 100", "limit_usd: 250"), 2, "250"),
        (("/tyr.db", "/other.db"), 2, "Needs a restart"),
        ((OPENAI_SECRET, "upstream-secret-that-is-new"), 2, "***"),
        (
            (OPENAI_SECRET, "env.NOT_SET_ANYWHERE"),
            1,
            "NOT_SET_ANYWHERE",
        ),
        (
            ("base_url: ", "base_url: file.tyr.yaml # "),
            1,
            "would refuse the value",
        ),
        (
            (
                "server:\n",
                "server:\n  tls: {cert: none.pem, key: none.pem}\n",
            ),
            1,
            "server.tls.cert",
        ),
        (
            ("kind: openai", "kind: openai\n    tls: {ca: file.tyr.yaml}"),
            1,
            "providers[0]",
        ),
        (("budgets:", "budget:"), 1, "did you mean `budgets`"),
        (("  - {name: spare}\n", ""), 1, "stored"),
    ] {
        let planned = plan(&node, &[edit], "");
        assert_eq!(planned.code, code, "{edit:?}: {planned:?}");
        assert_contains(&planned.stdout, &[text]);
        assert!(!planned.stdout.contains("upstream-secret"), "{planned:?}");
    }
    for flags in ["--replay soon", "--unknown"] {
        assert_eq!(plan(&node, &[], flags).code, 1, "{flags}");
    }
    assert_eq!(node.shown("/api/config"), before);
}

#[test]
fn a_proposed_file_cannot_show_the_files_and_variables_of_the_node() {
    let node = Node::start_with(
        &conf(&Mock::start()),
        vec![("PRIVATE", "not-for-reviewers".to_owned())],
    );
    let file = node.folder().join("private");
    fs::write(&file, "not-for-reviewers").unwrap();
    for reference in ["env.PRIVATE".to_owned(), format!("file.{}", file.display())] {
        let planned = plan(
            &node,
            &[("base_url: ", &format!("base_url: {reference} # "))],
            "--json",
        );
        assert_contains(&planned.stdout, &[&reference]);
        assert!(
            !format!("{planned:?}").contains("not-for-reviewers"),
            "{planned:?}"
        );
    }
}

#[test]
fn an_applied_file_has_the_planned_difference_in_the_audit_log() {
    let node = Node::start(&conf(&Mock::start()));
    let edits = [
        ("limit_usd: 100", "limit_usd: 250"),
        (KEY, "sk-tyr-a-new-value-0001"),
    ];
    let planned: Value = plan(&node, &edits, "--json").stdout.parse().unwrap();
    fs::rename(node.folder().join("proposed.yaml"), node.conf_path()).unwrap();
    let audit = eventually("the reload is audited", || {
        Some(node.shown("/api/audit")).filter(|it| it.to_string().contains("limit_usd"))
    });
    let row = audit["data"].as_array().unwrap().last().unwrap();
    let changes = planned["plan"]["changes"].as_array().unwrap();
    assert_eq!(changes.len(), 2, "{planned}");
    for (change, side) in changes
        .iter()
        .flat_map(|it| [(it, "before"), (it, "after")])
    {
        assert_eq!(
            row[side][change["path"].as_str().unwrap()],
            change[side],
            "{row}"
        );
    }
    assert!(!audit.to_string().contains("sk-tyr"), "{audit}");
}

pub fn a_replay_says_who_is_refused_and_what_it_costs(store: &dyn Store) {
    let mock = Mock::with(&["--directives", "input=1000000 output=0"]);
    let node = Node::start(&store.under(conf(&mock)));
    let requests = [(KEY, "gpt-4o-mini"); 10]
        .into_iter()
        .chain([(OTHER_KEY, "claude-haiku-4-5"); 2]);
    for (index, (key, model)) in requests.enumerate() {
        let request = Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(key);
        assert_eq!(node.ask(&request).status(), 200);
        // Records have whole milliseconds. If the next request began in the one in which this one ended, the
        // replay would see both run at once, and report that it cannot predict the wait for the reservation.
        let ended = crate::harness::api::now_ms();
        eventually("its record is stored, and its time is over", || {
            let is_over = crate::harness::api::now_ms() > ended + 2;
            let record = node.shown("/api/usage")["data"].get(index).cloned();
            record.filter(|_| is_over)
        });
    }
    let limits = node.limits_at_rest();

    let other = key("other", OTHER_KEY, "");
    let edits = [
        ("limit_usd: 100", "limit_usd: 1"),
        (&*other, &*other.replace(", {name: anthropic}", "")),
    ];
    // Six requests of $0.15 fit into one dollar.
    let expected = [
        "### Replay of 12 requests",
        "$3.50 -> $0.90 (-74.3 %)",
        "team search: 4 requests refused",
        "1 key would lose a model",
        "other: claude-haiku-4-5",
        "cannot tell",
    ];
    assert_contains(
        &plan(&node, &edits, "--replay 7d --format markdown").stdout,
        &expected,
    );

    let rule = "routing_rules: [{name: cheap, when: 'true', targets: [{provider: openai, model: gpt-4o-mini}]}]\nteams:";
    assert_contains(
        &plan(&node, &[("teams:", rule)], "--replay 1h").stdout,
        &["$3.50 -> $1.80", "another model: 2"],
    );
    assert_eq!(node.limits(), limits, "a replay counts nothing");
}

#[test]
fn every_field_of_the_schema_is_modelled_or_irrelevant_or_not_predicted() {
    let schema = gateway_config::schema();
    let types = schema["$defs"].as_object().unwrap().iter();
    let types = types.map(|(name, definition)| (name.as_str(), definition));
    let mut fields = BTreeSet::new();
    for (name, definition) in types.chain([("ConfigFile", &schema)]) {
        let properties = definition["properties"].as_object().into_iter().flatten();
        fields.extend(properties.map(|(field, _)| (name, field.as_str())));
    }
    let classified = gateway_admin::plan::FIELD_CLASSES.keys().copied().collect();
    let mismatches: Vec<_> = fields.symmetric_difference(&classified).collect();
    assert!(
        mismatches.is_empty(),
        "add these fields to gateway/admin/src/plan/fields.txt, or remove them: {mismatches:?}"
    );
}

#[test]
fn secrets_in_free_text_are_masked() {
    let mock = Mock::start();
    let mut conf = conf(&mock);
    conf.more = "mcp: {allowed_commands: [/bin/true]}
mcp_servers:
  - {name: web, url: 'http://MOCK/mcp?key=hidden-1'}
  - {name: local, transport: stdio, command: /bin/true, args: [--token, hidden-1, --key=hidden-1, -phidden-1]}
guardrails:
  - {name: vendor, type: generic, url: 'http://MOCK', allow_private_addresses: true, parameters: {auth: [{key: hidden-1}]}}
".replace("MOCK", &mock.address.to_string());
    let node = Node::start(&conf);
    let changed = plan(&node, &[("hidden-1", "hidden-2")], "").stdout;
    assert_contains(
        &changed,
        &[
            "3 changes",
            "/mcp?***",
            r#"["--token","***","--key=***","***"]"#,
        ],
    );
    let removed = plan(&node, &[(&conf.more, "")], "--json").stdout;
    for shown in [changed, removed, node.shown("/api/config").to_string()] {
        assert!(
            shown.contains("vendor") && !shown.contains("hidden"),
            "{shown}"
        );
    }
}

#[test]
fn a_plan_reports_the_spend_and_refusals_that_a_changed_budget_meets() {
    let mock = Mock::with(&["--directives", "input=1000000 output=0"]);
    let node = Node::start(
        &conf(&mock).limited("team: search\nbudgets: [{limit_usd: 1.5, every: never}]"),
    );
    for status in [200, 200, 429] {
        assert_eq!(
            node.post("/v1/chat/completions", &chat("claude-haiku-4-5", 5))
                .status(),
            status
        );
    }
    node.records_exactly(2);
    let lowered = plan(&node, &[("limit_usd: 100", "limit_usd: 1")], "").stdout;
    assert_contains(&lowered, &["would be $1.00, but $2.00 is already spent"]);
    assert!(
        !plan(&node, &[("limit_usd: 100", "limit_usd: 3")], "")
            .stdout
            .contains("already spent")
    );
    eventually("the raised budget is named", || {
        let raised = plan(&node, &[("limit_usd: 1.5", "limit_usd: 50")], "--replay 1h");
        raised
            .stdout
            .contains("refused requests may now be served")
            .then_some(())
    });

    let opening = json!({"limit": "team/search/usd/never/fixed", "amount_usd": 90});
    assert_eq!(
        node.call("POST", "/api/limits/opening-balance", &opening)
            .status(),
        200
    );
    let exhausted = plan(&node, &[("limit_usd: 100", "limit_usd: 50")], "--replay 1h").stdout;
    assert_contains(&exhausted, &["Not predicted", "would exhaust it"]);
    for figure in ["cost: $", "newly refused"] {
        let line = exhausted
            .lines()
            .find(|line| line.contains(figure))
            .unwrap();
        assert!(line.contains("partial") && !line.contains('%'), "{line}");
    }
}

#[test]
fn a_dearer_fallback_is_not_reported_as_free_of_effect() {
    let broken = Mock::with(&["--directives", "status=503"]);
    let mock = Mock::start();
    let mut conf = conf(&mock);
    conf.providers =
        conf.providers
            .replacen(&mock.address.to_string(), &broken.address.to_string(), 1);
    conf.models +=
        "  - {name: assistant, choices: [openai/gpt-4o-mini, anthropic/claude-haiku-4-5]}\n";
    let node = Node::start(&conf);
    assert_eq!(
        node.post("/v1/chat/completions", &chat("assistant", 5))
            .status(),
        200
    );
    node.requests_exactly(1);
    assert_contains(
        &plan(&node, &[("output: 5.00", "output: 50")], "--replay 1h").stdout,
        &[
            "model anthropic/claude-haiku-4-5: it served 1 request",
            "partial",
        ],
    );
}
