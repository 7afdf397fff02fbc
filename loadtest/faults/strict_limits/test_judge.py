"""The judge finds one request too many, and a limit that cannot be used."""

import pytest
from judge import Result, Verdict, eventual_margin, judge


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


@pytest.mark.parametrize(
    ("limit", "in_dollars", "least", "most"),
    [
        (1, False, 1, 1),
        (30, False, 29, 31),
        (600, False, 588, 612),
        (1000, True, 900, 1100),
    ],
)
def test_an_eventual_limit_has_a_margin_on_both_sides(
    limit: int, in_dollars: bool, least: int, most: int
) -> None:
    def verdict(served: int) -> Verdict:
        margin = eventual_margin(limit, in_dollars)
        return Result("burst", limit, served, in_dollars, margin=margin).verdict

    assert verdict(least - 1) is Verdict.UNUSABLE
    assert verdict(least) is verdict(most) is Verdict.HELD
    assert verdict(most + 1) is Verdict.EXCEEDED


def test_one_request_too_many_fails_the_run() -> None:
    assert Result("one client", 600, 600).passed
    assert not Result("one client", 600, 601).passed


def test_the_counter_proof_fails_if_the_limit_holds() -> None:
    assert Result("eventual", 600, 601, expected=Verdict.EXCEEDED).passed
    assert not Result("eventual", 600, 600, expected=Verdict.EXCEEDED).passed
