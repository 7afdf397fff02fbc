"""Runs the traffic, the operations and the sampling side by side, and collects the evidence."""

import asyncio
import csv
import random
import time
from contextlib import suppress
from pathlib import Path

import aiohttp
import harness

from soak import judge, sink
from soak.books import Books
from soak.deployment import Deployment, Failed, eventually
from soak.evidence import SITE, Evidence, Sample, Visit
from soak.features import FEATURES, Client
from soak.operations import Operations

# Most traffic goes to the two processes whose growth is judged.
NODE_WEIGHTS = (4, 1.5, 1.5, 3)
CONNECTIONS = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'tyr'"
# These gauges must return to 0 after the traffic.
IDLE = (
    "tyr_in_flight_requests",
    "tyr_streams",
    "tyr_queued_requests",
    "tyr_cache_waiting_requests",
    "tyr_usage_queue_depth",
    "tyr_usage_waiting_bytes",
    "tyr_site_unsent_records",
)


class Trial:
    def __init__(self, deployment: Deployment, evidence: Evidence, seed: int) -> None:
        self.deployment, self.evidence = deployment, evidence
        self.draw = random.Random(seed)
        self.books = Books(deployment, evidence)
        self.operations = Operations(deployment, evidence, seed)

    async def run(self, seconds: float, rate: float) -> None:
        await self.deployment.start()
        self.evidence.begun = time.monotonic()
        self.evidence.clock_offset = time.time() - time.monotonic()
        async with asyncio.TaskGroup() as tasks:
            tasks.create_task(self.observe())
            tasks.create_task(self.send(rate))
            await self.operations.run(seconds)
            self.evidence.ended = time.monotonic()
        await self.settle()

    async def send(self, rate: float) -> None:
        weights = [feature.weight for feature in FEATURES.values()]
        async with asyncio.TaskGroup() as visits:
            while not self.evidence.ended:
                visits.create_task(self.visit(*self.draw.choices([*FEATURES], weights)))
                await asyncio.sleep(self.draw.expovariate(rate))

    async def visit(self, name: str) -> None:
        feature = FEATURES[name]
        weights = [
            weight * node.is_in_service * (feature.at_site or index != SITE)
            for index, (weight, node) in enumerate(
                zip(NODE_WEIGHTS, self.deployment.nodes, strict=True)
            )
        ]
        [node] = self.draw.choices(range(len(weights)), weights)
        visit = Visit(name, node, time.monotonic(), key=feature.key)
        number = len(self.evidence.visits)
        self.evidence.visits.append(visit)
        client = Client(
            self.deployment, number, visit, self.draw, self.operations.outage
        )
        try:
            visit.outcome = await feature.use(client)
        except (Failed, aiohttp.ClientError, OSError, KeyError) as error:
            visit.outcome, visit.error = "failed", repr(error)
        visit.ended = visit.ended or time.monotonic()

    async def observe(self) -> None:
        rounds = 0
        while not self.evidence.ended:
            self.keep(await self.sample())
            await self.books.read_providers()
            if (rounds := rounds + 1) % 6 == 0:
                with suppress(TimeoutError):
                    await self.books.complete_batches()
            await asyncio.sleep(5)

    def keep(self, samples: list[Sample]) -> None:
        with open(self.deployment.folder / "samples.csv", "a") as file:
            header = [] if self.evidence.samples else [Sample._fields]
            csv.writer(file).writerows([*header, *samples])
        self.evidence.samples += samples

    async def sample(self) -> list[Sample]:
        samples = list[Sample]()
        for node in self.deployment.nodes:
            if node.is_in_service:
                if not node.process.alive():
                    raise RuntimeError(f"{node.name} ended:\n{node.process.tail()}")
                samples += node.samples()
        # Postgres may be down.
        with suppress(Failed):
            count = int(await self.deployment.sql(CONNECTIONS))
            samples.append(
                Sample(time.monotonic(), "postgres", 0, "connections", count)
            )
        return samples

    async def settle(self) -> None:
        """Waits for the last records, and checks that nothing is left open."""
        problems = self.evidence.problems
        await self.books.complete_batches()
        for what, condition in {
            "all bills of the providers are read": self.has_all_bills,
            "the records agree with the bills": self.has_all_records,
            "all nodes are idle": self.is_idle,
            "no node is degraded": self.operations.is_healthy,
            "the expired records are removed": self.is_purged,
        }.items():
            try:
                await eventually(what, condition)
            except Failed as failure:
                problems.append(str(failure))
        # Once more, because a duplicate may follow its original.
        if strays := await self.books.read_records():
            problems.append(f"{strays} records with a charge belong to no visit")
        for node in self.deployment.nodes:
            await self.operations.check_counters(node)
        try:
            self.evidence.audit = await self.deployment.tyr("cluster", "audit")
        except Failed as failure:
            problems.append(str(failure))

    async def has_all_bills(self) -> bool:
        return not await self.books.read_providers()

    async def has_all_records(self) -> bool:
        await asyncio.sleep(5)
        await self.books.read_providers()
        await self.books.read_records()
        return not any(judge.accounts(self.evidence))

    async def is_idle(self) -> bool:
        pages = [await self.deployment.metrics(node) for node in self.deployment.nodes]
        return not any(page.get(name) for page in pages for name in IDLE)

    async def is_purged(self) -> bool:
        left = "SELECT 1 FROM usage_record WHERE virtual_key = 'expired' LIMIT 1"
        return not await self.deployment.sql(left)


async def run(
    folder: Path, evidence: Evidence, seed: int, seconds: float, rate: float
) -> None:
    async with (
        sink.serving(evidence) as url,
        aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(limit=0), timeout=aiohttp.ClientTimeout(90)
        ) as http,
    ):
        with harness.Processes(folder) as processes:
            deployment = Deployment(processes, http, url)
            await Trial(deployment, evidence, seed).run(seconds, rate)
            for node in deployment.nodes:
                node.process.child.kill()
