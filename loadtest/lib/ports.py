"""Ports for the servers that tests and benchmarks start.

A port that the kernel offers may go to another suite before the server binds it. So these lie above
the ephemeral range, and each process reserves them in blocks, by keeping the first one bound.
"""

import random
import socket
import threading
from collections.abc import Iterator
from contextlib import ExitStack

BLOCK = 50
BLOCKS = range(61_000, 65_536 - BLOCK, BLOCK)


def _binds(candidate: socket.socket, port: int) -> bool:
    try:
        candidate.bind(("127.0.0.1", port))
    except OSError:
        return False
    return True


def _reserved_ports() -> Iterator[int]:
    with ExitStack() as reservations:
        for first in random.SystemRandom().sample(BLOCKS, len(BLOCKS)):
            if _binds(reservations.enter_context(socket.socket()), first):
                yield from range(first + 1, first + BLOCK)


_ports = _reserved_ports()
_lock = threading.Lock()


def free_port() -> int:
    """An unused port that no other caller gets while this process runs."""
    with _lock:
        for port in _ports:
            with socket.socket() as probe:
                if _binds(probe, port):
                    return port
    raise OSError("all ports for test servers are reserved")
