"""The load balancers of `conf/`, as real programs in front of three nodes."""

import http.client
import itertools
import json
import operator
import re
import threading
import uuid
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial

import pytest
from programs import (
    KEY,
    NODES,
    ROOT,
    Balancer,
    Mock,
    Node,
    connections,
    eventually,
    free_port,
)
from websockets.sync.client import connect

SAMPLES = ["haproxy.cfg", "nginx.conf", "envoy.yml"]


@dataclass
class Site:
    """What runs during the tests."""

    mock: Mock
    nodes: list[Node]
    balancers: dict[str, Balancer]


@pytest.fixture(scope="module")
def site(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Site]:
    site = Site(Mock(tmp_path_factory.mktemp("mock")), [], {})
    try:
        port, health = free_port(), free_port()
        for name, address in NODES.items():
            folder = tmp_path_factory.mktemp(name)
            site.nodes.append(Node(folder, address, port, health, site.mock))
        for node in site.nodes:
            node.await_ready(node.is_ready)
        for sample in SAMPLES:
            folder = tmp_path_factory.mktemp(sample)
            site.balancers[sample] = Balancer.on_free_port(folder, sample, port, health)
        for balancer in site.balancers.values():
            balancer.await_ready(partial(serves, balancer))
        yield site
    finally:
        for balancer in site.balancers.values():
            balancer.end()
        for program in [*site.nodes, site.mock]:
            program.kill()


@pytest.fixture(params=SAMPLES)
def balancer(request: pytest.FixtureRequest, site: Site) -> Balancer:
    return site.balancers[request.param]


class Client(http.client.HTTPConnection):
    """Asks through a load balancer. A closed connection opens again with the next request."""

    def __init__(self, balancer: Balancer, address: str = "127.0.0.1") -> None:
        super().__init__(
            "127.0.0.1", balancer.port, timeout=30, source_address=(address, 0)
        )

    def send_chat(self, directives: str, stream: bool = False) -> str:
        """Sends a request that the mock provider answers as these directives say. Returns its id."""
        message = {"role": "user", "content": "hello"}
        body = json.dumps({"model": "model", "messages": [message], "stream": stream})
        name = uuid.uuid4().hex
        headers = {"authorization": f"Bearer {KEY}", "x-request-id": name}
        headers["x-mock"] = directives
        self.request("POST", "/v1/chat/completions", body, headers)
        return name

    def chat(self, directives: str, stream: bool = False) -> http.client.HTTPResponse:
        self.send_chat(directives, stream)
        return self.getresponse()


def serves(balancer: Balancer) -> bool:
    try:
        return Client(balancer).chat("tokens=1").status == 200
    except (OSError, http.client.HTTPException):
        return False


def test_every_node_serves(site: Site, balancer: Balancer) -> None:
    before = [node.requests() for node in site.nodes]

    def all_have_served() -> bool:
        assert Client(balancer).chat("tokens=1").status == 200
        return all(map(operator.gt, [node.requests() for node in site.nodes], before))

    eventually("every node serves", all_have_served)


def test_connections_to_nodes_are_reused(site: Site, balancer: Balancer) -> None:
    before, seen = connections(site.nodes), set[frozenset[str]]()
    client = Client(balancer)
    for _ in range(20):
        answer = client.chat("tokens=2 token_ms=20", stream=True)
        seen |= connections(site.nodes)  # while the request is open
        assert answer.read()
    assert len(seen - before) < 10


def test_an_event_does_not_wait_for_the_next(balancer: Balancer) -> None:
    client = Client(balancer)
    answer = client.chat("stall_after=3", stream=True)
    events = [line for line in itertools.islice(answer, 6) if line.startswith(b"data")]
    assert len(events) == 3
    client.close()


def test_a_client_that_leaves_ends_its_request(site: Site, balancer: Balancer) -> None:
    def cancelled() -> int:
        return int(site.mock.stats()["cancelled"])

    eventually("no request is open", lambda: site.mock.stats()["in_flight"] == 0)
    before = cancelled()
    client = Client(balancer)
    client.send_chat("hang")
    eventually("the provider has it", lambda: site.mock.stats()["in_flight"] == 1)
    client.close()
    eventually("it is cancelled", lambda: cancelled() == before + 1)


def test_a_websocket_reaches_a_node(balancer: Balancer) -> None:
    url = f"ws://127.0.0.1:{balancer.port}/v1/responses"
    with connect(url, additional_headers={"x-tyr-key": KEY}, proxy=None) as socket:
        message = {"type": "response.create", "model": "model", "input": "hello"}
        socket.send(json.dumps(message))
        while json.loads(socket.recv(30))["type"] != "response.completed":
            pass


def test_a_file_may_have_200_mib(balancer: Balancer) -> None:
    # The head is enough: Tyr refuses an unknown key before the body comes.
    client = Client(balancer)
    client.putrequest("POST", "/v1/files")
    client.putheader("content-length", str(200 << 20))
    client.endheaders()
    assert client.getresponse().status == 401
    client.close()


def test_nodes_know_the_address_of_the_client(site: Site, balancer: Balancer) -> None:
    client = Client(balancer, "127.0.0.2")
    name = client.send_chat("tokens=1")
    assert client.getresponse().read()

    def logged() -> str | None:
        logs = "".join(node.log.read_text() for node in site.nodes)
        line = re.search(rf'.*"request_id":"{name}".*', logs)
        return json.loads(line[0])["client"] if line else None

    address = eventually("the request is logged", logged)
    if balancer is site.balancers["envoy.yml"]:
        # Envoy replaces a loopback address by one of the machine's others.
        assert address != "127.0.0.1"
    else:
        assert address == "127.0.0.2"


@pytest.mark.parametrize(
    ("sample", "setting"),
    [
        ("haproxy.cfg", r"timeout client (\d+)m"),
        ("haproxy.cfg", r"timeout server (\d+)m"),
        ("nginx.conf", r"proxy_read_timeout (\d+)m;"),
        ("envoy.yml", r"stream_idle_timeout: (\d+)0s"),
    ],
)
def test_an_answer_may_be_silent_for_ten_minutes(sample: str, setting: str) -> None:
    found = re.search(setting, (ROOT / "conf" / sample).read_text())
    assert found
    assert int(found[1]) > 10


class Load(threading.Thread):
    """A client that sends one request after the other."""

    def __init__(
        self, balancer: Balancer, stop: threading.Event, keep: bool, stream: bool
    ) -> None:
        super().__init__()
        self.client, self.stop = Client(balancer), stop
        self.keep, self.stream = keep, stream
        self.served, self.faults = 0, list[str]()
        self.start()

    def run(self) -> None:
        directives = "tokens=20 token_ms=100" if self.stream else "tokens=2 ttft=50"
        while not self.stop.is_set():
            try:
                answer = self.client.chat(directives, stream=self.stream)
                body = answer.read().decode()
                end = "data: [DONE]\n\n" if self.stream else "}"
                if answer.status == 200 and body.endswith(end):
                    self.served += 1
                else:
                    self.faults.append(f"{answer.status} {body}")
            except (OSError, http.client.HTTPException) as error:
                self.faults.append(repr(error))
                self.client.close()
            if not self.keep:
                self.client.close()


@pytest.fixture(scope="module")
def restarted(site: Site) -> dict[str, list[Load]]:
    """Restarts the nodes one after the other while each load balancer has clients."""
    stop = threading.Event()
    kinds = [(True, False), (False, False), (True, True), (False, True)]
    loads = {
        sample: [Load(balancer, stop, keep, stream) for keep, stream in kinds]
        for sample, balancer in site.balancers.items()
    }
    try:
        for node in site.nodes:
            node.stop()
            node.start()
            node.await_ready(node.is_ready)
    finally:
        stop.set()
        for load in itertools.chain(*loads.values()):
            load.join()
    return loads


@pytest.mark.parametrize("sample", SAMPLES)
def test_a_rolling_restart_loses_no_request(
    restarted: dict[str, list[Load]], sample: str
) -> None:
    for load in restarted[sample]:
        assert load.served > 2
        if sample == "nginx.conf":
            # It does not check nodes: a request can arrive while a node closes its port.
            assert len(load.faults) <= len(NODES), load.faults
            assert all(fault.startswith("502 ") for fault in load.faults), load.faults
        else:
            assert load.faults == []


def test_requests_avoid_nodes_that_are_not_ready_or_dead(site: Site) -> None:
    draining, dead, _ = site.nodes
    draining.drain()

    def is_avoided(balancer: Balancer) -> bool:
        before = draining.requests()
        served = all(serves(balancer) for _ in range(20))
        return served and draining.requests() == before

    for sample in ["haproxy.cfg", "envoy.yml"]:
        balancer = site.balancers[sample]
        eventually(f"{sample} avoids the node", partial(is_avoided, balancer))
    dead.kill()
    for balancer in site.balancers.values():
        assert all(serves(balancer) for _ in range(20))
