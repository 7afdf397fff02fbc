"""Starts three nodes, the mock provider, and each load balancer with its file in `conf/`.

The nodes have addresses of their own on the loopback interface, and the same ports. So only names and ports are replaced
in a file, and the times that a restart depends on: they are shorter, like `server.shutdown_delay` of the nodes.
"""

import json
import os
import random
import re
import socket
import subprocess
import sysconfig
import time
import urllib.request
from collections.abc import Callable
from pathlib import Path
from typing import Any, Self, TypeVar

ROOT = Path(__file__).resolve().parents[3]
KEY = "sk-tyr-balancers-0000000001"
NODES = {"tyr-1": "127.0.0.11", "tyr-2": "127.0.0.12", "tyr-3": "127.0.0.13"}

T = TypeVar("T")


def eventually(what: str, condition: Callable[[], T], seconds: float = 30) -> T:
    """Polls until `condition` returns something true, and returns that."""
    deadline = time.monotonic() + seconds
    while not (value := condition()):
        assert time.monotonic() < deadline, f"not within {seconds} s: {what}"
        time.sleep(0.02)
    return value


# Below the range of outgoing connections, so that a node finds its port free after a restart.
UNUSED = iter(random.sample(range(20_000, 32_000), 1_000))


def free_port() -> int:
    """A port that is free on every address."""
    for port in UNUSED:
        with socket.socket() as probe:
            try:
                probe.bind(("", port))
            except OSError:
                continue
            return port
    raise AssertionError("no port is free")


def binary(variable: str, name: str) -> Path:
    """The binary under test: from the environment, else the debug build."""
    built = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target"), "debug", name)
    path = Path(os.environ.get(variable) or built)
    assert path.exists(), f"{path} is missing: build it, or set {variable}"
    return path.resolve()


def get(url: str) -> str | None:
    """The body of a good answer."""
    try:
        with urllib.request.urlopen(url, timeout=5) as answer:
            body: bytes = answer.read()
            return body.decode()
    except OSError:
        return None


class Program:
    """A program that can be started again. Its output is in a file."""

    def __init__(self, folder: Path, *command: str | Path) -> None:
        self.command = [str(word) for word in command]
        self.log = folder / "log"
        self.start()

    def start(self) -> None:
        with self.log.open("ab") as log:
            self.child = subprocess.Popen(
                self.command, stdin=subprocess.DEVNULL, stdout=log, stderr=log
            )

    def await_ready(self, ready: Callable[[], object]) -> None:
        def alive_and_ready() -> bool:
            text = self.log.read_text(errors="replace")
            assert self.child.poll() is None, f"{self.command} ended:\n{text}"
            return bool(ready())

        eventually(f"{self.command} is ready", alive_and_ready)

    def stop(self) -> None:
        """Ends it with SIGTERM."""
        self.child.terminate()
        assert self.child.wait(60) == 0, self.log.read_text(errors="replace")

    def kill(self) -> None:
        self.child.kill()
        self.child.wait()


class Mock(Program):
    """The mock provider."""

    def __init__(self, folder: Path) -> None:
        self.url = f"http://127.0.0.1:{free_port()}"
        listen = self.url.removeprefix("http://")
        super().__init__(folder, binary("MOCK_BIN", "mock-llm"), "--listen", listen)
        self.await_ready(self.stats)

    def stats(self) -> dict[str, Any]:
        stats: dict[str, Any] = json.loads(get(f"{self.url}/mock/stats") or "{}")
        return stats


class Node(Program):
    """A node of Tyr."""

    def __init__(
        self, folder: Path, address: str, port: int, health: int, mock: Mock
    ) -> None:
        self.address, self.port = address, port
        self.health = f"http://{address}:{health}"
        self.admin = f"{address}:{free_port()}"
        (folder / "tyr.yaml").write_text(
            f"""version: 1
server:
  listen: {address}:{port}
  health_listen: {address}:{health}
  admin_listen: {self.admin}
  data_dir: {folder}/data
  shutdown_delay: 2s
  trusted_proxies: [127.0.0.1]
admin: {{tokens: [{{name: test, role: admin, value: {KEY}}}]}}
store: {{type: sqlite, path: {folder}/tyr.db}}
providers:
  - name: mock
    kind: openai
    base_url: {mock.url}/v1
    allow_private_addresses: true
    forward_headers: [x-mock]
    keys: [{{name: main, value: any}}]
models: [{{name: model, provider: mock, price: free}}]
virtual_keys: [{{name: test, value: {KEY}, providers: [{{name: mock}}]}}]
"""
        )
        tyr = binary("TYR_BIN", "tyr")
        super().__init__(folder, tyr, "serve", "--conf", folder / "tyr.yaml")

    def is_ready(self) -> bool:
        return get(f"{self.health}/readyz") is not None

    def drain(self) -> None:
        """Makes it fail the check, while it still accepts requests."""
        headers = {"authorization": f"Bearer {KEY}"}
        url = f"http://{self.admin}/api/drain"
        request = urllib.request.Request(url, method="POST", headers=headers)
        urllib.request.urlopen(request, timeout=5).close()

    def requests(self) -> int:
        """How many requests it has completed."""
        lines = (get(f"{self.health}/metrics") or "").splitlines()
        counts = [line for line in lines if line.startswith("tyr_requests_total{")]
        return sum(int(line.rpartition(" ")[2]) for line in counts)


def connections(nodes: list[Node]) -> set[frozenset[str]]:
    """The connections to the nodes' data ports, also those that closed within the last minute."""
    ends = {
        f"{socket.inet_aton(node.address)[::-1].hex()}:{node.port:04x}".upper()
        for node in nodes
    }
    table = Path("/proc/net/tcp").read_text()
    pairs = re.findall(r" (\w+:\w+) (\w+:\w+) ", table)
    return {frozenset(pair) for pair in pairs if not ends.isdisjoint(pair)}


# What each file says, and what it says in a test.
CHANGES = {
    "haproxy.cfg": {"bind :80\n": "bind 127.0.0.1:PORT\n", "inter 2s": "inter 200ms"},
    "nginx.conf": {
        "listen 80;": "listen 127.0.0.1:PORT;",
        "fail_timeout=5s": "fail_timeout=1s",
    },
    "envoy.yml": {
        "address: 0.0.0.0, port_value: 80}": "address: 127.0.0.1, port_value: PORT}",
        "interval: 2s": "interval: 0.2s",
    },
}


class Balancer(Program):
    """A load balancer in front of the nodes."""

    def end(self) -> None:
        # The workers of nginx outlive a master that is killed.
        self.child.terminate()
        self.child.wait(30)

    @classmethod
    def on_free_port(cls, folder: Path, sample: str, port: int, health: int) -> Self:
        """Starts it in front of `NODES`, which have these ports."""
        own_port = free_port()
        text = (ROOT / "conf" / sample).read_text()
        changes = {**CHANGES[sample], "8080": str(port), "9091": str(health), **NODES}
        for old in [*CHANGES[sample], *NODES]:
            assert old in text, f"{sample} has no {old}"
        text = re.sub("|".join(changes), lambda found: changes[found[0]], text)
        return cls(folder, sample, text.replace("PORT", str(own_port)), own_port)

    def __init__(self, folder: Path, sample: str, text: str, port: int) -> None:
        self.port = port
        file = folder / sample
        file.write_text(text)
        commands: dict[str, list[str | Path]] = {
            "haproxy.cfg": ["haproxy", "-db", "-f", file],
            "nginx.conf": [
                *("nginx", "-p", folder, "-e", "stderr", "-c", file),
                *("-g", f"daemon off; pid {folder}/pid;"),
            ],
            "envoy.yml": [
                Path(sysconfig.get_path("scripts"), "envoy"),
                *("--disable-hot-restart", "-c", file),
            ],
        }
        super().__init__(folder, *commands[sample])
