"""These tests cover parsing h2load's output, in which gRPC errors look like successes."""

from __future__ import annotations

import pytest

from loadtest.cases.v3 import ToolFailed, read_h2load

PRINTED = """
finished in 2.01s, 2813.50 req/s, 197.92KB/s
requests: 5627 total, 5691 started, 5627 done, 5600 succeeded, 27 failed, 0 errored, 0 timeout
status codes: 5627 2xx, 0 3xx, 0 4xx, 0 5xx
traffic: 395.85KB (405350) total, 11.18KB (11446) headers (space savings 94.65%), 175KB ({}) data
                     min         max         mean         sd        +/- sd
"""


def test_the_results_of_h2load_are_parsed() -> None:
    result = read_h2load(PRINTED.format(179939))

    assert (result.requests, result.seconds, result.errors) == (5627, 2.01, 27)


def test_responses_without_a_message_are_a_failure() -> None:
    with pytest.raises(ToolFailed, match=r"\(179\) data"):
        read_h2load(PRINTED.format(179))


def test_other_output_is_a_failure() -> None:
    with pytest.raises(ToolFailed, match="connection refused"):
        read_h2load("connection refused")
