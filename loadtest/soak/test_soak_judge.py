"""Each rule passes a healthy run, and fails one with the defect that it looks for."""

from collections.abc import Callable
from dataclasses import replace

import pytest
from conservation.ledger import Kill, Usage

from soak import judge
from soak.evidence import SITE, Bill, Event, Evidence, Record, Sample, Visit

USAGE = Usage(10, 20, 13_500, 13_500)
WHOLE, BROKEN, FLAKY = Bill(USAGE), Bill(USAGE, False), Bill(USAGE, is_flaky=True)
EXACT, ESTIMATE = Record("a", USAGE), Record("a", Usage(12, 5, 4800, 4800), True)
VISIT = Visit("chat", 0, 1, 2, "served", key="a", sent_bytes=100)
KILL, CUT = Kill(0, 2, 2), Event("provider_resets", 0, 3)


def sampled(process: str, measure: str, curve: Callable[[int], float]) -> Evidence:
    """An hour in which one measure follows a curve by the minute, and all else is constant."""
    curves: dict[tuple[str, str], Callable[[int], float]] = {
        ("n1", "threads"): lambda _: 10,
        ("site", "threads"): lambda _: 10,
        ("postgres", "connections"): lambda _: 9,
        (process, measure): curve,
    }
    samples = [
        Sample(60 * minute, name, 1, unit, value(minute))
        for (name, unit), value in curves.items()
        for minute in range(60)
    ]
    return Evidence(ended=3600, samples=samples)


@pytest.mark.parametrize(
    ("process", "measure", "curve", "passes"),
    [
        ("n1", "heap_mib", lambda minute: 30 + min(minute, 20), True),
        ("n1", "heap_mib", lambda minute: 90 if minute == 50 else 30, True),
        ("n1", "heap_mib", lambda minute: 30 + minute / 10, False),
        ("site", "descriptors", lambda minute: 50 + minute // 4, False),
        ("site", "threads", lambda minute: 10 + minute // 5, False),
        ("postgres", "connections", lambda minute: 3 + minute // 10, False),
        ("postgres", "connections", lambda _: 13, False),
    ],
)
def test_resources_must_level_off(
    process: str, measure: str, curve: Callable[[int], float], passes: bool
) -> None:
    assert any(judge.resources(sampled(process, measure, curve))) is not passes


def test_restarts_cannot_hide_a_leak() -> None:
    evidence = sampled("n1", "threads", lambda _: 10)
    evidence.samples = [
        one._replace(pid=int(one.at // 1200)) for one in evidence.samples
    ]
    assert len(list(judge.resources(evidence))) == 3


@pytest.mark.parametrize(
    "records",
    [
        [EXACT, EXACT],
        [EXACT, ESTIMATE],
        [ESTIMATE],
        [EXACT._replace(key="b")],
        [Record("a", USAGE._replace(output_tokens=19))],
        [Record("a", USAGE._replace(charged_to_budget=0))],
    ],
)
def test_no_kill_explains_a_wrong_record(records: list[Record]) -> None:
    visit = replace(VISIT, bills=[WHOLE], records=records)
    assert any(judge.accounts(Evidence(visits=[visit], kills=[KILL])))


@pytest.mark.parametrize(
    ("bills", "records", "evidence", "verdict"),
    [
        ([WHOLE], [EXACT], Evidence(), "exact"),
        ([WHOLE, WHOLE], [EXACT], Evidence(), "unexplained"),
        ([WHOLE], [], Evidence(kills=[KILL]), "lost in a kill"),
        ([WHOLE], [], Evidence(kills=[Kill(0, 2.2, 2.2)]), "unexplained"),
        ([BROKEN, WHOLE], [EXACT], Evidence(), "failed attempt"),
        ([BROKEN, WHOLE], [ESTIMATE], Evidence(), "unexplained"),
        ([BROKEN], [ESTIMATE], Evidence(), "estimated"),
        ([BROKEN], [ESTIMATE, ESTIMATE], Evidence(), "unexplained"),
        ([BROKEN], [Record("a", Usage(10, 21), True)], Evidence(), "unexplained"),
        ([BROKEN], [Record("a", Usage(101, 0), True)], Evidence(), "unexplained"),
        ([FLAKY, WHOLE], [EXACT], Evidence(events=[CUT]), "failed attempt"),
        ([WHOLE], [], Evidence(events=[CUT]), "unexplained"),
    ],
)
def test_a_difference_needs_a_documented_reason(
    bills: list[Bill], records: list[Record], evidence: Evidence, verdict: str
) -> None:
    visit = replace(VISIT, bills=bills, records=records)
    assert judge.compare(visit, evidence) == verdict


@pytest.mark.parametrize(
    ("output", "events", "verdict"),
    [(20, [CUT], "estimated"), (21, [CUT], "unexplained"), (20, [], "unexplained")],
)
def test_a_lost_response_costs_no_more_than_the_longest_of_its_key(
    output: int, events: list[Event], verdict: str
) -> None:
    unsent = Bill(USAGE._replace(output_tokens=0), False)
    records = [EXACT, Record("a", Usage(10, output), True)]
    visit = replace(VISIT, bills=[unsent, WHOLE], records=records)
    assert judge.compare(visit, Evidence(visits=[visit], events=events)) == verdict


def test_served_and_abandoned_requests_are_not_free() -> None:
    left = replace(VISIT, outcome="left", has_left=True, bills=[BROKEN])
    assert len(list(judge.accounts(Evidence(visits=[VISIT, left])))) == 2


@pytest.mark.parametrize(
    ("counted", "passes"),
    [
        ("2", True),
        ("2.0000135", True),
        ("2.000014", False),
        ("1.9", False),
        ("", False),
    ],
)
def test_a_counter_must_equal_its_records(counted: str, passes: bool) -> None:
    audit = f"customer/acme/usd/1M/calendar  usd  2027-01-01T00:00:00Z  9  $2  $2  ${counted}  $100"
    lost = replace(VISIT, bills=[WHOLE])
    evidence = Evidence(visits=[lost], kills=[KILL], audit=audit)
    assert any(judge.counters(evidence)) is not passes


def test_a_failure_needs_a_fault_that_excuses_it() -> None:
    evidence = Evidence(visits=[replace(VISIT, error="502")], events=[CUT])
    assert not any(judge.failures(evidence, {"chat": [CUT.kind]}))
    assert any(judge.failures(evidence, {"chat": []}))
    evidence.visits[0].begun = 1.5
    assert any(judge.failures(evidence, {"chat": [CUT.kind]}))


@pytest.mark.parametrize(
    ("event", "passes"),
    [
        (Event("node_restart", 0, 3), True),
        (Event("node_restart", 3, 4), False),
        (Event("reload", 0, 3), False),
    ],
)
def test_only_a_stop_may_close_an_idle_websocket(event: Event, passes: bool) -> None:
    closed = replace(VISIT, outcome=judge.CLOSED_IDLE)
    evidence = Evidence(visits=[closed], events=[event])
    assert any(judge.failures(evidence, {"chat": []})) is not passes


def test_a_feature_must_work_in_both_halves() -> None:
    evidence, outcomes = Evidence(ended=10, visits=[VISIT]), {"chat": ["served"]}
    assert any(judge.coverage(evidence, outcomes, []))
    evidence.visits.append(replace(VISIT, begun=8))
    assert not any(judge.coverage(evidence, outcomes, []))
    assert any(judge.coverage(evidence, outcomes, ["traces"]))


def test_strict_limits_are_judged_by_the_bills() -> None:
    visit = replace(VISIT, bills=[WHOLE])
    later = replace(visit, begun=61, ended=62)
    evidence = Evidence(visits=[visit, replace(visit, node=SITE), later])
    assert not any(judge.overspending(evidence, "chat", 60, 27_000))
    assert any(judge.overspending(evidence, "chat", 60, 26_999))
    assert not any(judge.overshoot(evidence, "chat", 60, 1))
    assert any(judge.overshoot(evidence, "chat", 62, 1))
