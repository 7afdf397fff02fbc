//! The files of `conf/`.

use std::path::{Path, PathBuf};

use super::{lines, variables};
use crate::{References, check, load, schema_text};

fn conf(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../../conf")
        .join(name)
}

/// `UPDATE_EXPECT=1` writes it anew.
#[test]
fn the_schema_is_committed() {
    let path = conf("tyr.schema.json");
    if std::env::var_os("UPDATE_EXPECT").is_some() {
        std::fs::write(&path, schema_text()).expect("conf/ is writable");
    }
    let committed = std::fs::read_to_string(&path).expect("conf/tyr.schema.json is there");
    assert_eq!(committed, schema_text(), "run again with UPDATE_EXPECT=1");
}

#[test]
fn the_samples_are_right() {
    let environment = variables(&[
        ("PORT", "8080"),
        ("TYR_BROKER_TOKEN", "a-token-of-the-test-with-32-characters"),
        ("OPENAI_API_KEY", "sk-one"),
        ("ANTHROPIC_API_KEY", "sk-two"),
        ("TYR_ADMIN_TOKEN", "admin-token-of-the-test"),
        ("TYR_DEMO_KEY", "sk-tyr-demo-of-the-test"),
        (
            "TYR_CLUSTER_SECRET",
            "a-secret-of-the-test-with-32-characters",
        ),
        (
            "TYR_ENCRYPTION_KEY",
            "a-key-of-the-test-with-32-characters-too",
        ),
        (
            "TYR_POSTGRES_URL",
            "postgres://tyr:secret@db.example:5432/tyr",
        ),
    ]);
    for name in [
        "tyr.yaml",
        "quickstart.yaml",
        "minimal.yaml",
        "cluster.yaml",
        "serverless.yaml",
    ] {
        let document = load(&conf(name)).unwrap_or_else(|problems| panic!("{}", lines(&problems)));
        for references in [References::Skip, References::Resolve(&environment)] {
            let warnings = check(&document, references)
                .unwrap_or_else(|problems| panic!("{}", lines(&problems)));
            assert_eq!(lines(&warnings), "", "{name}");
        }
    }
}

#[test]
fn the_quickstart_needs_no_environment() {
    let document = load(&conf("quickstart.yaml")).expect("it is right");
    check(&document, References::Resolve(&variables(&[]))).expect("it refers to nothing");
}
