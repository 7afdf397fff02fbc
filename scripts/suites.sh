#!/usr/bin/env bash
# Runs test suites side by side. `scripts/test` and `scripts/test-system` source it.

# Python, Node.js and npm at pinned versions, and servers that Debian keeps off the PATH of users.
export PATH="$PWD/.cache/venv/bin:$PATH:/usr/sbin:/sbin:$PWD/.cache/tools/bin:$PWD/.cache/ollama/bin"

results=$(mktemp -d)
trap 'rm -r "$results"' EXIT

# Tests that take minutes, or need large outside programs: Chromium, nginx, HAProxy, Consul, Claude Code, Codex and the previous release.
export SYSTEM_RUST=(a_person_signs_in_with_a_browser fleet::console:: fleet::haproxy:: fleet::discovery::consul_ fleet::sites::balancers:: fleet::sites::link:: fleet::sites::offline:: fleet::sites::previous_release:: overview::browser_)
SYSTEM_RUST+=(fleet::alerts::failures_on_a_follower_ fleet::sites::operations::webhooks_ fleet::sites::rotation::content_of_the_previous_release)
SYSTEM_RUST+=(guided_forms::in_a_browser apply_watch::rollback_in_a_browser fleet::sites::applies::)
export SYSTEM_PYTHON=(gateway/tests/sdk/agents gateway/tests/sdk/translation/test_coding_agents.py)

# Builds the programs and tests. TYR_BIN and MOCK_BIN, when set, replace the programs.
build() {
    local TIMEFORMAT="==> building: %0R s, CPU %0U + %0S s" built
    time cargo test --workspace --all-targets --locked --no-run
    built=$(realpath "${CARGO_TARGET_DIR:-target}/debug")
    export TYR_BIN="${TYR_BIN:-$built/tyr}" MOCK_BIN="${MOCK_BIN:-$built/mock-llm}"
}

# suite NAME COMMAND...: prints the output in one piece when the command has ended.
suite() {
    local name=$1 log TIMEFORMAT="==> $1: %0R s, CPU %0U + %0S s"
    shift
    log=$(mktemp -p "$results")
    echo "==> $name"
    (time "$@") >"$log" 2>&1 || echo "FAILED: $name" >>"$results/failed"
    flock "$results" cat "$log"
}

# python_suite NAME ARGUMENT...
python_suite() {
    suite "$1" python -m pytest -q -rfEs -p no:cacheprovider "${@:2}"
}

# isolated_suite NAME ARGUMENT...: a Python suite with a network, mounts and processes of its own.
isolated_suite() {
    suite "$1" unshare --net --mount-proc --pid --fork --kill-child python -m pytest -q -rfEs -p no:cacheprovider "${@:2}"
}

# Waits for all suites, and fails if one of them has failed.
finish() {
    wait
    [ ! -e "$results/skipped" ] || cat "$results/skipped"
    if [ -e "$results/failed" ]; then
        cat "$results/failed" >&2
        exit 1
    fi
    echo "==> every suite passed"
}
