"""Compares the usage records of each request with what the provider billed for it."""

from collections.abc import Iterable
from dataclasses import dataclass, field
from typing import NamedTuple

# A kill may lose one commit interval. The rest allows for the writer's wait for a busy processor.
LOSS_WINDOW = 0.1 + 0.05


class Usage(NamedTuple):
    input_tokens: int = 0
    output_tokens: int = 0
    nano_dollars: int = 0
    charged_to_budget: int = 0


def total(usages: Iterable[Usage]) -> Usage:
    return Usage(*map(sum, zip(*usages, strict=True)))


class Kill(NamedTuple):
    node: int
    signalled: float
    dead: float

    def may_lose(self, node: int, begun: float, ended: float) -> bool:
        """Returns true if a request was in flight at this kill, or had only just ended."""
        recent = ended > self.signalled - LOSS_WINDOW
        return node == self.node and begun < self.dead and recent


@dataclass
class Request:
    """One request as its client, the provider and the store saw it. Status 0 is no complete answer."""

    key: str
    node: int
    begun: float
    ended: float = 0
    status: int = 0
    billed: list[Usage] = field(default_factory=list)
    stored: list[tuple[str, Usage]] = field(default_factory=list)

    def is_exact(self) -> bool:
        # Otherwise a run whose two records are both empty would pass.
        if self.status == 200 and not self.billed:
            return False
        if any(key != self.key for key, _ in self.stored):
            return False
        return total(self.billed) == total(usage for _, usage in self.stored)

    def lost_in(self, kills: Iterable[Kill]) -> Kill | None:
        """Returns the kill that explains a missing record. No kill explains a wrong one."""
        if self.stored or not self.billed:
            return None
        for kill in kills:
            if kill.may_lose(self.node, self.begun, self.ended):
                return kill
        return None
