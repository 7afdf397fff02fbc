"""Three nodes with a Postgres, and a provider that records what it served."""

import json
import re
import shutil
import signal
import time
import urllib.request
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing
from http.client import HTTPConnection
from pathlib import Path
from typing import Any

import fleet
import harness
from network import Loopback

KEY = "sk-tyr-strict-limits-0001"
PATH = "/v1/chat/completions"

# Dollars per million tokens of input and output.
MODELS = {"small": (0.15, 0.6), "medium": (3, 15), "large": (15, 75)}
OUTPUT_TOKENS = 20
JSON = {"content-type": "application/json"}

ENTITIES = """providers:
  - name: mock
    kind: openai
    base_url: http://{provider}/v1
    allow_private_addresses: true
    forward_headers: [x-mock]
    keys: [{{name: main, value: any}}]
models:
{models}
virtual_keys:
{keys}"""

CONFIGURATION = """version: 1
server: {{listen: "{address}:{data}", admin_listen: "{address}:{admin}", data_dir: {folder}/data, shutdown_delay: 0s}}
admin: {{tokens: [{{name: proof, role: viewer, value: {token}}}]}}
store: {{type: postgres, url: "{postgres}"}}
{entities}
cluster:
  enabled: true
  node_id: n{number}
  secret: {secret}
  peers: [{peers}]
  gossip: {{bind: {address}, port: {gossip}}}
  grpc: {{port: {grpc}}}
"""


def body(model: str, **fields: object) -> bytes:
    messages = [{"role": "user", "content": "hi"}]
    request = {"model": model, "max_tokens": OUTPUT_TOKENS, "messages": messages}
    return json.dumps(request | fields).encode()


def cost(model: str, tokens_in: int = 1, tokens_out: int = OUTPUT_TOKENS) -> int:
    """Returns the cost of these tokens in nano-dollars, by default those of `body`."""
    price_in, price_out = MODELS[model]
    return round(1000 * (price_in * tokens_in + price_out * tokens_out))


def within(seconds: float, condition: Callable[[], bool]) -> bool:
    """Polls until the condition is true. Returns false if that takes longer."""
    deadline = time.monotonic() + seconds
    while not (true := condition()) and time.monotonic() < deadline:
        time.sleep(0.05)
    return true


def eventually(what: str, condition: Callable[[], bool]) -> None:
    if not within(60, condition):
        raise RuntimeError(f"not within 60 s: {what}")


class Cluster:
    """Everything runs when it is made, and is one of `processes`."""

    def __init__(
        self,
        processes: harness.Processes,
        network: Loopback,
        limit: str = "",
        keys: Mapping[str, str] | None = None,
        record: bool = False,
        entities: Callable[[str], str] | None = None,
    ) -> None:
        """`limit` is the limit of each virtual key, as in a configuration.

        `keys` maps their names to their values. With `record`, the provider keeps single requests.
        `entities` takes the address of the provider, and replaces providers, models and keys.
        """
        self.processes, self.network = processes, network
        self.folder = Path(processes.folder)
        self.postgres, self.postgres_url = fleet.start_postgres(
            processes, self.folder, network.postgres
        )
        flags = [] if record else ["--no-record"]
        _, provider = harness.start_mock(
            processes, "dev", *flags, host=network.provider
        )
        self.provider = f"{network.provider}:{provider}"
        self.data, self.admin, gossip, grpc = (harness.free_port() for _ in range(4))
        peers = ", ".join(f'"{address}:{gossip}"' for address in network.nodes)
        models = "\n".join(
            f"  - {{name: {name}, provider: mock, price: {{input: {price_in}, output: {price_out}}}}}"
            for name, (price_in, price_out) in MODELS.items()
        )
        virtual_keys = "\n".join(
            f"  - {{name: {name}, value: {value}, providers: [{{name: mock}}], {limit}}}"
            for name, value in (keys or {"proof": KEY}).items()
        )
        standard = ENTITIES.format(
            provider=self.provider, models=models, keys=virtual_keys
        )
        self.nodes = list[harness.Process]()
        for node, address in enumerate(network.nodes):
            folder = self.folder / f"n{node + 1}"
            folder.mkdir(exist_ok=True)
            text = CONFIGURATION.format(
                number=node + 1,
                address=address,
                folder=folder,
                data=self.data,
                admin=self.admin,
                token=fleet.ADMIN,
                postgres=self.postgres_url,
                entities=entities(self.provider) if entities else standard,
                secret=fleet.SECRET,
                peers=peers,
                gossip=gossip,
                grpc=grpc,
            )
            (folder / "tyr.yaml").write_text(text)
            self.nodes.append(self.start(node))
        self.await_whole()

    def start(self, node: int) -> harness.Process:
        name = f"n{node + 1}"
        tyr = harness.binary("tyr", "dev")
        command = [*self.network.inside(node), tyr, "serve", "--conf", "tyr.yaml"]
        process = harness.Process(name, command, self.folder / name)
        self.processes.all.append(process)
        return process

    def restart(self, node: int) -> None:
        """Starts a node that was killed."""
        self.nodes[node] = self.start(node)
        self.await_whole()

    def replace(self, nodes: Iterable[int], how: signal.Signals) -> None:
        """Ends these nodes, and starts others with new names and empty data directories."""
        nodes = list(nodes)
        for node in nodes:
            self.nodes[node].child.send_signal(how)
        for node in nodes:
            self.nodes[node].child.wait(60)
        for node in nodes:
            folder = self.folder / f"n{node + 1}"
            shutil.rmtree(folder / "data")
            name = f"node_id: pod-{len(self.processes.all)}"
            text = (folder / "tyr.yaml").read_text()
            (folder / "tyr.yaml").write_text(re.sub(r"node_id: \S+", name, text))
            self.nodes[node] = self.start(node)
        self.await_whole()

    def signal(self, process: harness.Process, number: signal.Signals) -> None:
        process.child.send_signal(number)
        if number in {signal.SIGKILL, signal.SIGQUIT}:
            process.child.wait(30)

    def end(self) -> None:
        """Ends nodes and Postgres at once: nobody needs what they would still store."""
        for process in self.nodes:
            self.signal(process, signal.SIGKILL)
        self.signal(self.postgres, signal.SIGQUIT)

    def await_whole(self) -> None:
        eventually("every node is ready and reaches all others", self.is_whole)

    def is_whole(self) -> bool:
        for process in self.nodes:
            if not process.alive():
                raise RuntimeError(f"{process.name} ended:\n{process.tail()}")
        up = f'tyr_cluster_members{{state="up"}} {len(self.nodes)}\n'
        return all(
            harness.answers(self.admin, "/readyz", address)
            and up in self.metrics(address)
            for address in self.network.nodes
        )

    def metrics(self, address: str) -> str:
        url = f"http://{address}:{self.admin}/metrics"
        headers = {"authorization": f"Bearer {fleet.ADMIN}"}
        request = urllib.request.Request(url, headers=headers)
        with urllib.request.urlopen(request, timeout=10) as answer:
            body: bytes = answer.read()
        return body.decode()

    def ask(self, node: int, key: str = KEY, mock: str = "ttft=0") -> int:
        """Sends one request on a connection of its own, and returns its status."""
        connection = HTTPConnection(self.network.nodes[node], self.data, timeout=30)
        headers = {"authorization": f"Bearer {key}", "x-mock": mock}
        with closing(connection):
            connection.request("POST", PATH, body("small"), JSON | headers)
            answer = connection.getresponse()
            answer.read()
            return answer.status

    def stats(self) -> dict[str, Any]:
        """What the provider recorded. It counts a request when it arrives."""
        url = f"http://{self.provider}/mock/stats"
        with urllib.request.urlopen(url, timeout=10) as answer:
            stats: dict[str, Any] = json.load(answer)
        return stats
