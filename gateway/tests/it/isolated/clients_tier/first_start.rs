//! A node without a configuration, and the one that `tyr init` writes.

use std::path::Path;
use std::process::{Command, Output};

use crate::harness::{mock_binary, tyr_binary};

/// Runs a script with a network and a process table of its own, so that the usual ports are free.
/// `home` is its folder and that of the user.
fn run(home: &Path, script: &str) -> Output {
    let apart = ["--net", "--pid", "--fork", "--kill-child", "--mount-proc"];
    Command::new("unshare")
        .args(apart)
        .args(["bash", "-eu", "-c", script])
        .current_dir(home)
        .env_clear()
        .env("PATH", std::env::var_os("PATH").unwrap_or_default())
        .env("HOME", home)
        .env("TYR", tyr_binary())
        .env("MOCK", mock_binary())
        .output()
        .expect("unshare runs")
}

const BEGIN: &str = r#"
ip link set lo up
"$MOCK" --listen 127.0.0.1:9001 >mock.log 2>&1 &
export OPENAI_API_KEY=sk-upstream OPENAI_BASE_URL=http://127.0.0.1:9001/v1
ready() {
    for _ in $(seq 600); do
        curl --silent --fail --output /dev/null http://127.0.0.1:9090/readyz && return
        sleep 0.05
    done
    cat ./*.log >&2
    return 1
}
"#;

#[track_caller]
fn succeeds(home: &Path, script: &str) -> String {
    let output = run(home, &format!("{BEGIN}{script}"));
    let [text, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
    assert!(output.status.success(), "{text}{errors}");
    text.into_owned()
}

#[test]
fn a_node_without_a_configuration_uses_the_environment_and_keeps_its_key() {
    let home = tempfile::tempdir().expect("a folder");
    let answers = succeeds(
        home.path(),
        r#"
        "$TYR" serve >tyr.log 2>first.txt &
        ready
        sed -n '/^curl/,$p' first.txt >request.sh
        bash request.sh
        kill %2 && wait %2
        "$TYR" serve >tyr.log 2>second.txt &
        ready
        bash request.sh
        "#,
    );
    assert_eq!(answers.matches("\"choices\"").count(), 2, "{answers}");
    let read = |name: &str| std::fs::read_to_string(home.path().join(name)).expect(name);
    assert!(read("first.txt").contains("sk-tyr-"));
    let second = read("second.txt");
    assert!(
        !second.contains("sk-tyr-"),
        "the key is shown once: {second}"
    );
    assert!(second.contains(".local/share/tyr"), "{second}");
}

#[test]
fn init_writes_a_configuration_that_serves() {
    let home = tempfile::tempdir().expect("a folder");
    let answers = succeeds(
        home.path(),
        r#"
        "$TYR" init >told.txt
        "$TYR" check --resolve --strict
        "$TYR" serve >tyr.log 2>&1 &
        ready
        sed -n '/^curl/,$p' told.txt | bash
        TYR_ADMIN_TOKEN=$(grep -o 'tyr-admin-[0-9A-Za-z]*' tyr.yaml) "$TYR" cluster diagnose 2>alone.txt
        grep -q 'not part of a cluster' alone.txt
        curl --silent --fail http://127.0.0.1:9090/api/providers -H "Authorization: Bearer $(grep -o 'tyr-admin-[0-9A-Za-z]*' tyr.yaml)" \
            -d '{"name": "second", "base_url": "http://127.0.0.1:9001/v1", "allow_private_addresses": true, "keys": [{"value": "sk-2"}]}'
        grep -q pingora tyr.log && exit 1
        "$TYR" init 2>again.txt && exit 1
        grep -q 'exists already' again.txt
        "#,
    );
    assert_eq!(answers.matches("\"choices\"").count(), 1, "{answers}");
}

#[test]
fn without_a_provider_the_error_says_what_to_do() {
    let home = tempfile::tempdir().expect("a folder");
    let output = run(home.path(), "\"$TYR\" serve");
    assert_eq!(output.status.code(), Some(1));
    let errors = String::from_utf8_lossy(&output.stderr);
    for part in ["conf/tyr.yaml", "tyr init", "OPENAI_API_KEY"] {
        assert!(errors.contains(part), "{errors}");
    }
    assert_eq!(home.path().read_dir().expect("a folder").count(), 0);
}

#[test]
fn a_login_without_a_node_ends_at_once() {
    let home = tempfile::tempdir().expect("a folder");
    let output = run(home.path(), "timeout 60 \"$TYR\" login");
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(errors.contains("cannot reach the admin API"), "{errors}");
}

#[test]
fn warnings_fail_only_a_strict_check() {
    let home = tempfile::tempdir().expect("a directory");
    let warnings = succeeds(
        home.path(),
        r#"
        "$TYR" init >/dev/null
        echo 'routing_rules: [{name: a, when: team_id == "nobody", targets: [{provider: openai}]}]' >>tyr.yaml
        "$TYR" check
        "$TYR" check --strict && exit 1
        "$TYR" serve >tyr.log 2>&1 &
        ready
        kill %2 && wait %2
        cat tyr.log
        "#,
    );
    assert_eq!(
        warnings.matches("there is no team 'nobody'").count(),
        3,
        "{warnings}"
    );
}

#[test]
fn wildcards_of_both_families_listen_side_by_side() {
    let home = tempfile::tempdir().expect("a directory");
    let statuses = succeeds(
        home.path(),
        r#"
        for listen in '"0.0.0.0:8080", "[::]:8080"' '"[::]:8080"'; do
            echo "{version: 1, server: {listen: [$listen]}}" >tyr.yaml
            "$TYR" serve >tyr.log 2>&1 &
            ready
            for host in 127.0.0.1 '[::1]'; do
                curl --silent --output /dev/null --write-out '%{http_code} ' "http://$host:8080/v1/models"
            done
            kill -INT $! && wait $!
        done
        echo '{version: 1, server: {listen: ["0.0.0.0:8080", "127.0.0.1:8080"]}}' >tyr.yaml
        "$TYR" check | grep -q overlaps
        "#,
    );
    assert_eq!(statuses, "401 ".repeat(4));
}

#[test]
fn a_port_that_is_taken_during_the_start_ends_the_process() {
    let home = tempfile::tempdir().expect("a directory");
    // Both sockets can be bound. The conflict shows only when the second one begins to listen.
    let output = succeeds(
        home.path(),
        r#"
        echo '{version: 1, server: {listen: "[::]:9090", admin_listen: "127.0.0.1:9090"}}' >tyr.yaml
        timeout 60 "$TYR" serve 2>&1 || echo "status $?."
        "#,
    );
    assert!(
        output.contains("status 1.")
            && output.contains("tyr: server.listen: cannot listen on [::]:9090"),
        "{output}"
    );
}
