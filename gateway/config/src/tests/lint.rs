//! Warnings about valid configurations.

use super::variables;
use crate::{Problem, References, check, parse_all};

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
        (&token("file./run/$(POD)/token"), "admin.tokens[0].value"),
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
    ] {
        let found = warnings(section, References::Skip);
        let fields: String = found.iter().map(|it| it.path.as_str()).collect();
        assert_eq!(fields, field, "{section}: {found:?}");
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
