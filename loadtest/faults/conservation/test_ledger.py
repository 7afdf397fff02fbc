"""The judge finds one token of difference, and a kill excuses only what it can lose."""

import pytest
from ledger import Kill, Request, Usage

USAGE = Usage(3, 20, 12_450, 12_450)


@pytest.mark.parametrize(
    "stored",
    [[("a", USAGE._replace(output_tokens=19))], [("a", USAGE)] * 2, [("b", USAGE)]],
)
def test_no_kill_explains_a_wrong_record(stored: list[tuple[str, Usage]]) -> None:
    assert Request("a", 0, 1, 2, 200, [USAGE], [("a", USAGE)]).is_exact()
    request = Request("a", 0, 1, 2, 200, [USAGE], stored)
    assert not request.is_exact()
    assert not request.lost_in([Kill(0, 2, 2)])


@pytest.mark.parametrize(
    ("node", "at", "explained"),
    [(0, 1.5, True), (0, 2.1, True), (0, 2.2, False), (0, 0.9, False), (1, 2, False)],
)
def test_a_missing_record_needs_a_kill(node: int, at: float, explained: bool) -> None:
    request = Request("a", 0, 1, 2, 200, [USAGE])
    assert not request.is_exact()
    assert bool(request.lost_in([Kill(node, at, at)])) is explained
