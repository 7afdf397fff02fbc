"""The rules that a run must meet. Each function yields the violations that it finds."""

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping
from decimal import Decimal
from statistics import median
from typing import NamedTuple

from conservation.ledger import Usage, total

from soak.evidence import NAMES, SITE, STEADY, Event, Evidence, Sample, Visit

# By how much the median of the last third may exceed that of the middle third: a part, and an amount.
GROWTH = {
    "heap_mib": (0.05, 0),
    "rss_mib": (0.05, 0),
    "descriptors": (0, 4),
    "threads": (0, 2),
    "connections": (0, 1),
}
# The default of `store.pool`. During an upgrade, four processes have one.
POOL = 4
# In these faults, the provider can complete a response that never reaches Tyr.
CUTS = ("provider_resets", "provider_silent")
# The outcome of a WebSocket that was closed between two responses, which only these operations may cause.
CLOSED_IDLE = "closed while idle"
STOPS = ("node_restart", "node_upgrade", "site_restart")
# The time in which iptables applies a cut.
CUT_DELAY_SECONDS = 1


class Trend(NamedTuple):
    process: str
    measure: str
    seconds: float
    thirds: list[float]
    peak: float


def trends(samples: Iterable[Sample]) -> Iterator[Trend]:
    """Covers Postgres, and the longest life of the steady node and of the site."""
    lives = defaultdict[tuple[str, str], dict[int, list[Sample]]](dict)
    for sample in samples:
        if sample.process in (NAMES[STEADY], NAMES[SITE], "postgres"):
            life = lives[sample.process, sample.measure].setdefault(sample.pid, [])
            life.append(sample)
    for (process, measure), by_pid in lives.items():
        life = max(by_pid.values(), key=len)
        values, count = [sample.value for sample in life], len(life)
        if measure in GROWTH and count >= 3:
            thirds = [values[n * count // 3 : (n + 1) * count // 3] for n in range(3)]
            seconds = life[-1].at - life[0].at
            yield Trend(process, measure, seconds, [*map(median, thirds)], max(values))


def resources(evidence: Evidence) -> Iterator[str]:
    found = list(trends(evidence.samples))
    for process in (NAMES[STEADY], NAMES[SITE], "postgres"):
        seconds = [trend.seconds for trend in found if trend.process == process]
        if max(seconds, default=0) < (evidence.ended - evidence.begun) / 2:
            yield f"{process} has no samples for half of the run"
    for process, measure, _, (_, middle, last), peak in found:
        part, amount = GROWTH[measure]
        if last > middle * (1 + part) + amount:
            yield f"{measure} of {process} still grows: from {middle:.1f} to {last:.1f}"
        if measure == "connections" and (last > 3 * POOL or peak > 4 * POOL):
            yield f"the nodes exceed their pools: {last:.0f} connections, at most {peak:.0f}"


def longest_output(key: str, evidence: Evidence) -> int:
    visits = (visit for visit in evidence.visits if visit.key == key)
    bills = (bill for visit in visits for bill in visit.bills)
    return max((bill.usage.output_tokens for bill in bills), default=0)


def compare(visit: Visit, evidence: Evidence) -> str:
    """Returns `exact`, the documented reason of a difference, or `unexplained`."""
    if any(record.key != visit.key for record in visit.records):
        return "unexplained"
    # The last record of a request has the charges of its failed attempts too.
    recorded = total(record.usage for record in visit.records)
    if recorded.charged_to_budget != recorded.nano_dollars:
        return "unexplained"
    unrecorded = list(visit.bills)
    estimates = list[Usage]()
    for record in visit.records:
        usage = record.usage._replace(charged_to_budget=record.usage.nano_dollars)
        if record.is_estimate:
            estimates.append(usage)
        elif matches := [bill for bill in unrecorded if bill.usage == usage]:
            unrecorded.remove(
                max(matches, key=lambda one: (one.is_whole, not one.is_flaky))
            )
        elif any(usage):
            return "unexplained"
    if not estimates and not any(any(bill.usage) for bill in unrecorded):
        return "exact"

    was_cut = evidence.during(visit, *CUTS)
    broken = [
        bill
        for bill in unrecorded
        if not bill.is_whole or visit.has_left or (was_cut and bill.is_flaky)
    ]
    # An attempt that timed out during a cut is charged although it never arrived.
    if len(estimates) > len(broken) + was_cut:
        return "unexplained"
    sent = total(bill.usage for bill in broken).output_tokens
    unsent = total(estimates).output_tokens - sent
    # A response that never arrived is charged the mean length of its key's responses.
    is_lost = was_cut or evidence.was_killed(visit)
    if unsent > 0 and not (is_lost and unsent <= longest_output(visit.key, evidence)):
        return "unexplained"
    if any(estimate.input_tokens > visit.sent_bytes for estimate in estimates):
        return "unexplained"
    are_all_broken = len(broken) == len(unrecorded)
    if are_all_broken and estimates:
        return "estimated"
    if evidence.was_killed(visit):
        return "lost in a kill"
    # A broken attempt is free only if another one replaced it.
    if are_all_broken and visit.outcome == "served":
        return "failed attempt"
    return "unexplained"


def accounts(evidence: Evidence) -> Iterator[str]:
    for number, visit in enumerate(evidence.visits):
        # Otherwise a run without bills and records would pass.
        is_unbilled = visit.outcome == "served" and not visit.bills
        if is_unbilled or compare(visit, evidence) == "unexplained":
            yield f"bills and records of visit {number} differ: {visit}"


def counters(evidence: Evidence) -> Iterator[str]:
    """A budget's counter must equal its records, plus at most what kills have lost."""
    lost = sum(
        bill.usage.nano_dollars
        for visit in evidence.visits
        if compare(visit, evidence) == "lost in a kill"
        for bill in visit.bills
    )
    # The columns are RECORDS, STORED and COUNTED.
    rows = re.findall(
        r"^(\S+) .*? \$([\d.]+) +\$[\d.]+ +\$([\d.]+) ", evidence.audit, re.MULTILINE
    )
    if not rows:
        yield "the audit lists no budget"
    for limit, recorded, counted in rows:
        if not 0 <= (Decimal(counted) - Decimal(recorded)) * 10**9 <= lost:
            yield f"{limit} has counted ${counted}, but its records have ${recorded}"


def may_fail(visit: Visit, fault: Event) -> bool:
    """A cut may break a stream that has begun. Later requests must fail over."""
    is_later = fault.kind in CUTS and visit.begun > fault.begun + CUT_DELAY_SECONDS
    return fault.overlaps(visit) and not is_later


def failures(evidence: Evidence, excuses: Mapping[str, Iterable[str]]) -> Iterator[str]:
    """`excuses` has the faults that may fail each feature, besides a kill of its node."""
    for number, visit in enumerate(evidence.visits):
        faults = (one for one in evidence.events if one.kind in excuses[visit.feature])
        if visit.error and not (
            evidence.was_killed(visit) or any(may_fail(visit, one) for one in faults)
        ):
            yield f"visit {number} ({visit.feature} at {NAMES[visit.node]}) failed: {visit.error}"
        stops = (one for one in evidence.events if one.kind in STOPS)
        if visit.outcome == CLOSED_IDLE and not any(
            one.overlaps(visit) for one in stops
        ):
            yield f"visit {number} at {NAMES[visit.node]} lost its WebSocket although no node was stopping"


def coverage(
    evidence: Evidence, outcomes: Mapping[str, Iterable[str]], effects: Iterable[str]
) -> Iterator[str]:
    """Each feature must have each of its outcomes in both halves of the run."""
    middle = (evidence.begun + evidence.ended) / 2
    seen = {(one.feature, one.outcome, one.begun > middle) for one in evidence.visits}
    for feature, wanted in outcomes.items():
        for outcome in wanted:
            for is_late, half in enumerate(("first", "second")):
                if (feature, outcome, is_late) not in seen:
                    yield f"{feature} was never {outcome} in the {half} half"
    happened = evidence.effects + Counter(event.kind for event in evidence.events)
    yield from (f"never happened: {name}" for name in effects if not happened[name])


def overspending(
    evidence: Evidence, feature: str, period: int, nano_dollars: int
) -> Iterator[str]:
    """Adds up the provider's bills by period, without visits that span two periods."""
    spent = Counter[float]()
    for visit in evidence.visits:
        first, last = (
            (at + evidence.clock_offset) // period for at in (visit.begun, visit.ended)
        )
        if visit.feature == feature and first == last:
            spent[first] += sum(bill.usage.nano_dollars for bill in visit.bills)
    for amount in spent.values():
        if amount > nano_dollars:
            yield f"{feature} spent {amount} of {nano_dollars} nano-dollars in a period"


def overshoot(
    evidence: Evidence, feature: str, window: int, requests: int
) -> Iterator[str]:
    """Checks a sliding window. Rate limits are not strict at a site."""
    billed = [
        visit
        for visit in evidence.visits
        if visit.feature == feature and visit.node != SITE and visit.bills
    ]
    for first in billed:
        end = first.begun + window
        count = sum(first.begun <= one.begun and one.ended < end for one in billed)
        if count > requests:
            yield f"{feature} admitted {count} of {requests} requests in {window} s"
