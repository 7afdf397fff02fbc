//! Servers that are programs.

use rustix::process::{Pid, test_kill_process};
use serde_json::json;

use super::*;
use crate::StdioCommand;
use crate::connection::{Connection, ServerSignals};

/// A server of version 2025-11-25 whose tool returns its process and its variables. It does not
/// end when its input closes.
const SCRIPT: &str = r#"
answer() { printf '{"jsonrpc":"2.0","id":%s,%s}\n' "$id" "$1"; }
trap '' HUP
while :; do
    read -r line || { sleep 60; exit; }
    id=${line##*\"id\":}; id=${id%%[,\}]*}
    case $line in
        *'"initialize"'*) answer '"result":{"protocolVersion":"2025-11-25","capabilities":{"tools":{}},"serverInfo":{"name":"sh","version":"1"}}' ;;
        *'"tools/list"'*) answer '"result":{"tools":[{"name":"x","inputSchema":{"type":"object"}}]}' ;;
        *'"tools/call"'*) answer "\"result\":{\"content\":[{\"type\":\"text\",\"text\":\"$$ $GIVEN ${CARGO_PKG_NAME-none}\"}]}" ;;
        *'"notifications/'*) ;;
        *) answer '"error":{"code":-32601,"message":"unknown"}' ;;
    esac
done
"#;

fn program(script: &str) -> McpServerConfig {
    let given = ("GIVEN".to_owned(), Secret::new("secret".to_owned()));
    McpServerConfig {
        connection: McpConnection::Stdio(StdioCommand {
            program: "/bin/sh".into(),
            args: vec!["-c".to_owned(), script.to_owned()],
            env: BTreeMap::from([given]),
        }),
        ..at(([127, 0, 0, 1], 1).into())
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_key_has_a_process_that_ends_with_the_pool() {
    let pool = pool(program(SCRIPT));
    wait_for_tools(&pool, &["x"]).await;
    let mut processes = Vec::new();
    for key in ["one", "two", "one"] {
        let result = call(&pool, key, "x", json!({})).await.expect("a result");
        let (process, variables) = text(&result).split_once(' ').expect("two parts");
        assert_eq!(variables, "secret none", "only the given variables");
        processes.push(process.parse::<i32>().expect("a number"));
    }
    assert_eq!(processes[0], processes[2]);
    assert_ne!(processes[0], processes[1]);

    let stopping = Arc::clone(&pool);
    let stopped = tokio::task::spawn_blocking(move || stopping.stop());
    stopped.await.expect("it stops");
    let is_running = |process: &i32| {
        let process = Pid::from_raw(*process).expect("not zero");
        test_kill_process(process).is_ok()
    };
    let end = async {
        while processes.iter().any(is_running) {
            tokio::task::yield_now().await;
        }
    };
    timeout(PATIENCE, end).await.expect("the processes end");
    let called = call(&pool, "one", "x", json!({})).await;
    assert!(matches!(called, Err(McpError::UnknownServer(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_that_does_not_start_is_reported() {
    for script in ["exit 1", "echo hello; exit"] {
        let pool = pool(program(script));
        let status = wait_for_status(&pool, |it| it.last_error.is_some()).await;
        let error = status.last_error.unwrap_or_default();
        assert!(
            error.starts_with("the MCP server is unavailable: "),
            "{script}: {error}"
        );
    }
    let mut missing = program("");
    if let McpConnection::Stdio(command) = &mut missing.connection {
        command.program = "/none".into();
    }
    let pool = pool(missing);
    let status = wait_for_status(&pool, |it| it.last_error.is_some()).await;
    let error = status.last_error.unwrap_or_default();
    assert!(error.contains("cannot start /none"), "{error}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn half_an_emoji_does_not_cost_the_list() {
    let script = SCRIPT.replace(r#""name":"x""#, r#""name":"x","description":"\ud83e""#);
    wait_for_tools(&pool(program(&script)), &["x"]).await;
}

/// A server of version 2026-07-28 that starts after the SDK has fallen back to `initialize`.
const SLOW_SCRIPT: &str = r#"
answer() { printf '{"jsonrpc":"2.0","id":%s,%s}\n' "$id" "$1"; }
common='"resultType":"complete","ttlMs":0,"cacheScope":"private"'
sleep 11
while read -r line; do
    id=${line#*\"id\":}; id=${id%%[,\}]*}
    case $line in
        *'"server/discover"'*) answer '"result":{'$common',"supportedVersions":["2026-07-28"],"capabilities":{"tools":{}}}' ;;
        *) answer '"error":{"code":-32600,"message":"not accepted"}' ;;
    esac
done
"#;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_program_may_start_slowly() {
    let opened = Connection::open(&program(SLOW_SCRIPT), None, &ServerSignals::default()).await;
    assert!(!opened.expect("a connection").is_legacy());
}
