"""Three nodes with Postgres, an edge site and two mock providers, on the loopback interface."""

import asyncio
import json
import signal
import subprocess
import time
from collections.abc import Awaitable, Callable, Iterator
from pathlib import Path

import aiohttp
import fleet
import harness

from soak import configuration
from soak.configuration import Json
from soak.evidence import NAMES, SITE, STEADY, Sample

ADMIN = {"authorization": f"Bearer {fleet.ADMIN}"}
# With huge pages, memory moves in steps of 2 MiB, which would hide a small leak.
ENV = {"RUST_LOG": "info", "MIMALLOC_ALLOW_THP": "0"}
CERTIFICATE = (
    "openssl req -x509 -newkey rsa:2048 -nodes -keyout hub.key -out hub.crt -subj /CN=hub "
    "-addext subjectAltName=IP:127.0.0.1 -addext basicConstraints=critical,CA:FALSE"
)


class Failed(Exception):
    """Tyr did not do what the manual says."""


async def eventually(what: str, condition: Callable[[], Awaitable[bool]]) -> None:
    deadline = time.monotonic() + 120
    while not await condition():
        if time.monotonic() > deadline:
            raise Failed(f"not within 120 s: {what}")
        await asyncio.sleep(0.5)


async def output(*command: object, env: dict[str, str] | None = None) -> str:
    words = [str(word) for word in command]
    result = await asyncio.to_thread(
        subprocess.run, words, env=env, capture_output=True, text=True, timeout=180
    )
    if result.returncode:
        raise Failed(f"{words[:3]} failed: {result.stdout}{result.stderr}")
    return result.stdout


class Node:
    def __init__(self, processes: harness.Processes, name: str, config: Json) -> None:
        self.processes, self.name = processes, name
        self.folder = Path(processes.folder) / name
        self.folder.mkdir()
        listen, admin = (f"127.0.0.1:{harness.free_port()}" for _ in range(2))
        self.url, self.admin_url = f"http://{listen}", f"http://{admin}"
        server = {
            "listen": listen,
            "admin_listen": admin,
            "shutdown_delay": "5s",
            # Full within minutes, so that it does not look like a leak.
            "cache_size": "256KiB",
            # Other work on the machine must not make the node shed load.
            "max_thread_delay": "10m",
        }
        token = {"name": "soak", "role": "admin", "value": fleet.ADMIN}
        self.config = {"version": 1, "server": server, "admin": {"tokens": [token]}}
        self.config |= config
        # As at a load balancer, a node that is out of service gets no new requests.
        self.is_in_service = False
        self.write(revision=1)

    def write(self, revision: int) -> None:
        config = self.config | {"revision": revision}
        if "cluster" in config:
            config["teams"] = configuration.teams(revision)
        staged = self.folder / "staged"
        staged.write_text(json.dumps(config, indent=1))
        staged.replace(self.folder / "tyr.yaml")

    def start(self, *flags: str) -> None:
        command = [harness.binary("tyr", "dev"), "serve", "--conf", "tyr.yaml", *flags]
        log = f"{self.name}-{len(self.processes.all)}"
        self.process = harness.Process(log, command, self.folder, ENV)
        self.processes.all.append(self.process)

    def samples(self) -> Iterator[Sample]:
        proc = Path(f"/proc/{self.process.pid}")
        lines = (proc / "status").read_text().splitlines()
        status = dict(line.split(":", 1) for line in lines)
        values = {
            # Without the program's own pages, which would hide a small leak.
            "heap_mib": int(status["RssAnon"].split()[0]) / 1024,
            "rss_mib": int(status["VmRSS"].split()[0]) / 1024,
            "descriptors": len(list((proc / "fd").iterdir())),
            "threads": int(status["Threads"]),
            "cpu_seconds": self.process.cpu_seconds(),
        }
        for measure, value in values.items():
            yield Sample(time.monotonic(), self.name, self.process.pid, measure, value)


class Deployment:
    def __init__(
        self, processes: harness.Processes, http: aiohttp.ClientSession, sink: str
    ) -> None:
        self.processes, self.http = processes, http
        self.folder = Path(processes.folder)
        # When a node, the site or Postgres last crashed.
        self.crashed_at = 0.0
        self.postgres, self.postgres_url = fleet.start_postgres(processes, self.folder)
        self.flaky, self.steady = (
            harness.start_mock(processes, "dev")[1] for _ in range(2)
        )
        subprocess.run(
            CERTIFICATE.split(), cwd=self.folder, check=True, capture_output=True
        )
        local = configuration.local_settings(sink)
        shared = local | configuration.entities(self.flaky, self.steady, sink)
        shared["store"] = {"type": "postgres", "url": self.postgres_url}
        gossip = [harness.free_port() for _ in range(3)]
        hubs = [harness.free_port() for _ in range(3)]
        self.nodes = list[Node]()
        for name, port, hub_port in zip(NAMES, gossip, hubs, strict=False):
            cluster = {
                "enabled": True,
                "node_id": name,
                # A debug build spends much of its CPU time on the default interval.
                "sync_interval": "500ms",
                "secret": fleet.SECRET,
                "peers": [f"127.0.0.1:{peer}" for peer in gossip],
                "gossip": {"port": port},
                "grpc": {"port": harness.free_port()},
            }
            tls = {"cert": "../hub.crt", "key": "../hub.key"}
            hub = {"listen": f"127.0.0.1:{hub_port}", "tls": tls}
            config = shared | {"cluster": cluster, "hub": hub}
            self.nodes.append(Node(processes, name, config))
        self.hub_port = hubs[STEADY]
        link = {
            "hub": f"https://127.0.0.1:{self.hub_port}",
            "token": configuration.SITE_TOKEN,
            "ca": "file.../hub.crt",
        }
        self.nodes.append(Node(processes, NAMES[SITE], local | {"site": link}))

    async def start(self) -> None:
        # The steady node starts third, so that it does not lead from the beginning.
        for index in (1, 2, STEADY, SITE):
            self.nodes[index].start()
            await self.await_ready(self.nodes[index])
        await self.apply("base", [configuration.virtual_key("applied")])

    async def await_ready(self, node: Node) -> None:
        async def is_ready() -> bool:
            if not node.process.alive():
                raise RuntimeError(f"{node.name} ended:\n{node.process.tail()}")
            try:
                metrics = await self.metrics(node)
            except aiohttp.ClientError:
                return False
            return metrics["tyr_ready"] == metrics.get("tyr_mcp_server_up") == 1

        await eventually(f"{node.name} is ready", is_ready)
        node.is_in_service = True

    async def stop(self, node: Node, how: signal.Signals) -> None:
        node.is_in_service = False
        await self.retire(node.process, how)

    async def retire(self, process: harness.Process, how: signal.Signals) -> None:
        if not process.alive():
            raise RuntimeError(f"{process.name} ended by itself:\n{process.tail()}")
        process.child.send_signal(how)
        code = await asyncio.to_thread(process.child.wait, 120)
        if code and how != signal.SIGKILL:
            raise Failed(f"{process.name} ended with {code} after {how.name}")

    async def admin(self, node: Node, path: str, body: Json | None = None) -> str:
        method, url = "GET" if body is None else "POST", node.admin_url + path
        async with self.http.request(method, url, json=body, headers=ADMIN) as response:
            text = await response.text()
        if response.status != 200:
            raise Failed(f"{path} returned {response.status}: {text[:300]}")
        return text

    async def metrics(self, node: Node) -> dict[str, float]:
        """Returns the sum of each metric over its labels."""
        sums = dict[str, float]()
        for line in (await self.admin(node, "/metrics")).splitlines():
            if line.startswith("tyr_"):
                series, value = line.rsplit(" ", 1)
                name = series.partition("{")[0]
                sums[name] = sums.get(name, 0) + float(value)
        return sums

    async def tyr(self, *arguments: object) -> str:
        url = self.nodes[STEADY].admin_url
        env = {"TYR_ADMIN_URL": url, "TYR_ADMIN_TOKEN": fleet.ADMIN}
        return await output(harness.binary("tyr", "dev"), *arguments, env=env)

    async def apply(self, source: str, keys: list[Json]) -> None:
        path = self.folder / f"{source}.yaml"
        path.write_text(json.dumps({"version": 1, "virtual_keys": keys}))
        await self.tyr("apply", "--conf", path, "--source", source, "--yes")

    async def sql(self, statement: str) -> str:
        psql = fleet.postgres_bin() / "psql"
        return await output(psql, self.postgres_url, "-qAtc", statement)
