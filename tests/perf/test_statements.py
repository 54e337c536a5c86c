"""Checks that a request runs no more SQL statements than budget.json records.

Function calls are counted too, but only reported by `python -m tests.perf`: a limit on them would
penalize every helper that is extracted for clarity.
"""

import asyncio

import pytest

from tests.perf.counting import SCRIPTS, count_v2, read_budget

REQUESTS = 320
TOLERANCE = 1.1

ADVICE = "if the increase is intended, record it with `python -m tests.perf --record`"


@pytest.fixture(scope="module")
def counts():
    return asyncio.run(count_v2(REQUESTS))


@pytest.mark.parametrize("name", SCRIPTS)
def test_a_request_stays_within_its_sql_statements(name, counts):
    assert counts[name].statements <= read_budget()[name].statements * TOLERANCE + 0.01, ADVICE
