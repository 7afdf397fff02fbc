//! Warnings about valid configurations.

use std::fs;

use super::variables;
use crate::{Problem, References, check, load, parse_all};

fn warnings(section: &str, references: References<'_>) -> Vec<Problem> {
    let text = format!(
        "version: 1\nproviders: [{{name: p, base_url: https://a.example, keys: [{{value: env.KEY}}]}}]\n{section}"
    );
    let document = parse_all(&[("t.yaml".into(), text)]).expect(section);
    check(&document, references).expect(section)
}

#[test]
fn likely_mistakes_are_named_by_their_field() {
    let model = |name: &str| {
        format!("models: [{{name: m, provider: p, price: free, upstream_name: '{name}'}}]")
    };
    let token =
        |value: &str| format!("admin: {{tokens: [{{name: t, role: admin, value: '{value}'}}]}}");
    let prompt = |text: &str| {
        format!(
            "prompts: [{{name: a, version: 1, variables: {{NAME: {{type: string}}}}, messages: [{{role: user, content: '{text}'}}]}}]"
        )
    };
    for (section, field) in [
        (&*model("env.DEPLOYMENT"), "models[0].upstream_name"),
        (&model("file./run/name"), "models[0].upstream_name"),
        (&model("chat-${STAGE}"), "models[0].upstream_name"),
        (&model("chat"), ""),
        (
            &token("hunter2-{{ .Values.token }}"),
            "admin.tokens[0].value",
        ),
        (&token("file./run/$(POD)/token"), "admin.tokens[0].value"),
        (&token("file:/run/secrets/token"), "admin.tokens[0].value"),
        (&token("env.TOKEN"), ""),
        (&prompt("Greet {{NAME}}."), ""),
        (
            &prompt("Greet {{NAME}} for ${FIRM}."),
            "prompts[0].messages[0].content",
        ),
        ("server: {listen: [env.ONE, env.TWO]}", ""),
        (
            "mcp_servers: [{name: s, url: env.URL, headers: {x-key: env.KEY}}]",
            "",
        ),
        (
            "teams: [{name: a, budgets: [{limit_usd: 5, every: 1m}]}]",
            "teams[0].budgets[0].every",
        ),
        (
            "teams: [{name: a, budgets: [{limit_usd: 5, every: 60s}]}]",
            "",
        ),
        (
            "teams: [{name: a, rate_limits: [{requests: 5, every: 1m}]}]",
            "",
        ),
        ("server: {data_dir: /var/lib/tyr}", "store.path"),
        ("store: {path: data/../tyr.db}", "store.path"),
        ("store: {path: ./data/sqlite/tyr.db}", ""),
        (
            "server: {data_dir: /var/lib/tyr}\nstore: {path: env.DATABASE}",
            "",
        ),
        ("server: {data_dir: env.DATA}", ""),
    ] {
        let found = warnings(section, References::Skip);
        let fields: String = found.iter().map(|it| it.path.as_str()).collect();
        assert_eq!(fields, field, "{section}: {found:?}");
        assert!(!format!("{found:?}").contains("hunter2"), "{found:?}");
    }
}

/// It is no error, because the team may be in the store.
#[test]
fn an_unknown_team_in_the_condition_of_a_rule_is_reported() {
    let misspelt = "there is no team 'Legal', did you mean 'legal'?";
    for (name, expected) in [("Legal", vec![misspelt]), ("legal", vec![])] {
        let section = format!(
            "teams: [{{name: legal}}]\nrouting_rules: [{{name: r, when: \"team_name == '{name}'\", targets: [{{provider: p}}]}}]"
        );
        let environment = variables(&[("KEY", "sk-of-the-test")]);
        let mut found = warnings(&section, References::Resolve(&environment));
        found.retain(|it| it.path == "routing_rules[0].when");
        assert_eq!(
            Vec::from_iter(found.iter().map(|it| &*it.message)),
            expected
        );
    }
}

#[test]
fn a_variable_that_still_holds_a_reference_is_reported() {
    for (value, count) in [("vault:secret/data/tyr#key", 1), ("sk-real", 0)] {
        let found = warnings("", References::Resolve(&variables(&[("KEY", value)])));
        assert_eq!(found.len(), count, "{found:?}");
    }
}

#[test]
fn ignored_files_are_reported_unless_they_have_another_purpose() {
    let directory = tempfile::tempdir().expect("a directory");
    let ignored = ["a.yml", "b.YAML", "c.yaml.txt", "d.json", "teams/e.yaml"];
    let others = [
        "README.md",
        "prices.json",
        "..data/main.yaml",
        "data/node",
        "main.yaml",
    ];
    for name in ignored.iter().chain(&others) {
        let file = directory.path().join(name);
        fs::create_dir_all(file.parent().expect("a parent")).expect("a directory");
        fs::write(file, "version: 1\ncatalogue: {source: conf/prices.json}\n").expect("a file");
    }
    let document = load(directory.path()).expect("it is valid");
    let found = check(&document, References::Skip).expect("it is valid");
    let files: Vec<_> = found.into_iter().map(|it| it.file).collect();
    assert_eq!(files, ignored.map(|name| directory.path().join(name)));
}
