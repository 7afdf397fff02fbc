"""What the upgrades with systemd and Kubernetes have in common: a network with a Postgres, the mock provider, and clients that never pause."""

import json
import subprocess
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from http.client import HTTPConnection, HTTPException
from pathlib import Path

from programs import KEY, ROOT, binary, eventually, get

NETWORK = ROOT / "gateway/tests/upgrade/network.sh"
GATEWAY = "10.1.0.254"
ADDRESSES = ["10.1.0.1", "10.1.0.2", "10.1.0.3"]

# What the configuration of a node has, beside the sections that its installation decides.
ENTITIES = {
    "providers": [
        {
            "name": "mock",
            "kind": "openai",
            "base_url": f"http://{GATEWAY}:9001/v1",
            "allow_private_addresses": True,
            "keys": [{"name": "main", "value": "any"}],
        }
    ],
    "models": [{"name": "model", "provider": "mock", "price": "free"}],
    "virtual_keys": [{"name": "test", "value": KEY, "providers": [{"name": "mock"}]}],
}


def network(script: str) -> None:
    """Runs a script with the functions of network.sh."""
    command = ["bash", "-c", f"source {NETWORK}; {script}"]
    subprocess.run(command, check=True, stdin=subprocess.DEVNULL, timeout=60)


def start_servers() -> None:
    """Everything but the nodes."""
    network(f"start_network {len(ADDRESSES)}; start_postgres >/run/postgres.log")
    mock = [str(binary("MOCK_BIN", "mock-llm")), "--listen", f"{GATEWAY}:9001"]
    with Path("/run/mock.log").open("w") as log:
        subprocess.Popen(mock, stdout=log, stderr=log)
    eventually("the provider", lambda: get(f"http://{GATEWAY}:9001/mock/stats"))


def await_cluster() -> None:
    """Waits until every node is ready and reaches the other two."""

    def is_complete(address: str) -> bool:
        metrics = get(f"http://{address}:9091/metrics") or ""
        ready = get(f"http://{address}:9091/readyz")
        return ready is not None and 'tyr_cluster_members{state="up"} 3\n' in metrics

    eventually("the cluster is complete", lambda: all(map(is_complete, ADDRESSES)))


class Client(threading.Thread):
    """Sends one request after the other. `connect` opens a connection when there is none."""

    def __init__(
        self,
        connect: Callable[[], HTTPConnection],
        stream: float = 0,
        keep: bool = True,
    ) -> None:
        """With `stream`, answers are streams of so many seconds. `keep` uses a connection until the server closes it."""
        super().__init__(daemon=True)
        self.connect, self.stream, self.keep = connect, stream, keep
        self.begun, self.last = threading.Event(), threading.Event()
        self.served, self.faults = 0, list[str]()
        self.start()
        assert self.begun.wait(30), f"no answer: {self.faults}"

    def run(self) -> None:
        connection = self.connect()
        while not self.last.is_set():
            if connection.sock is None:
                connection = self.connect()
            try:
                self.request(connection)
            except (OSError, HTTPException) as error:
                self.faults.append(repr(error))
                connection.close()
            if not self.keep:
                connection.close()

    def request(self, connection: HTTPConnection) -> None:
        message = {"role": "user", "content": "hello"}
        body = {"model": "model", "messages": [message], "stream": self.stream > 0}
        tokens = f"tokens={self.stream * 10:.0f} token_ms=100"
        body["metadata"] = {"mock": tokens if self.stream else "tokens=2 ttft=100"}
        headers = {"authorization": f"Bearer {KEY}"}
        connection.request("POST", "/v1/chat/completions", json.dumps(body), headers)
        answer = connection.getresponse()
        text = answer.readline()
        self.begun.set()
        text += answer.read()
        end = b"data: [DONE]\n\n" if self.stream else b"}"
        if answer.status == 200 and text.endswith(end) and b'"error"' not in text:
            self.served += 1
        else:
            self.faults.append(f"{answer.status} {text[-500:]!r}")

    def finish(self) -> int:
        """Returns how many requests were served, once the present one has ended. None may have failed."""
        self.last.set()
        self.join(60)
        assert not self.is_alive(), "a request does not end"
        assert self.faults == [], self.faults
        return self.served


def stream_during_stop(address: str, delay: float) -> None:
    """Sends a request to a node that stops, before its port closes. The answer is a stream that ends after that."""
    readyz = f"http://{address}:9091/readyz"
    eventually("the node stops", lambda: get(readyz) is None, seconds=60)
    client = Client(partial(HTTPConnection, address, 8080, timeout=30), delay + 1)
    client.last.set()
    assert client.finish() == 1


def upgrade_under_load(
    connect: Callable[[], HTTPConnection],
    addresses: list[str],
    delay: float,
    upgrade: Callable[[str], None],
) -> None:
    """Upgrades one node after the other. No request may fail, and no stream may be cut.

    `delay` is server.shutdown_delay in seconds. Streams last longer.
    """
    unary = [Client(connect, keep=keep) for keep in (True, True, False, False)]
    streams = [Client(connect, stream=delay + 1) for _ in range(4)]
    with ThreadPoolExecutor() as pool:
        for address in addresses:
            stream = pool.submit(stream_during_stop, address, delay)
            upgrade(address)
            stream.result()
    assert sum(client.finish() for client in unary) > 100
    assert sum(client.finish() for client in streams) > len(streams)
