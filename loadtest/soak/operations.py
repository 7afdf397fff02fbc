"""The faults and the operator's work, one after the other, while the traffic continues."""

import asyncio
import random
import signal
import time
from collections.abc import Awaitable, Callable

import harness
from conservation.ledger import Kill
from faulty_provider import filter_port
from scenarios import NetworkFault

from soak.configuration import virtual_key
from soak.deployment import Deployment, Failed, Node, eventually
from soak.evidence import SITE, STEADY, Event, Evidence

ROUND = (
    *3 * ["reload"],
    *2 * ["apply_and_rollback"],
    "node_restart",
    "node_kill",
    "node_upgrade",
    "postgres_crash",
    "site_offline",
    "provider_errors",
    "provider_throttles",
    "provider_resets",
    "provider_silent",
    "expire_records",
    "erase_user",
)
# These come only at the beginning and the end, so that a leak of the site has time to show.
OF_SITE = ("site_restart", "site_kill")
# These counters must be 0 at the end of each process.
DEFECTS = ("tyr_panics_total", "tyr_usage_records_lost_total")
EXPIRED = """INSERT INTO usage_record (request_id, started_at_ms, virtual_key, boot, model_requested, endpoint,
    stream, input_tokens, output_tokens, cache_read_tokens, cache_write_tokens, cache_write_1h_tokens,
    reasoning_tokens, cost_nano_usd, basis, status, duration_ms, attempts, end_reason, charges)
    SELECT '{start}-0000-0000-' || n, {start}, 'expired', 1, 'chat', 'chat_completions',
    false, 0, 0, 0, 0, 0, 0, 0, 'none', 200, 1, 1, 'success', '[]' FROM generate_series(1, 200) n"""


class Operations:
    def __init__(self, deployment: Deployment, evidence: Evidence, seed: int) -> None:
        self.deployment, self.evidence = deployment, evidence
        self.draw = random.Random(seed)
        self.revision = 1
        # The mock directives of all requests to the flaky provider.
        self.outage = ""

    async def run(self, seconds: float) -> None:
        # Faults are shorter in a short run, so that it has all of them.
        self.scale = min(1, seconds / 1200)
        end, kinds = time.monotonic() + seconds, list(OF_SITE)
        while time.monotonic() < end - 60 * self.scale:
            kinds = kinds or self.draw.sample(ROUND, len(ROUND))
            await self.perform(kinds.pop())
        for kind in OF_SITE:
            await self.perform(kind)
        await asyncio.sleep(end - time.monotonic())

    async def perform(self, kind: str) -> None:
        await self.wait(3, 12)
        print(time.strftime("%T"), kind, flush=True)
        action: Callable[[], Awaitable[None]] = getattr(self, kind)
        begun = time.monotonic()
        try:
            await action()
        except Failed as failure:
            self.evidence.problems.append(f"{kind}: {failure}")
        self.evidence.events.append(Event(kind, begun, time.monotonic()))

    async def wait(self, shortest: float, longest: float) -> None:
        await asyncio.sleep(self.scale * self.draw.uniform(shortest, longest))

    async def check_counters(self, node: Node) -> None:
        metrics = await self.deployment.metrics(node)
        for name in DEFECTS:
            if metrics[name]:
                self.evidence.problems.append(f"{node.name}: {name} is {metrics[name]}")

    async def reload(self) -> None:
        self.revision += 1
        for node in self.deployment.nodes:
            node.write(self.revision)
            await self.deployment.admin(node, "/api/reload", {})

    async def apply_and_rollback(self) -> None:
        """Both commands fail unless all nodes and the site confirm the change."""
        prefix = f"temporary-{len(self.evidence.events)}"
        limits = [{"requests": 10, "every": "1m"}]
        keys = [virtual_key(f"{prefix}-{n}", rate_limits=limits) for n in range(20)]
        await self.deployment.apply("temporary", keys)
        await self.wait(2, 6)
        await self.deployment.tyr("rollback", "--yes")

    async def restart(self, index: int, how: signal.Signals) -> None:
        node = self.deployment.nodes[index]
        await self.check_counters(node)
        signalled = time.monotonic()
        try:
            await self.deployment.stop(node, how)
        finally:
            if how == signal.SIGKILL:
                self.deployment.crashed_at = time.monotonic()
                self.evidence.kills.append(Kill(index, signalled, time.monotonic()))
            await self.wait(1, 25)
            node.start()
            await self.deployment.await_ready(node)

    async def node_restart(self) -> None:
        await self.restart(self.draw.choice((1, 2)), signal.SIGTERM)

    async def node_kill(self) -> None:
        await self.restart(self.draw.choice((1, 2)), signal.SIGKILL)

    async def site_restart(self) -> None:
        await self.restart(SITE, signal.SIGTERM)

    async def site_kill(self) -> None:
        await self.restart(SITE, signal.SIGKILL)

    async def node_upgrade(self) -> None:
        """The node stays in service."""
        node = self.deployment.nodes[self.draw.choice((1, 2))]
        await self.check_counters(node)
        former = node.process
        node.start("--upgrade")
        await self.deployment.retire(former, signal.SIGQUIT)
        await self.deployment.await_ready(node)

    async def postgres_crash(self) -> None:
        deployment = self.deployment
        deployment.crashed_at = time.monotonic()
        await deployment.retire(deployment.postgres, signal.SIGQUIT)
        await self.wait(5, 25)
        name, command = (
            f"postgres-{len(deployment.processes.all)}",
            deployment.postgres.command,
        )
        deployment.postgres = harness.Process(name, command, deployment.folder)
        deployment.processes.all.append(deployment.postgres)
        await eventually("no node is degraded", self.is_healthy)

    async def is_healthy(self) -> bool:
        pages = [await self.deployment.metrics(node) for node in self.deployment.nodes]
        return all(page["tyr_store_up"] and not page["tyr_degraded"] for page in pages)

    async def cut(self, port: int, fault: NetworkFault) -> None:
        await asyncio.to_thread(filter_port, port, fault, True)
        await self.wait(15, 35)
        await asyncio.to_thread(filter_port, port, fault, False)

    async def site_offline(self) -> None:
        await self.cut(self.deployment.hub_port, self.draw.choice([*NetworkFault]))
        await eventually("no node is degraded", self.is_healthy)

    async def provider_resets(self) -> None:
        await self.cut(self.deployment.flaky, NetworkFault.RESET)

    async def provider_silent(self) -> None:
        await self.cut(self.deployment.flaky, NetworkFault.SILENCE)

    async def refuse(self, directives: str) -> None:
        self.outage = directives
        await self.wait(15, 35)
        self.outage = ""

    async def provider_errors(self) -> None:
        await self.refuse("status=503")

    async def provider_throttles(self) -> None:
        await self.refuse("status=429 retry_after=2")

    async def expire_records(self) -> None:
        """The shortest retention is a day, so this inserts older records for the nodes to remove."""
        start = round(1000 * (time.time() - 2 * 86_400))
        await self.deployment.sql(EXPIRED.format(start=start))

    async def erase_user(self) -> None:
        body = {"user": "leaver"}
        await self.deployment.admin(
            self.deployment.nodes[STEADY], "/api/content/erase", body
        )
