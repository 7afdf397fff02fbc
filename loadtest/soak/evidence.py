"""What a run observes. All times are seconds of the monotonic clock."""

from collections import Counter
from dataclasses import dataclass, field
from typing import NamedTuple

from conservation.ledger import Kill, Usage

NAMES = ("n1", "n2", "n3", "site")
# The node that is never restarted, and the edge site.
STEADY, SITE = 0, 3


class Bill(NamedTuple):
    """An attempt as the provider saw it. It is not whole if either side broke it off."""

    usage: Usage
    is_whole: bool = True
    is_flaky: bool = False


class Record(NamedTuple):
    key: str
    usage: Usage
    is_estimate: bool = False


@dataclass
class Visit:
    """One use of a feature. All its requests have the same number."""

    feature: str
    node: int
    begun: float
    ended: float = 0
    outcome: str = ""
    error: str = ""
    key: str = ""
    sent_bytes: int = 0
    has_left: bool = False
    bills: list[Bill] = field(default_factory=list)
    records: list[Record] = field(default_factory=list)


class Event(NamedTuple):
    kind: str
    begun: float
    ended: float

    def overlaps(self, visit: Visit) -> bool:
        return self.begun < visit.ended and visit.begun < self.ended


class Sample(NamedTuple):
    at: float
    process: str
    pid: int
    measure: str
    value: float


@dataclass
class Evidence:
    begun: float = 0
    ended: float = 0
    # Unix time minus monotonic time.
    clock_offset: float = 0
    visits: list[Visit] = field(default_factory=list)
    events: list[Event] = field(default_factory=list)
    kills: list[Kill] = field(default_factory=list)
    samples: list[Sample] = field(default_factory=list)
    # What happened outside of requests, such as traces and alerts that arrived.
    effects: Counter[str] = field(default_factory=Counter)
    # The output of `tyr cluster audit` after the traffic.
    audit: str = ""
    problems: list[str] = field(default_factory=list)

    def during(self, visit: Visit, *kinds: str) -> bool:
        return any(one.kind in kinds and one.overlaps(visit) for one in self.events)

    def was_killed(self, visit: Visit) -> bool:
        return any(
            kill.may_lose(visit.node, visit.begun, visit.ended) for kill in self.kills
        )
