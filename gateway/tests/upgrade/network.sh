#!/usr/bin/env bash
# Functions that set up hosts on a bridge, and a Postgres for them.
# They run in namespaces made by the caller: unshare --net --mount --pid.
set -euo pipefail
gateway=10.1.0.254

# start_network COUNT: a bridge for hosts with the addresses 10.1.0.1 and so on, and a /run of its own.
start_network() {
    local host
    mount -t tmpfs none /run
    ip link set lo up
    ip link add hosts type bridge
    ip address add "$gateway/24" dev hosts
    ip link set hosts up
    {
        echo "127.0.0.1 localhost"
        echo "$gateway postgres"
        for ((host = 1; host <= $1; host++)); do
            echo "10.1.0.$host tyr-headless"
        done
    } >/run/hosts
    mount --bind /run/hosts /etc/hosts
}

start_postgres() {
    local bin user=(setpriv --reuid=postgres --regid=postgres --init-groups)
    bin=$(compgen -G '/usr/lib/postgresql/*/bin' | sort -V | tail -n 1)
    install -d -o postgres /run/postgres
    cd /run/postgres
    "${user[@]}" "$bin/initdb" -D data --auth=trust --no-sync --encoding=UTF8 --locale=C.UTF-8 >/dev/null
    echo "host all all 10.1.0.0/24 trust" >>data/pg_hba.conf
    "${user[@]}" "$bin/postgres" -D data -h "$gateway" -k /run/postgres >log 2>&1 &
    eventually "$bin/createdb" -h "$gateway" -U postgres tyr
}

# eventually COMMAND...: repeats a command until it succeeds, for 60 s at most.
eventually() {
    local deadline=$((SECONDS + 60))
    until "$@" 2>/run/error; do
        if [ "$SECONDS" -ge "$deadline" ]; then
            cat /run/error /run/*.log >&2
            exit 1
        fi
        sleep 0.1
    done
}

# add_host NAME ADDRESS: a network namespace on the bridge.
add_host() {
    ip netns add "$1"
    ip link add "$1" type veth peer name eth0 netns "$1"
    ip link set "$1" master hosts up
    ip -n "$1" link set lo up
    ip -n "$1" link set eth0 up
    ip -n "$1" address add "$2/24" dev eth0
    ip -n "$1" route add default via "$gateway"
}
