"""The judge finds one request too many, and a limit that cannot be used."""

import pytest
from judge import Result, Verdict, judge


@pytest.mark.parametrize(
    ("served", "verdict"),
    [
        (581, Verdict.UNUSABLE),
        (582, Verdict.HELD),
        (600, Verdict.HELD),
        (601, Verdict.EXCEEDED),
    ],
)
def test_one_request_decides(served: int, verdict: Verdict) -> None:
    assert judge(600, served) is verdict


def test_one_request_too_many_fails_the_run() -> None:
    assert Result("one client", 600, 600).passed
    assert not Result("one client", 600, 601).passed


def test_the_counter_proof_fails_if_the_limit_holds() -> None:
    assert Result("eventual", 600, 601, expected=Verdict.EXCEEDED).passed
    assert not Result("eventual", 600, 600, expected=Verdict.EXCEEDED).passed
