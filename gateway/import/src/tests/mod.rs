//! Imports of whole files: expected results, and that no value is lost silently.
//!
//! `UPDATE_EXPECT=1` rewrites the expected files.

mod bifrost;
mod clouds;
mod litellm;
mod settings;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use proptest::prelude::*;
use serde_json::Value as Json;

use super::source::{self, SourceNode, Value};
use super::{Format, ImportError, Imported, report};

const FILES: &[(Format, &str)] = &[
    (Format::Bifrost, "bifrost_governance.json"),
    (Format::Bifrost, "bifrost_old.json"),
    (Format::Bifrost, "bifrost_start.json"),
    (Format::Bifrost, "bifrost_azure.json"),
    (Format::Bifrost, "bifrost_clouds.json"),
    (Format::LiteLlm, "litellm_router.yaml"),
    (Format::LiteLlm, "litellm_small.yaml"),
    (Format::LiteLlm, "litellm_wildcards.yaml"),
    (Format::LiteLlm, "litellm_azure.yaml"),
    (Format::LiteLlm, "litellm_clouds.yaml"),
    (Format::LiteLlm, "litellm_local.yaml"),
    (Format::LiteLlm, "litellm_budgets.yaml"),
    (Format::LiteLlm, "litellm_settings.yaml"),
    (Format::Bifrost, "bifrost_settings.json"),
    (Format::LiteLlm, "litellm_content.yaml"),
    (Format::Bifrost, "bifrost_content.json"),
];

fn golden(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../tests/golden/import")
        .join(name)
}

fn read(name: &str) -> String {
    std::fs::read_to_string(golden(name)).unwrap_or_else(|error| panic!("{name}: {error}"))
}

fn import(format: Format, file: &[u8]) -> Result<Imported, ImportError> {
    super::import(format, file, &golden("source"))
}

fn imported(format: Format, text: &str) -> Imported {
    import(format, text.as_bytes()).unwrap_or_else(|error| panic!("{error}"))
}

/// Each note on a line of its own.
fn notes(imported: &Imported) -> String {
    let mut lines = String::new();
    for note in imported.notes.chunks(1).flat_map(report::lines) {
        writeln!(lines, "{note}").expect("a text takes it");
    }
    lines
}

/// Checks that the result contains the expected lines, without their indentation, or
/// notes that start with them. `!` expects that there is none.
#[track_caller]
fn check(format: Format, source: &str, expected: &[&str]) {
    let result = imported(format, source);
    let notes = notes(&result);
    assert!(result.problems.is_empty(), "{:?}", result.problems);
    for line in expected {
        let (wanted, line) = match line.strip_prefix('!') {
            Some(line) => (false, line),
            None => (true, *line),
        };
        let own =
            |found: &str| found.trim() == line || found.trim().strip_prefix("- ") == Some(line);
        let found =
            result.yaml.lines().any(own) || notes.lines().any(|note| note.starts_with(line));
        assert_eq!(found, wanted, "{line}\n{source}\n{}\n{notes}", result.yaml);
    }
}

#[test]
fn whole_files() {
    for (format, name) in FILES {
        let result = imported(*format, &read(name));
        let again = imported(*format, &read(name));
        assert_eq!(
            (&again.yaml, &again.notes),
            (&result.yaml, &result.notes),
            "{name}"
        );
        for (end, found) in [
            ("yaml", result.yaml.clone()),
            ("notes", result.report().join("\n") + "\n"),
        ] {
            let stem = name.split('.').next().unwrap_or(name);
            let path = golden(&format!("expected/{stem}.{end}"));
            if std::env::var_os("UPDATE_EXPECT").is_some() {
                std::fs::write(&path, &found).expect("the folder is writable");
            }
            let expected = std::fs::read_to_string(&path).unwrap_or_default();
            assert_eq!(found, expected, "{}", path.display());
        }
    }
}

#[test]
fn results_are_accepted() {
    for (format, name) in FILES {
        let result = imported(*format, &read(name));
        let problems: Vec<String> = result.problems.iter().map(ToString::to_string).collect();
        assert!(
            problems.is_empty(),
            "{name}: {}\n{}",
            problems.join("\n"),
            result.yaml
        );
    }
}

#[test]
fn no_secret_is_shown() {
    for (format, name) in FILES {
        let result = imported(*format, &read(name));
        let shown = format!("{}{}", result.yaml, notes(&result));
        for word in ["literal", "fake-key-of-nobody"] {
            let hits: Vec<&str> = shown.lines().filter(|line| line.contains(word)).collect();
            assert!(hits.is_empty(), "{name}: {hits:?}");
        }
    }
}

/// Collects the leaf values of a file.
fn leaves<'a>(node: &'a SourceNode, found: &mut Vec<&'a SourceNode>) {
    match &node.value {
        Value::List(items) if !items.is_empty() => {
            items.iter().for_each(|item| leaves(item, found));
        }
        Value::Map(entries) if !entries.is_empty() => {
            entries.iter().for_each(|(_, item)| leaves(item, found));
        }
        _ => found.push(node),
    }
}

/// Returns true if a note is about the value, a section that contains it, or the
/// reason why its entry is not imported.
fn is_noted(result: &Imported, path: &str) -> bool {
    result.notes.iter().any(|note| {
        let entry = note.path.split_inclusive(']').next();
        let is_entry = note.why.starts_with("the entry is not imported");
        let noted = entry.filter(|_| is_entry).unwrap_or(&note.path);
        path.strip_prefix(noted)
            .is_some_and(|rest| rest.is_empty() || rest.starts_with(['.', '[']))
    })
}

/// A tree as JSON, with the value at `changed` replaced by another one.
fn rewritten(node: &SourceNode, changed: &str) -> Json {
    let hit = node.at.path() == changed;
    match &node.value {
        Value::Null => Json::Null,
        Value::Bool(value) => Json::Bool(*value != hit),
        Value::Number(text) if hit => Json::String(format!("{text}7")),
        Value::Number(text) => serde_json::from_str(text).unwrap_or(Json::String(text.clone())),
        Value::Text(text) if hit => Json::String(format!("{text}x")),
        Value::Text(text) => Json::String(text.clone()),
        Value::List(items) if items.is_empty() && hit => Json::from(vec!["new"]),
        Value::List(items) => items.iter().map(|item| rewritten(item, changed)).collect(),
        Value::Map(entries) => entries
            .iter()
            .map(|(key, item)| (key.clone(), rewritten(item, changed)))
            .collect::<serde_json::Map<_, _>>()
            .into(),
    }
}

/// Returns true if a value may be ignored without a note: ids are references within
/// the source, `$schema` is for editors, a single weight has no effect, the value of a
/// reference is elsewhere, and a price needs no name.
fn says_nothing(path: &str, all: &[&SourceNode]) -> bool {
    let twin = |next: &str| {
        let (list, _) = path.rsplit_once('[').unwrap_or((path, ""));
        all.iter()
            .any(|leaf| leaf.at.path().starts_with(&format!("{list}[{next}]")))
    };
    let alone = path.ends_with("[0].weight") && !twin("1");
    let reference = path.ends_with(".value.value") || path.ends_with(".value.from_env");
    let label = path.starts_with("governance.pricing_overrides") && path.ends_with(".name");
    path == "$schema" || path.ends_with(".id") || alone || reference || label
}

/// Changing a value must either change the result, or the value must have a note.
#[test]
fn nothing_is_dropped_in_silence() {
    let mut seen = 0;
    for (format, name) in FILES {
        let text = read(name);
        let tree = match format {
            Format::Bifrost => source::json(&text),
            Format::LiteLlm => source::yaml(&text),
        };
        let tree = tree.expect("it was read before");
        let whole = imported(*format, &rewritten(&tree, "nowhere").to_string());
        let mut all = Vec::new();
        leaves(&tree, &mut all);
        let mut lost = Vec::new();
        for leaf in &all {
            let path = leaf.at.path();
            seen += 1;
            if says_nothing(path, &all) || is_noted(&whole, path) {
                continue;
            }
            let other = imported(*format, &rewritten(&tree, path).to_string());
            if other.yaml == whole.yaml && other.notes == whole.notes {
                lost.push(path.to_owned());
            }
        }
        assert!(lost.is_empty(), "{name}:\n{}", lost.join("\n"));
    }
    assert!(seen > 200, "{seen}");
}

#[test]
fn other_texts_are_refused() {
    for (format, text) in [
        (Format::Bifrost, "{"),
        (Format::Bifrost, "[]"),
        (Format::Bifrost, "model_list: []"),
        (Format::LiteLlm, "- a"),
        (Format::LiteLlm, "a: [b"),
        (Format::LiteLlm, "a: 1\na: 2"),
        (Format::LiteLlm, "a: 1\n---\nb: 2"),
        (Format::LiteLlm, "a: &a [*a]"),
    ] {
        assert!(import(format, text.as_bytes()).is_err(), "{text}");
    }
}

/// Nested aliases must not expand a small text to a huge tree.
#[test]
fn aliases_do_not_multiply_without_end() {
    let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x, x]\n".to_owned();
    for level in 1..9 {
        let below = level - 1;
        let list = vec![format!("*a{below}"); 10].join(", ");
        writeln!(text, "a{level}: &a{level} [{list}]").expect("a text takes it");
    }
    let error = import(Format::LiteLlm, text.as_bytes()).expect_err("it is too large");
    assert!(error.to_string().contains("more than"), "{error}");
}

#[test]
fn empty_files_are_empty_configurations() {
    for (format, text) in [
        (Format::Bifrost, "{}"),
        (Format::LiteLlm, "{}"),
        (Format::LiteLlm, ""),
    ] {
        let result = imported(format, text);
        assert!(result.problems.is_empty(), "{:?}", result.problems);
    }
}

proptest! {
    /// Arbitrary names never break the written YAML.
    #[test]
    fn any_name_is_written_so_that_it_reads_back(name in "\\PC{1,40}", about in "\\PC{0,40}\n?\\PC{0,9}") {
        let source = serde_json::json!({"governance": {"customers": [
            {"id": "c", "name": name, "description": about},
            {"id": "d", "name": name},
        ]}});
        let result = imported(Format::Bifrost, &source.to_string());
        prop_assert!(result.problems.is_empty(), "{:?}\n{}", result.problems, result.yaml);
    }

    #[test]
    fn no_text_makes_it_panic(text in "\\PC{0,200}", yaml in "[a-z:&*<\\[\\]{} \n-]{0,80}") {
        let _ = import(Format::Bifrost, text.as_bytes());
        let _ = import(Format::LiteLlm, text.as_bytes());
        let _ = import(Format::LiteLlm, yaml.as_bytes());
    }
}
