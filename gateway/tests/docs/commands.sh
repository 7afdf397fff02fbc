# shellcheck shell=bash
# What the commands of the documentation do in a test. Sourced by the shell that runs a page.
#
# A page is run from top to bottom. A reader leaves servers running and goes on in another terminal, so here a
# server returns once it is ready, and starting it again ends the one before. All of them end with the page.

state=$PWD/.state
company=${BASH_SOURCE[0]%/*}/company.py

set -eEuo pipefail
trap 'failed "$BASH_COMMAND"' ERR

# Names the line of the page at which a command failed.
failed() {
    local frame
    for frame in "${!BASH_SOURCE[@]}"; do
        case ${BASH_SOURCE[frame]} in
            "$state"/*)
                echo "${BASH_SOURCE[frame]#"$state"/*/}:${BASH_LINENO[frame - 1]}: failed: $1" >&2
                exit 1
                ;;
        esac
    done
}

# save BLOCK FILE: writes a sample to the file that its first line names. Sections without a `version` replace those of
# the file that is there.
save() {
    local sections
    if [ -e "$2" ] && ! grep -q '^version:' "$1"; then
        sections=$(sed -n 's/^\([a-z_]*\):.*/\1/p' "$1" | paste -sd '|')
        awk -v replaced="^($sections):" '/^[a-z]/ { skip = $0 ~ replaced } !skip' "$2" >"$state/rest"
        cat "$state/rest" "$1" >"$2"
    else
        cp "$1" "$2"
    fi
}

# start NAME TEXT COMMAND...: runs a server; returns once it has printed TEXT.
start() {
    local name=$1 text=$2 deadline=$((SECONDS + 40))
    shift 2
    stop "$name"
    : >"$state/$name.log"
    "$@" </dev/null >"$state/$name.log" 2>&1 &
    local pid=$!
    echo "$pid" >"$state/$name.pid"
    until grep -qe "$text" "$state/$name.log"; do
        if ! kill -0 "$pid" 2>/dev/null || [ "$SECONDS" -ge "$deadline" ]; then
            echo "$name is not ready:" >&2
            tail -n 20 "$state/$name.log" >&2
            return 1
        fi
        sleep 0.01
    done
}

# stop NAME: ends the server of this name, if there is one. The test bounds the wait.
stop() {
    local pid
    pid=$(cat "$state/$1.pid" 2>/dev/null) || return 0
    kill -INT "$pid" 2>/dev/null || return 0
}

# The reader's LiteLLM has a database with one key.
create_litellm_database() {
    sudo -u postgres createdb litellm
    sudo -u postgres psql -d litellm -c "CREATE TABLE \"LiteLLM_VerificationToken\" AS
        SELECT repeat('a', 64) AS token, 10 AS max_budget, 4 AS spend"
}

tyr() {
    case "$*" in "import litellm "*" --database "*) create_litellm_database >&2 ;; esac
    case "$*" in "apply --conf company.yaml "*) with_company company.yaml ;; esac
    if [ "$1" = login ]; then
        login "$@"
        return
    fi
    if [ "$1" != serve ]; then
        "$TYR_BIN" "$@"
        return
    fi
    case " $* " in *" conf/site.yaml "*) start site 'connected to the hub' "$TYR_BIN" "$@" && return ;; esac
    case " $* " in *" --upgrade "*) mv "$state/tyr.pid" "$state/replaced.pid" ;; esac # both run for a while
    with_mock "$(sed -E 's/.*--conf ([^ ]+).*/\1/' <<<"$*")"
    start tyr '"message":"ready"' "$TYR_BIN" "$@" || return
    TYR_PID=$(sed -nE '/"message":"ready"/s/.*"pid":([0-9]+).*/\1/p' "$state/tyr.log")
    export TYR_PID
}

# with_mock FILE: puts the mock provider in place of every provider of a configuration.
with_mock() {
    local own='base_url: http://127.0.0.1:9001' allow='allow_private_addresses: true'
    sed -Ei -e "s#^( *)base_url: https://.*#\1$own\n\1$allow#" -e "s#base_url: https://[^ ,}]+#$own, $allow#" "$1"
    if grep -E '^[^#]*https://' "$1" >&2; then
        echo "$1: this address is not on the machine" >&2
        return 1
    fi
}

# with_company FILE: puts the stand-ins of company.py in place of the issuer and the webhooks of a configuration.
with_company() {
    local own=http://127.0.0.1:9100 allow='allow_private_addresses: true'
    grep -qE '^ *(issuer|webhook): (https://|env\.)' "$1" || return 0
    sed -Ei -e "s#^( *)issuer: https://.*#\1issuer: $own\n\1$allow#" \
        -e "s#^( *)webhook: env\..*#\1webhook: $own/webhook\n\1$allow#" "$1"
    [ -e "$state/company.pid" ] || start company 'listening on' python3 "$company" serve
}

# Runs `tyr login` with a browser. The time limit ends the command if the browser fails.
login() { timeout 30 "$TYR_BIN" "$@" 2>&1 | python3 "$company" browse; }

# Waits for the webhook's first message, and prints all that it has received.
webhook_messages() {
    local deadline=$((SECONDS + 45))
    until grep '^message: ' "$state/company.log"; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            echo "the webhook has received no message" >&2
            return 1
        fi
        sleep 0.1
    done
}

# A reader is slow enough for the node to have stopped before the next command.
kill() {
    builtin kill "$@" || return
    [ "$1" != -INT ] || while builtin kill -0 "$2" 2>/dev/null; do sleep 0.01; done
}

mock-llm() { start mock-llm 'listening on' "$MOCK_BIN" "$@"; }

# The Python of the tests has the packages, so a virtual environment stays empty.
python3() {
    case "$*" in
        "-m venv "*) install -D /dev/null "$3/bin/activate" ;;
        *) command python3 "$@" ;;
    esac
}

# A refused request fails, unless the command prints the status for the reader.
curl() {
    case " $* " in
        *" -i "* | *" -w "*) command curl "$@" ;;
        *) command curl --silent --show-error --fail-with-body "$@" ;;
    esac
}

# Postgres starts when a page first acts as its administrator.
sudo() {
    case "$*" in
        "systemctl stop tyr") stop replaced && stop tyr && return ;;
        "-u postgres "*) shift 2 ;;
        *) return 0 ;; # changes the machine
    esac
    export PGHOST=127.0.0.1 PGUSER=postgres
    [ -e "$state/postgres.pid" ] || start_postgres
    "$@"
}

start_postgres() {
    local bin data=/var/lib/postgresql/page user=(setpriv --reuid=postgres --regid=postgres --init-groups)
    bin=$(compgen -G '/usr/lib/postgresql/*/bin' | sort -V | tail -n 1)
    mount -t tmpfs none /var/lib/postgresql # seen by this page only
    [ "$(id -u)" -eq 0 ] || user=() # only root must become another user
    "${user[@]}" mkdir "$data"
    (cd "$data" && "${user[@]}" "$bin/initdb" -D "$data" -U postgres --auth=trust --no-sync --encoding=UTF8 --locale=C.UTF-8) >/dev/null
    start postgres 'ready to accept connections' "${user[@]}" "$bin/postgres" -D "$data" -h 127.0.0.1 -k ''
}

# `make run` and `make cluster` run as they are, less the build.
make() {
    case $1 in
        run) mock-llm --listen 127.0.0.1:9001 && tyr serve --conf conf/quickstart.yaml ;;
        cluster)
            with_company conf/cluster.yaml
            stop tyr && stop mock-llm && start cluster 'Three nodes share one limit' scripts/dev/cluster
            ;;
    esac
}

# The commands below do not run in a test, for the reason beside them. The same holds for the programs in scripts/ and
# loadtest/, which build or measure for minutes. The test checks that the files, make targets and flags they name exist.
apt-get() { :; }   # changes the machine
systemctl() { :; } # changes the machine
pip() { :; }       # downloads packages
cargo() { :; }     # builds for minutes
docker() { :; }    # needs images
kubectl() { :; }   # needs a cluster of machines
helm() { :; }      # runs in tests/kubernetes
k6() { :; }        # runs in tests/kubernetes and loadtest/tests
