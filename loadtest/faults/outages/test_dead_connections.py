"""Tyr leaves an HTTP/1.1 server that loses power, and waits for one that is only busy.

These tests drop packets, so they need a network namespace of their own.
"""

import json
import os
import socket
import sys
import time
from collections.abc import Iterator
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, parse_headers
from pathlib import Path

import pytest

sys.path.insert(0, str(Path(__file__).resolve().parents[2] / "lib"))

import harness
from faulty_provider import OUTPUT, completion, filter_port
from network import run
from nodes import JSON, KEY, PATH
from scenarios import NetworkFault

pytestmark = pytest.mark.system_tier

DETECTION_SECONDS = 5
# Too short for the default of `dead_connection`, so the setting must have taken effect.
PATIENCE_SECONDS = 22
# It does not fit into the receive window of a server that is not reading.
LONG_PROMPT = "word " * 180_000
KERNEL = tuple(map(int, os.uname().release.split(".")[:2]))

CONFIGURATION = """version: 1
server: {{listen: "127.0.0.1:{data}", admin_listen: "127.0.0.1:{admin}", data_dir: data, threads: 1, shutdown_delay: 0s}}
providers:
  - name: gpu
    allow_private_addresses: true
    keys: [{{value: any}}]
    timeouts: {{dead_connection: {seconds}s}}
    endpoints:
      - {{base_url: "http://127.0.0.1:{first}/v1"}}
      - {{base_url: "http://127.0.0.1:{second}/v1", priority: 2}}
models: [{{name: local, provider: gpu, price: free}}]
virtual_keys: [{{name: test, value: {key}, providers: [{{name: gpu}}]}}]
"""


@dataclass
class Link:
    """A client of Tyr, and the first server's end of a connection that Tyr keeps."""

    client: HTTPConnection
    server: socket.socket

    def respond(self) -> None:
        with self.server.makefile("rb") as request:
            request.readline()
            request.read(int(parse_headers(request)["content-length"]))
        body = completion("message", OUTPUT, "stop")
        head = f"HTTP/1.1 200 OK\r\ncontent-type: application/json\r\ncontent-length: {len(body)}"
        self.server.sendall(f"{head}\r\n\r\n{body}".encode())

    def stay_busy(self, seconds: float) -> None:
        """Leaves the next request unread for this long."""
        self.server.recv(1, socket.MSG_PEEK)
        time.sleep(seconds)

    def lose_power(self) -> None:
        filter_port(self.server.getsockname()[1], NetworkFault.SILENCE, True)

    def served_by(self) -> str:
        response = self.client.getresponse()
        body = response.read().decode()
        assert response.status == 200, body
        return "first" if OUTPUT in body else "second"


def send(client: HTTPConnection, prompt: str) -> None:
    body = {"model": "local", "messages": [{"role": "user", "content": prompt}]}
    client.request("POST", PATH, json.dumps(body), JSON | {"x-tyr-key": KEY})


@pytest.fixture
def link(tmp_path: Path) -> Iterator[Link]:
    run("ip link set lo up")
    ports = {name: harness.free_port() for name in ("data", "admin", "first")}
    client = HTTPConnection("127.0.0.1", ports["data"], timeout=PATIENCE_SECONDS)
    with (
        harness.Processes(tmp_path) as processes,
        socket.create_server(("127.0.0.1", ports["first"])) as listener,
        closing(client),
    ):
        listener.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 65_536)
        listener.settimeout(PATIENCE_SECONDS)
        _, ports["second"] = harness.start_mock(processes, "dev")
        text = CONFIGURATION.format(**ports, key=KEY, seconds=DETECTION_SECONDS)
        (tmp_path / "tyr.yaml").write_text(text)
        command = [harness.binary("tyr", "dev"), "serve", "--conf", "tyr.yaml"]
        processes.start("tyr", command, ports["admin"], "/readyz", seconds=60)
        send(client, "hi")
        with listener.accept()[0] as server:
            server.settimeout(PATIENCE_SECONDS)
            link = Link(client, server)
            link.respond()
            assert link.served_by() == "first"
            yield link


each_prompt = pytest.mark.parametrize(
    "prompt", ["hi", LONG_PROMPT], ids=["short", "long"]
)


@each_prompt
def test_power_loss_before_the_request(link: Link, prompt: str) -> None:
    link.lose_power()
    send(link.client, prompt)
    assert link.served_by() == "second"


@each_prompt
def test_power_loss_while_the_server_is_busy(link: Link, prompt: str) -> None:
    send(link.client, prompt)
    link.stay_busy(1)
    link.lose_power()
    assert link.served_by() == "second"


@each_prompt
def test_a_busy_server_keeps_its_request(link: Link, prompt: str) -> None:
    if prompt == LONG_PROMPT and KERNEL < (6, 2):
        pytest.skip("Tyr cannot read the window before Linux 6.2")
    send(link.client, prompt)
    link.stay_busy(3 * DETECTION_SECONDS)
    link.respond()
    assert link.served_by() == "first"
