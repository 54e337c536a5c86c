"""The search for the largest Kubernetes cluster."""

from contextlib import contextmanager

import pytest
from msgspec.structs import replace

from loadtest.cases import nodes
from tests.unit.loadtest.samples import BENCH, RESULT


@pytest.mark.parametrize("overload", [{"p99_ms": 100}, {"errors": 1}, {"seconds": 70}])
@pytest.mark.parametrize("capacity", [0, *nodes.SMALLER_SIZES, 5000, 10_000, 30_000])
def test_the_search_finds_the_capacity_and_never_shrinks_a_cluster(capacity, overload, monkeypatch):
    @contextmanager
    def cluster(_):
        sizes = []

        def measure(size):
            sizes.append(size)
            return RESULT if size <= capacity else replace(RESULT, **overload)

        yield measure
        assert sizes == sorted(sizes)

    monkeypatch.setattr(nodes, "_growing_cluster", cluster)
    (group,) = nodes.GROUPS
    assert [each.value for each in group.run(BENCH, ["nodes-max"])] == [capacity]
