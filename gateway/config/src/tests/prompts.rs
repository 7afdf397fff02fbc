//! Prompts and their deployments.

use std::path::PathBuf;

use super::bad::{BASE, below};
use super::lines;
use crate::{References, check, parse_all};

/// Lines 12 to 16.
const PROMPTS: &str = "\
prompts:
  - {name: a, version: 1, messages: [{role: system, content: 'Greet {{name}}.'}], variables: {name: {type: string}}}
  - {name: a, version: 2, messages: [{role: user, content: 'Hello {{name}} {{n}}'}], variables: {name: {}, n: {type: integer, default: 3}}, model: gpt, parameters: {temperature: 0.5, stop: [x]}}
prompt_deployments:
  - {prompt: a, label: staging, versions: [{version: 2}]}
";

#[track_caller]
fn with(more: &str, expected: &str) {
    below(&format!("{PROMPTS}{more}"), expected);
}

/// One prompt on line 12; problems are below its path.
#[track_caller]
fn prompt(fields: &str, expected: &str) {
    let text = format!("prompts: [{{name: b, version: 1, {fields}}}]\n");
    let expected: Vec<String> = expected
        .lines()
        .map(|line| format!("t.yaml:12: prompts[0]{line}"))
        .collect();
    below(&text, &expected.join("\n"));
}

#[test]
fn right_ones() {
    with("", "");
    with(
        "  - {prompt: a, label: production, versions: [{version: 1, weight: 9}, {version: 2, weight: 1}]}\n",
        "",
    );
    prompt(
        "messages: [{role: user, content: '{{ x }} {{#each}} env.HOME'}], variables: {x: {}}",
        "",
    );
}

#[test]
fn variables_are_declared_and_fit_their_type() {
    prompt(
        "messages: [{role: user, content: '{{nmae}}'}], variables: {name: {}}",
        ".messages[0].content: the variable 'nmae' is not in `variables`",
    );
    prompt(
        "messages: [{role: user, content: a}], variables: {n: {type: integer, default: 1.5}}",
        ".variables.n.default: must be an integer, as `type` says",
    );
    prompt(
        "messages: [{role: user, content: a}], variables: {'a b': {}}",
        ".variables.a b: is not a valid variable name: use letters, digits, `_`, `-` and `.`, with a letter or `_` first",
    );
    prompt(
        "messages: [{role: user, content: a}], model: gtp",
        ".model: there is no model 'gtp', did you mean 'gpt'?",
    );
}

#[test]
fn deployments_have_versions_that_exist() {
    let line = "t.yaml:17: prompt_deployments[1]";
    for (deployment, problem) in [
        (
            "{prompt: a, label: production, versions: [{version: 3}]}",
            ".versions[0].version: prompt 'a' has no version 3, only 1, 2",
        ),
        (
            "{prompt: b, label: production, versions: [{version: 1}]}",
            ".prompt: there is no prompt 'b', did you mean 'a'?",
        ),
        (
            "{prompt: a, label: production, versions: [{version: 1}, {version: 1}]}",
            ".versions[1].version: version 1 is already in the list",
        ),
        (
            "{prompt: a, label: production, versions: [{version: 1, weight: 0}]}",
            ".versions: at least one needs a weight above 0",
        ),
        (
            "{prompt: a, label: staging, versions: [{version: 1}]}",
            ".label: prompt deployment 'a@staging' is already defined at t.yaml:16",
        ),
        (
            "{prompt: a, label: '3', versions: [{version: 1}]}",
            ".label: expected 1 to 63 letters, digits, `.`, `_` or `-`, starting with a letter, found `3`",
        ),
    ] {
        with(&format!("  - {deployment}\n"), &format!("{line}{problem}"));
    }
}

#[test]
fn versions_with_other_variables_cause_a_warning() {
    let text = "\
prompts:
  - {name: a, version: 1, messages: [{role: user, content: x}]}
  - {name: a, version: 2, messages: [{role: user, content: '{{y}}'}], variables: {y: {}}}
prompt_deployments:
  - {prompt: a, label: production, versions: [{version: 1}, {version: 2}]}
";
    let texts = [(PathBuf::from("t.yaml"), format!("{BASE}{text}"))];
    let document = parse_all(&texts).expect("it is right");
    let warnings = check(&document, References::Skip).expect("it is right");
    assert_eq!(
        lines(&warnings),
        "t.yaml:16: prompt_deployments[0].versions: version 2 needs the variable 'y', which version 1 refuses: declare it there, or give it a default",
    );
}
