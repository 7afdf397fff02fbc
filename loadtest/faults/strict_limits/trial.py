"""One scenario: clients use a limit up while something happens to the cluster."""

import itertools
import threading
import time
from collections import Counter
from collections.abc import Iterable
from contextlib import ExitStack, closing
from http.client import HTTPConnection, HTTPException

from judge import USABLE
from nodes import JSON, KEY, MODELS, PATH, Cluster, body, cost, eventually, within

# Seconds from one request of a client to the next, after an answer and after a refusal.
PACE, PACE_REFUSED = 0.01, 0.05
# After so many refusals in a row, two seconds or more, a node has nothing left to serve.
REFUSALS = 40
# The `max_tokens` of a long stream. The provider writes all of them, in two seconds or more.
STREAM_TOKENS = 2000
HEADERS = JSON | {"authorization": f"Bearer {KEY}"}


class Client(threading.Thread):
    """Sends one request after the other to one node, whatever it answers."""

    def __init__(self, address: str, port: int, node: int, models: list[str]) -> None:
        super().__init__(daemon=True)
        self.address, self.port, self.node = address, port, node
        self.bodies = itertools.cycle(map(body, models))
        self.last = threading.Event()
        # Status 0 is a request without an answer.
        self.answers = list[tuple[float, int]]()
        self.refused_in_a_row = 0
        self.start()

    def run(self) -> None:
        connection = HTTPConnection(self.address, self.port, timeout=30)
        while not self.last.is_set():
            begun = time.monotonic()
            try:
                connection.request("POST", PATH, next(self.bodies), HEADERS)
                answer = connection.getresponse()
                answer.read()
                status = answer.status
            except (OSError, HTTPException):
                connection.close()
                status = 0
            now = time.monotonic()
            self.answers.append((now, status))
            served = status == 200
            self.refused_in_a_row = 0 if served else self.refused_in_a_row + 1
            due = begun + (PACE if served else PACE_REFUSED)
            self.last.wait(max(0, due - now))


class Trial:
    """The clients of a cluster, and what happened when.

    No wait for clients fails: if they are served too little or too much, the judge has to say so.
    """

    def __init__(self, cluster: Cluster, limit: int, in_dollars: bool) -> None:
        """`limit` is in requests or nano-dollars."""
        self.cluster, self.limit, self.in_dollars = cluster, limit, in_dollars
        self.clients = list[Client]()
        self.burst_statuses = Counter[int]()
        self.events = list[tuple[float, str]]()
        self.checks = list[tuple[str, int]]()
        self.record = list[tuple[float, int]]()
        self.begun = time.monotonic()

    def load(self, nodes: Iterable[int], clients: int = 1) -> None:
        """Starts so many clients for each of these nodes."""
        models = list(MODELS) if self.in_dollars else ["small"]
        for node in [*nodes] * clients:
            address = self.cluster.network.nodes[node]
            self.clients.append(Client(address, self.cluster.data, node, models))

    def burst(self, nodes: Iterable[int], count: int, streams: bool = False) -> None:
        """Sends requests at once to these nodes in turn. None is repeated."""
        request, mock = body("small"), "ttft=200"
        if streams:
            request = body("small", stream=True, max_tokens=STREAM_TOKENS)
            mock += f" tokens={STREAM_TOKENS} token_ms=1"
        statuses = Counter[int]()
        with ExitStack() as stack:
            # All connections are opened first, so that no handshake spreads the burst.
            connections = list[HTTPConnection]()
            for node in itertools.islice(itertools.cycle(nodes), count):
                address = self.cluster.network.nodes[node]
                connection = HTTPConnection(address, self.cluster.data, timeout=30)
                stack.enter_context(closing(connection)).connect()
                connections.append(connection)
            for connection in connections:
                connection.request("POST", PATH, request, HEADERS | {"x-mock": mock})
            for connection in connections:
                response = connection.getresponse()
                response.read()
                statuses[response.status] += 1
        self.burst_statuses += statuses
        self.note(f"a burst of {count}, {statuses[200]} served")
        self.served()

    def note(self, event: str) -> None:
        self.events.append((time.monotonic(), event))

    def check(self, when: str) -> None:
        """Has the judge look at what is served by now, too."""
        self.checks.append((f": {when}", self.served()))

    def served(self) -> int:
        """What the provider has served, by its own record."""
        stats = self.cluster.stats()
        by_model: dict[str, int] = stats["by_model"]
        if self.in_dollars and len(by_model) == 1:
            # The provider counts tokens only in total, so this needs a single price.
            [model], tokens = by_model, stats["served"]
            served = cost(model, tokens["input_tokens"], tokens["output_tokens"])
        elif self.in_dollars:
            served = sum(cost(model) * count for model, count in by_model.items())
        else:
            served = stats["by_path"].get(PATH, 0)
        self.record.append((time.monotonic(), served))
        return served

    def await_served(self, percent: int) -> None:
        wanted = self.limit * percent
        within(60, lambda: self.served() * 100 >= wanted)

    def await_refusals(self, nodes: Iterable[int] = (0, 1, 2)) -> None:
        """Waits until these nodes serve nothing more."""
        clients = [client for client in self.clients if client.node in nodes]
        for client in clients:
            client.refused_in_a_row = 0

        def all_refused() -> bool:
            self.served()
            return all(client.refused_in_a_row >= REFUSALS for client in clients)

        within(60, all_refused)

    def use_up(self) -> None:
        """Waits until clients have used the limit. They go on after that, to find a request too many."""
        self.await_served(USABLE)
        self.await_refusals()

    def finish(self) -> None:
        """Ends the clients. The judge looks at what the provider served in total."""
        for client in self.clients:
            client.last.set()
        for client in self.clients:
            client.join(60)
        eventually("no request is open", lambda: self.cluster.stats()["in_flight"] == 0)
        self.checks.append(("", self.served()))

    def answers(self) -> dict[int, int]:
        """How many answers had each status."""
        statuses = Counter(status for one in self.clients for _, status in one.answers)
        return dict(statuses + self.burst_statuses)

    def lines(self) -> Iterable[list[object]]:
        """Returns the raw data: what clients, the provider and the cluster did in each second of a change."""
        answers = Counter(
            (int(at - self.begun), client.node, status == 200)
            for client in self.clients
            for at, status in client.answers
        )
        before = 0
        for second in range(int(time.monotonic() - self.begun) + 1):
            served = [answers[second, node, True] for node in range(3)]
            others = sum(answers[second, node, False] for node in range(3))
            end = self.begun + second + 1
            total = max((units for at, units in self.record if at < end), default=0)
            events = [event for at, event in self.events if end - 1 <= at < end]
            if events or total > before:
                yield [second, *served, others, total, "; ".join(events)]
            before = total
