"""Decides from the provider's record whether a limit held and how much of it could be used."""

from dataclasses import dataclass
from enum import Enum

# How much of a limit clients can use at least, in per cent.
USABLE = 97


class Verdict(Enum):
    HELD = "held"
    EXCEEDED = "exceeded"
    UNUSABLE = "not usable"


def eventual_margin(limit: int, in_dollars: bool) -> int:
    """Returns how far connected nodes may miss an eventual limit, in either direction.

    That is a tenth of a budget, and one request or 2 % of a limit on requests. A limit of
    one request has no margin, because serving none or twice the limit must fail.
    """
    return limit // 10 if in_dollars else min(max(1, limit // 50), limit - 1)


def judge(limit: int, served: int, margin: int | None = None) -> Verdict:
    """Judges what the provider served in total. Without a margin, the limit is strict."""
    if served > limit + (margin or 0):
        return Verdict.EXCEEDED
    least = limit * USABLE / 100 if margin is None else limit - margin
    if served < least:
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
    margin: int | None = None

    @property
    def verdict(self) -> Verdict:
        return judge(self.limit, self.served, self.margin)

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
