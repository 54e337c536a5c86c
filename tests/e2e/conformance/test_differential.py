"""Compares vard_http with etcd on random v2 requests, and etcd with itself as a control."""

import pytest

from tests.e2e.conformance.differential import compare
from tests.e2e.conformance.runner import format_difference
from tests.harness.servers.processes import Kind

pytestmark = pytest.mark.ci

STEPS = 100


@pytest.mark.etcd
@pytest.mark.parametrize("first", range(0, 20, 5))
def test_vard_responds_like_etcd(first: int) -> None:
    _assert_equal(range(first, first + 5), "etcd", "vard")


@pytest.mark.etcd
def test_etcd_responds_like_etcd() -> None:
    _assert_equal(range(5), "etcd", "etcd")


def _assert_equal(seeds: range, left: Kind, right: Kind) -> None:
    differences = [
        difference for difference in compare(seeds, STEPS, left, right) if difference is not None
    ]
    assert not differences, "\n\n".join(
        format_difference(difference, (left, right)) for difference in differences
    )
