"""systemd_nodes.py FOLDER: upgrades three machines as docs/upgrades.md says. FOLDER has old.deb and the new package."""

import json
import os
import re
import socket
import subprocess
import sys
import textwrap
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from http.client import HTTPConnection
from pathlib import Path

import fleet
from machines import Machine
from programs import ROOT, eventually

DELAY = 2
CLIENTS = ("127.0.0.1", 80)

# All nodes have the same files. JSON is YAML.
CONFIGURATION = {
    "version": 1,
    "server": {
        "listen": "0.0.0.0:8080",
        "health_listen": "0.0.0.0:9091",
        "shutdown_delay": f"{DELAY}s",
    },
    "store": {"type": "postgres", "url": "env.TYR_POSTGRES_URL"},
    "cluster": {
        "enabled": True,
        "secret": "env.TYR_CLUSTER_SECRET",
        "peers": [f"{address}:10101" for address in fleet.ADDRESSES],
        "gossip": {"bind": "0.0.0.0"},
    },
    **fleet.ENTITIES,
}
ENVIRONMENT = f"""
TYR_POSTGRES_URL=postgres://postgres@{fleet.GATEWAY}/tyr?sslmode=disable
TYR_CLUSTER_SECRET=a-secret-of-32-or-more-characters-0001
"""


def recipe() -> str:
    """The commands of the manual for one node."""
    page = (ROOT / "docs/upgrades.md").read_text()
    _, _, section = page.partition("\n## With systemd\n")
    found = re.search(r"^( *)```sh\n(.*?)^\1```", section, re.DOTALL | re.MULTILINE)
    assert found
    return textwrap.dedent(found[2])


def install(machine: Machine) -> None:
    machine.run("dpkg --install old.deb")
    machine.run(f"cat >/etc/tyr/tyr.yaml <<'END'\n{json.dumps(CONFIGURATION)}\nEND")
    machine.run(f"cat >/etc/tyr/environment <<'END'{ENVIRONMENT}END")
    machine.run("systemctl enable --now tyr")


def start_balancer() -> None:
    """HAProxy with the file of the manual. It checks nodes more often, because they stop sooner."""
    text = (ROOT / "conf/haproxy.cfg").read_text()
    assert "inter 2s" in text
    Path("/run/haproxy.cfg").write_text(text.replace("inter 2s", "inter 300ms"))
    with Path("/run/haproxy.log").open("w") as log:
        command = ["haproxy", "-db", "-f", "/run/haproxy.cfg"]
        subprocess.Popen(command, stdout=log, stderr=log)
    eventually("HAProxy listens", lambda: socket.socket().connect_ex(CLIENTS) == 0)


def main(folder: Path) -> None:
    fleet.start_servers()
    with Path("/etc/hosts").open("a") as hosts, ExitStack() as ends:
        machines = {}
        for number, address in enumerate(fleet.ADDRESSES, 1):
            hosts.write(f"{address} tyr-{number}\n")
            hosts.flush()
            fleet.network(f"add_host tyr-{number} {address}")
            machine = Machine(f"tyr-{number}", folder, f"tyr-{number}")
            ends.callback(machine.end)
            machines[address] = machine
        with ThreadPoolExecutor() as pool:
            list(pool.map(install, machines.values()))
        fleet.await_cluster()
        start_balancer()

        def upgrade(address: str) -> None:
            machine = machines[address]
            machine.run(f"cd /root; ln -s /srv/tyr_*.deb .\n{recipe()}")
            process = "$(systemctl show --property MainPID --value tyr)"
            program = machine.run(f"readlink /proc/{process}/exe")
            assert program == "/usr/bin/tyr"  # "(deleted)" follows if it is the old one

        def connect() -> HTTPConnection:
            return HTTPConnection(*CLIENTS, timeout=30)

        fleet.upgrade_under_load(connect, fleet.ADDRESSES, DELAY, upgrade)


if __name__ == "__main__":
    os.umask(0o022)
    main(Path(sys.argv[1]))
