"""Tyr's promises hold for every pair of deployment, request type, feature and fault."""

import asyncio
import functools
import itertools
import os
from concurrent.futures import ThreadPoolExecutor

import pytest
import trials
from broken_build import DEFECTS, SOURCE
from checks import CHECKS, violations
from rows import DIMENSIONS, generate

ONLY = set(filter(None, os.environ.get("COMBINATIONS_ONLY", "").split(",")))
ROTATION = int(os.environ.get("COMBINATIONS_ROTATION", "0"))
ROWS = [row for row in generate(ROTATION) if ONLY <= set(row.values)]

# Known defects: the values of the rows, the checks that they fail, and the cause. All other checks
# apply to these rows too. An entry must be removed once its rows pass.
EXPECTED_FAILURES: list[tuple[set[str], set[str], str]] = []


@functools.cache
def run(deployment):
    """Also caches a failure to start, which each row would otherwise repeat."""
    rows = [row for row in ROWS if row.deployment == deployment]
    with ThreadPoolExecutor() as pool:
        return pool.submit(asyncio.run, trials.run(deployment, rows))


def violations_of(row):
    return violations(
        next(trial for trial in run(row.deployment).result() if trial.row == row)
    )


@pytest.mark.parametrize("row", ROWS, ids=lambda row: row.name)
def test_row(row):
    found = violations_of(row)
    known = {
        check: cause
        for values, checks, cause in EXPECTED_FAILURES
        if values <= set(row.values)
        for check in checks
    }
    unexpected = [
        f"{check}: {texts[0]}" for check, texts in found.items() if check not in known
    ]
    if unexpected:
        pytest.fail("\n".join(unexpected), pytrace=False)
    if found:
        pytest.xfail("; ".join({known[check] for check in found}))


@pytest.mark.skipif(bool(ONLY), reason="needs all rows")
def test_expected_failures_still_fail():
    for values, checks, cause in EXPECTED_FAILURES:
        failed = {
            check
            for row in ROWS
            if values <= set(row.values)
            for check in violations_of(row)
        }
        assert checks <= failed, f"remove the entry: {cause}"


def test_rows_have_every_pair():
    covered = {
        pair
        for row in generate(ROTATION)
        for pair in itertools.combinations(row.values, 2)
    }
    for first, second in itertools.combinations(DIMENSIONS, 2):
        assert set(itertools.product(first, second)) <= covered


def test_each_check_has_a_defect_that_fits_the_source():
    assert set(DEFECTS) == {check.__name__ for check in CHECKS}
    for name, defect in DEFECTS.items():
        assert (SOURCE / defect.path).read_text().count(defect.before) == 1, name
