"""The judge passes a trial that just meets its figures, and finds each miss."""

from dataclasses import replace

import pytest
from figures import Alert, Call, Figures
from scenarios import SCENARIOS

NAMED = {scenario.name: scenario for scenario in SCENARIOS}
CALL = Call(
    50,
    1,
    is_healthy=True,
    is_stream=True,
    is_complete=True,
    is_from_first_choice=True,
    attempts=1,
)
BROKEN = replace(CALL, is_complete=False)
FIRING = Alert(70, "firing", "overloaded")
RESOLVED = Alert(90, "resolved", "overloaded")
GOOD = Figures(
    NAMED["model-down"],
    1,
    [CALL] * 99,
    [FIRING, RESOLVED],
    began_at=10,
    repaired_at=70,
    recovery_seconds=5,
)
UNRESOLVED = "the alert was not resolved after the repair"


def with_call(call: Call, scenario: str = "model-down") -> Figures:
    return replace(GOOD, scenario=NAMED[scenario], calls=[*GOOD.calls, call])


def with_alerts(*alerts: Alert) -> Figures:
    return replace(GOOD, alerts=list(alerts))


@pytest.mark.parametrize(
    ("figures", "miss"),
    [
        (GOOD, None),
        (with_call(BROKEN), "requests failed"),
        (with_call(replace(BROKEN, sent_at=9)), None),
        (with_call(replace(BROKEN, sent_at=9, is_stream=False)), "requests failed"),
        (
            with_call(replace(CALL, is_from_first_choice=False)),
            "healthy traffic was diverted",
        ),
        (with_call(replace(CALL, is_from_first_choice=False, is_healthy=False)), None),
        (with_call(replace(BROKEN, attempts=21), "no-fallback"), None),
        (
            with_call(replace(BROKEN, attempts=22), "no-fallback"),
            "retries exceeded the budget",
        ),
        (with_call(CALL, "oversized-prompt"), "a false alert"),
        (with_alerts(), "no alert in time"),
        (with_alerts(replace(FIRING, received_at=71), RESOLVED), "no alert in time"),
        (with_alerts(FIRING, FIRING, RESOLVED), "an alert was repeated"),
        (with_alerts(FIRING), UNRESOLVED),
        (
            with_alerts(
                replace(FIRING, received_at=20), replace(RESOLVED, received_at=30)
            ),
            UNRESOLVED,
        ),
        (replace(GOOD, recovery_seconds=None), "traffic did not return"),
        (replace(GOOD, calls=[]), "too few requests were sent"),
    ],
)
def test_each_figure_decides(figures: Figures, miss: str | None) -> None:
    assert figures.misses() == ([miss] if miss else [])
