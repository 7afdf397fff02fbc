//! `tyr import litellm --database`, against the schema in LiteLLM's Python package.

use std::fs;
use std::path::Path;
use std::process::Command;

use crate::harness::api::chat;
use crate::harness::command::assert_contains;
use crate::harness::{Ask, Node, Upstream};
use crate::import::{at_upstream, golden, tyr};
use crate::isolated::harness::postgres::{USER, shared};

const IMPORT: &str = "import litellm litellm.yml --database file.database-url";
const APPLY: &str = "apply --conf keys.yml --source litellm --yes";
const BOOK: &str = "limits opening-balance --from balances.csv";

/// Returns the URL of a database with LiteLLM's tables, which refuses writes.
fn litellm_database() -> String {
    let python = Path::new(env!("CARGO_MANIFEST_DIR")).join("../.cache/venv/bin/python");
    let schema = Command::new(python)
        .arg(golden("database/schema.py"))
        .output()
        .expect("scripts/setup-python has run");
    assert!(schema.status.success(), "{schema:?}");
    let server = shared();
    let name = server.database();
    server.admin(&name, &String::from_utf8_lossy(&schema.stdout));
    server.admin(
        &name,
        &fs::read_to_string(golden("database/rows.sql")).unwrap(),
    );
    server.admin(
        &name,
        &format!(
            "GRANT SELECT ON ALL TABLES IN SCHEMA public TO {USER};
         ALTER DATABASE {name} SET default_transaction_read_only = on"
        ),
    );
    server.url(&name)
}

/// Starts a node with the import of LiteLLM's file.
fn start_node(upstream: &Upstream, database_url: &str) -> Node {
    let file = golden("database/config.yaml");
    let imported = tyr(&["import", "litellm"], &file);
    let node = Node::start(&at_upstream(
        &String::from_utf8_lossy(&imported.stdout),
        upstream.address,
    ));
    fs::copy(file, node.folder().join("litellm.yml")).unwrap();
    write(&node, "database-url", database_url);
    node
}

fn write(node: &Node, file: &str, text: &str) {
    fs::write(node.folder().join(file), text).unwrap();
}

fn status(node: &Node, alias: &str, model: &str) -> u16 {
    let key = format!("sk-litellm-{alias}");
    node.ask(&Ask::post("/v1/chat/completions", &chat(model, 5)).bearer(&key))
        .status()
}

#[test]
fn clients_keep_their_keys_models_and_spend() {
    let upstream = Upstream::chat();
    let node = start_node(&upstream, &litellm_database());
    let imported = node.command(&format!("{IMPORT} --balances-to balances.csv"));
    assert_eq!(imported.code, 0, "{}", imported.stderr);
    for secret in ["sk-litellm", "hunter2"] {
        assert!(!format!("{imported:?}").contains(secret), "{secret}");
    }
    assert_contains(
        &imported.stdout,
        &[
            "guardrails: [secrets]",
            "{concurrent: 8}",
            "{requests: 30, every: 1m, models: [",
        ],
    );
    assert_eq!(
        imported.stderr,
        fs::read_to_string(golden("database/expected.notes")).unwrap()
    );
    assert_eq!(node.command(BOOK).code, 1, "the budgets do not exist yet");
    write(&node, "keys.yml", &imported.stdout);
    node.printed(APPLY);
    for _ in 0..2 {
        assert_eq!(node.printed(BOOK), "7 of 7 opening balances are set");
    }
    for (limit, used) in [
        ("customer/Acme/usd/never/fixed", "7"),
        (
            "team/R&D %2F \"Süd\", 1/usd/1M~Europe:Berlin/calendar",
            "12.3",
        ),
        ("team/ann@example.com/usd/never/fixed", "2"),
        ("virtual_key/sole-member/usd/never/fixed/member", "3"),
        ("virtual_key/limited/usd/never/fixed", "0.00001"),
        (
            "virtual_key/limited/usd/1M~Europe:Berlin/calendar/window-1mo",
            "0.5",
        ),
    ] {
        assert_eq!(node.limit(limit)["used"], used, "{limit}");
    }

    let models = ["small", "large", "openai/gpt-6-luna", "openai/gpt-4o"];
    for (aliases, expected) in [
        ("open sole-member guarded limited due-for-reset", [200; 4]),
        ("unnamed twin-1 twin-2 of-team", [200, 403, 403, 403]),
        ("personal of-project", [403, 200, 403, 403]),
        ("grouped", [200, 200, 403, 403]),
        ("pattern", [403, 403, 200, 200]),
        ("general", [403, 403, 200, 403]),
        ("spent", [429; 4]),
        ("expired rotated dashboard unhashed", [401; 4]),
        (
            "blocked of-blocked-team of-deleted-team of-former-user",
            [403; 4],
        ),
        ("with-policy no-models shared-1 shared-2", [403; 4]),
        ("routes unguarded negative future", [403; 4]),
    ] {
        for alias in aliases.split(' ') {
            assert_eq!(
                models.map(|model| status(&node, alias, model)),
                expected,
                "{alias}"
            );
        }
    }

    let again = node.command(&format!("{IMPORT} --ignore shared_member_limits"));
    assert_contains(
        &again.stderr,
        &["pass --balances-to", "`shared_member_limits` is ignored"],
    );
    write(&node, "keys.yml", &again.stdout);
    assert_contains(&node.printed(APPLY), &["2 changes"]);
    assert_eq!(
        ["shared-1", "routes", "spent"].map(|alias| status(&node, alias, "small")),
        [200, 403, 429]
    );
}

#[test]
fn an_early_schema_is_read_and_errors_name_their_cause() {
    let server = shared();
    let name = server.database();
    server.admin(
        &name,
        &format!(
            r#"SET ROLE {USER}; CREATE SCHEMA "Old";
           CREATE TABLE "Old"."LiteLLM_VerificationToken" AS SELECT repeat('1', 64) AS token"#
        ),
    );
    let url = server.url(&name);
    let upstream = Upstream::chat();
    let node = start_node(&upstream, &format!("{url}?schema=Old&connection_limit=5"));
    assert_contains(&node.printed(IMPORT), &["name: key-111111111111"]);

    for (url, cause) in [
        (url.replace('@', "wrong@"), "password authentication failed"),
        (url, "?schema=NAME"),
        ("litellm.db".to_owned(), "expected postgres://"),
    ] {
        write(&node, "database-url", &url);
        let failed = node.command(IMPORT);
        assert_eq!((failed.code, failed.stdout.as_str()), (1, ""));
        assert_contains(&failed.stderr, &["--database: ", cause]);
    }
    for (file, code, message) in [
        (
            "limit,amount_usd,until\nx,1,2020-01-01\n",
            0,
            "period has ended",
        ),
        ("limit,amount_usd,until\nx,1,soon\n", 1, "`until` must be"),
        ("limit,amount_usd\nx,1\n", 1, "0 of 1"),
        ("x,1\n", 1, "the first line"),
    ] {
        write(&node, "balances.csv", file);
        let finished = node.command(BOOK);
        assert_eq!(finished.code, code, "{finished:?}");
        assert_contains(&finished.stderr, &[message]);
    }
}
