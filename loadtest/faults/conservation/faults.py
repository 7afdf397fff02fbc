"""Draws a sequence of faults from a seed, and applies them to a cluster."""

import os
import random
import signal
import tempfile
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import NamedTuple

import harness
from ledger import Kill
from network import run
from nodes import Cluster

KINDS = ("kill", "pause", "partition", "loss", "disk_full", "postgres_crash")
# Seconds that a node gets to start, or to write what it kept in memory.
RECOVERY = 5


class Fault(NamedTuple):
    kind: str
    node: int
    start: float
    end: float

    def excludes(self, later: "Fault") -> bool:
        if later.start > self.end + RECOVERY:
            return False
        kinds = {self.kind, later.kind}
        # A node that cannot write loses more than a commit interval, and cannot start.
        unfair = kinds in ({"kill", "pause"}, {"kill", "disk_full"})
        return len(kinds) == 1 or (unfair and self.node == later.node)


def plan(seed: int, seconds: float) -> list[Fault]:
    """Each round has every kind once, so that short runs have all of them too."""
    draw, faults, start = random.Random(seed), list[Fault](), 3.0
    while True:
        for kind in draw.sample(KINDS, len(KINDS)):
            node, length = draw.randrange(3), draw.uniform(1, 25)
            fault = Fault(kind, node, start, start + length)
            while any(earlier.excludes(fault) for earlier in faults):
                fault = Fault(kind, node, fault.start + 1, fault.end + 1)
            if fault.start >= seconds:
                return faults
            faults.append(fault._replace(end=min(fault.end, seconds)))
            start = fault.start + draw.uniform(0, 22)


class Injector:
    """Has a context manager for each kind: the fault lasts until its exit."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster, self.kills = cluster, list[Kill]()

    def retire(self, process: harness.Process, number: signal.Signals) -> None:
        if not process.alive():
            raise RuntimeError(f"{process.name} ended by itself:\n{process.tail()}")
        self.cluster.signal(process, number)
        # The next start would overwrite the log.
        process.log.rename(process.log.with_suffix(f".{process.pid}.log"))

    @contextmanager
    def kill(self, node: int) -> Iterator[None]:
        signalled = time.monotonic()
        self.retire(self.cluster.nodes[node], signal.SIGKILL)
        self.kills.append(Kill(node, signalled, time.monotonic()))
        yield
        self.cluster.nodes[node] = self.cluster.start(node)

    @contextmanager
    def pause(self, node: int) -> Iterator[None]:
        self.cluster.signal(self.cluster.nodes[node], signal.SIGSTOP)
        yield
        self.cluster.signal(self.cluster.nodes[node], signal.SIGCONT)

    @contextmanager
    def partition(self, node: int) -> Iterator[None]:
        self.cluster.network.cut_off(node)
        yield
        self.cluster.network.heal()

    @contextmanager
    def loss(self, node: int) -> Iterator[None]:
        """Spares clients and the provider: a delayed answer would widen what a kill excuses."""
        network = self.cluster.network
        iptables = " ".join([*network.inside(node), "iptables"])
        drop = "-m statistic --mode random --probability 0.3 -j DROP"
        run(f"{iptables} -A INPUT ! -s {network.provider} {drop}")
        yield
        run(f"{iptables} -F INPUT")

    @contextmanager
    def disk_full(self, node: int) -> Iterator[None]:
        data = self.cluster.folder / f"n{node + 1}/data"
        if not os.path.ismount(data):
            raise RuntimeError(f"{data} is not a file system of its own")
        over = threading.Event()

        def fill() -> None:
            # Again and again: a node deletes files that it cannot complete, which frees space.
            with tempfile.TemporaryFile(dir=data, buffering=0) as ballast:
                while not over.wait(0.05):
                    with suppress(OSError):
                        while ballast.write(bytes(1 << 16)):
                            pass

        filler = threading.Thread(target=fill, daemon=True)
        filler.start()
        yield
        over.set()
        filler.join()

    @contextmanager
    def postgres_crash(self, _: int) -> Iterator[None]:
        cluster = self.cluster
        self.retire(cluster.postgres, signal.SIGQUIT)
        yield
        command = cluster.postgres.command
        cluster.postgres = harness.Process("postgres", command, cluster.folder)
        cluster.processes.all.append(cluster.postgres)
