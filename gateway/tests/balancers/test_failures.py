"""Several nodes fail behind each load balancer of `conf/`. Needs root, and namespaces of its own.

The files keep their names, ports and times. Only the list of nodes is longer.
"""

import contextlib
import http.client
import os
import re
import subprocess
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from pathlib import Path

import pytest
from programs import ROOT, Balancer, Mock, Node, eventually
from test_balancers import SAMPLES, Client, serves

ADDRESSES = {f"tyr-{number}": f"127.0.0.1{number}" for number in range(1, 8)}
Start = Callable[[str, int], tuple[Balancer, list[Node]]]
THIRD_NODE = r"(?m)^ *server tyr-3.*\n|^ *- endpoint:\n.*tyr-3.*\n.*\n"


@pytest.fixture(scope="module", autouse=True)
def machine(tmp_path_factory: pytest.TempPathFactory) -> None:
    assert os.getpid() == 1, "run it in `unshare --net --mount-proc --pid --fork`"
    subprocess.run(["ip", "link", "set", "lo", "up"], check=True)
    hosts = tmp_path_factory.mktemp("etc") / "hosts"
    hosts.write_text("".join(f"{at} {name}\n" for name, at in ADDRESSES.items()))
    subprocess.run(["mount", "--bind", hosts, "/etc/hosts"], check=True)


@contextlib.contextmanager
def kernel_settings(text: str) -> Iterator[None]:
    """Applies a file of sysctl.d to this network namespace."""
    settings = re.findall(r"(?m)^(net\.\S+) = (\d+)$", text)
    files = {Path("/proc/sys", name.replace(".", "/")): it for name, it in settings}
    before = {file: file.read_text() for file in files}
    for file, value in files.items():
        file.write_text(value)
    try:
        yield
    finally:
        for file, value in before.items():
            file.write_text(value)


@contextlib.contextmanager
def power_off(nodes: list[Node]) -> Iterator[None]:
    """Kills nodes so that nothing closes their connections."""
    addresses = ", ".join(node.address for node in nodes)
    rules = f"ip saddr {{ {addresses} }} drop; ip daddr {{ {addresses} }} drop;"
    chain = f"chain off {{ type filter hook input priority 0; {rules} }};"
    table = f"table ip power {{ {chain} }}\n"
    subprocess.run(["nft", "-f", "-"], input=table, text=True, check=True)
    try:
        for node in nodes:
            node.kill()
        yield
    finally:
        subprocess.run(["nft", "delete", "table", "ip", "power"], check=True)


@pytest.fixture
def start(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Start]:
    """Starts nodes behind a load balancer, and waits until each has served."""
    with contextlib.ExitStack() as stack:

        def start(sample: str, count: int) -> tuple[Balancer, list[Node]]:
            mock = Mock(tmp_path_factory.mktemp("mock"))
            stack.callback(mock.kill)
            nodes, names = [], list(ADDRESSES)[:count]
            for name in names:
                folder = tmp_path_factory.mktemp(name)
                nodes.append(Node(folder, ADDRESSES[name], 8080, 9091, mock))
                stack.callback(nodes[-1].kill)
            for node in nodes:
                node.await_ready(node.is_ready)
            text = (ROOT / "conf" / sample).read_text()
            [third] = re.findall(THIRD_NODE, text)
            further = "".join(third.replace("tyr-3", name) for name in names[2:])
            if sample == "nginx.conf":
                settings = (ROOT / "conf/nginx-sysctl.conf").read_text()
                stack.enter_context(kernel_settings(settings))
            folder = tmp_path_factory.mktemp(sample)
            balancer = Balancer(folder, sample, text.replace(third, further), 80)
            stack.callback(balancer.end)
            balancer.await_ready(partial(serves, balancer))
            eventually(
                "each node has served",
                lambda: serves(balancer) and all(node.requests() for node in nodes),
            )
            return balancer, nodes

        yield start


def open_streams(balancer: Balancer, count: int) -> list[http.client.HTTPResponse]:
    """Makes the nodes busy, so that dead ones look idle. Each stream lasts 10 s."""
    clients = [Client(balancer) for _ in range(count)]
    for client in clients:
        client.timeout = 60
    return [client.chat("tokens=20 token_ms=500", stream=True) for client in clients]


def is_complete(stream: http.client.HTTPResponse) -> bool:
    """Reads a stream until it ends. Raises `TimeoutError` after a minute of silence."""
    try:
        return stream.read().endswith(b"data: [DONE]\n\n")
    except (ConnectionError, http.client.IncompleteRead):
        return False


@pytest.mark.parametrize(("count", "failures"), [(5, 2), (7, 3)])
@pytest.mark.parametrize("sample", SAMPLES)
def test_no_new_request_fails_after_nodes_crash(
    start: Start, sample: str, count: int, failures: int
) -> None:
    balancer, nodes = start(sample, count)
    streams = open_streams(balancer, 4 * count)
    for node in nodes[:failures]:
        node.kill()
    with ThreadPoolExecutor(10) as pool:
        assert all(pool.map(serves, [balancer] * 60))
        assert not all(pool.map(is_complete, streams))


@pytest.mark.parametrize("sample", SAMPLES)
def test_streams_end_within_a_minute_after_hosts_lose_power(
    start: Start, sample: str
) -> None:
    balancer, nodes = start(sample, 7)
    streams = open_streams(balancer, 28)
    with power_off(nodes[:3]), ThreadPoolExecutor(len(streams)) as pool:
        began = time.monotonic()
        completed = list(pool.map(is_complete, streams))
        assert time.monotonic() - began < 60
        assert 0 < sum(completed) < len(streams)
        assert all(pool.map(serves, [balancer] * 60))
