"""Compares vard_http with etcd on random v3 requests, and etcd with itself as a control."""

import pytest

from tests.e2e.conformance import v3access
from tests.e2e.conformance.v3differential import compare
from tests.harness.servers.processes import Kind

pytestmark = pytest.mark.ci


@pytest.mark.etcd
@pytest.mark.parametrize(
    ("left", "right", "seeds"), [("etcd", "vard", range(8)), ("etcd", "etcd", range(2))]
)
def test_responses_and_events_are_equal(left: Kind, right: Kind, seeds: range) -> None:
    differences = [
        str(difference) for difference in compare(seeds, 100, left, right) if difference is not None
    ]
    assert not differences, "\n\n".join(differences)


@pytest.mark.etcd
@pytest.mark.parametrize("seed", [0, 1])
def test_users_have_the_same_permissions(seed: int) -> None:
    assert v3access.compare(seed, 150, "etcd", "vard") is None
