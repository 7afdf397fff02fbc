"""Decides from the provider's record whether a limit held and how much of it could be used."""

from dataclasses import dataclass
from enum import Enum

# How much of a limit clients can use at least, in per cent.
USABLE = 97


class Verdict(Enum):
    HELD = "held"
    EXCEEDED = "exceeded"
    UNUSABLE = "not usable"


def judge(limit: int, served: int) -> Verdict:
    """Judges what the provider served in total. One unit more than the limit is too much."""
    if served > limit:
        return Verdict.EXCEEDED
    if served * 100 < limit * USABLE:
        return Verdict.UNUSABLE
    return Verdict.HELD


@dataclass(frozen=True)
class Result:
    """What the provider served in one scenario, in requests or nano-dollars."""

    scenario: str
    limit: int
    served: int
    in_dollars: bool = False
    expected: Verdict = Verdict.HELD

    @property
    def verdict(self) -> Verdict:
        return judge(self.limit, self.served)

    @property
    def passed(self) -> bool:
        return self.verdict is self.expected

    def amount(self, units: int) -> str:
        return f"${units / 1e9:.6f}" if self.in_dollars else str(units)

    def row(self) -> str:
        """A row of the table."""
        share = f"{100 * self.served / self.limit:.1f} %"
        failed = f"**FAIL**, expected: {self.expected.value}"
        cells = [
            self.scenario,
            self.amount(self.limit),
            self.amount(self.served),
            share,
            self.verdict.value,
            "pass" if self.passed else failed,
        ]
        return f"| {' | '.join(cells)} |"
