#!/usr/bin/env bash
# What the scripts of the four tiers of tests share. CONTRIBUTING.md describes the tiers.

# Python, Node.js and npm at pinned versions, and servers that Debian keeps off the PATH of users.
export PATH="$PWD/.cache/venv/bin:$PATH:/usr/sbin:/sbin:$PWD/.cache/tools/bin:$PWD/.cache/ollama/bin"
# The same commit gets the same result. The scheduled run of CI tries new seeds.
export PROPTEST_RNG_SEED="${PROPTEST_RNG_SEED:-1}"
# Tests provoke errors and panics, and a backtrace of such a large program is slow.
export RUST_BACKTRACE=0
# The tests of one process together open more than the usual 1,024 files.
ulimit -n "$(ulimit -Hn)"

results=$(mktemp -d)
trap 'rm -r "$results"' EXIT

# Without --workspace, cargo would select other features and build again.
CARGO_TEST=(cargo test --workspace --locked --no-fail-fast)
PYTEST=(python -m pytest -q -rfEs)

# Builds the programs and tests. TYR_BIN and MOCK_BIN, when set, replace the programs.
build() {
    local TIMEFORMAT="==> building: %0R s, CPU %0U + %0S s" built
    time "${CARGO_TEST[@]}" --tests --no-run
    built=$(realpath "${CARGO_TARGET_DIR:-target}/debug")
    export TYR_BIN="${TYR_BIN:-$built/tyr}" MOCK_BIN="${MOCK_BIN:-$built/mock-llm}"
}

# suite NAME COMMAND...: runs the command, and goes on if it fails.
suite() {
    local name=$1 TIMEFORMAT="==> $1: %0R s, CPU %0U + %0S s"
    shift
    echo "==> $name"
    (time "$@") 2>&1 | tee "$(mktemp -p "$results" --suffix .log)" || echo "FAILED: $name" >>"$results/failed"
}

# python_suite NAME ARGUMENT...
python_suite() {
    suite "$1" "${PYTEST[@]}" "${@:2}"
}

# in_background COMMAND...: runs suites beside others. `await_background` prints their output.
in_background() {
    "$@" >"$(mktemp -p "$results" --suffix .held)" &
}

await_background() {
    wait
    find "$results" -name '*.held' -exec cat {} \; -delete
}

# finish [LINE...]: prints the count of all suites and these lines, and fails if a suite has failed.
finish() {
    await_background
    echo
    [ ! -e "$results/failed" ] || cat "$results/failed"
    scripts/count-results "$results"/*.log
    printf '%s\n' "$@"
    [ ! -e "$results/failed" ]
}
