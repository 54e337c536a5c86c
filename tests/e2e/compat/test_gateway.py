"""Tests that run etcdctl and python-etcd on v2 emulated over v3, by a gateway or by --v2-data.

etcdctl's output is compared with its output for vard_http's native v2 store, because the etcd
behind the gateway may be any version. test_etcdctl.py compares the native store with etcd 3.4.

Only every sixth step runs. `ETCDCTL_STEPS=all pytest tests/e2e/compat/test_gateway.py` runs them
all.
"""

import os
import re
from collections.abc import Iterator
from typing import Final

import pytest

from tests.e2e.compat.comparison import assert_same_outcome
from tests.e2e.compat.etcdctl import Etcdctl, Outcome, Step
from tests.e2e.compat.etcdctl_commands import KEYS, WATCHES
from tests.e2e.compat.python_etcd_scenarios import PythonEtcdScenarios
from tests.harness.servers.gateway import v2_on_v3
from tests.harness.servers.processes import Server, start_server

_NOT_COMPARABLE: Final = re.compile("member|cluster-health|_MODIFIED_INDEX")
"""These steps print member names, or an index that advances differently over v3."""

_CREATED_INDEX: Final = re.compile(r"(Created-Index: |\"createdIndex\":)\d+")
"""Over v3, a key keeps its created index when its value is replaced."""

_STRIDE: Final = 1 if os.environ.get("ETCDCTL_STEPS") == "all" else 6
STEPS: Final = [step for step in (*KEYS, *WATCHES) if not _NOT_COMPARABLE.search(str(step))][
    ::_STRIDE
]


@pytest.fixture(
    scope="module", params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard", "members"]
)
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with v2_on_v3(request.param) as server:
        yield server


@pytest.fixture(scope="module")
def etcdctls(server: Server) -> Iterator[tuple[Etcdctl, Etcdctl]]:
    with start_server("vard") as native:
        yield Etcdctl([server]), Etcdctl([native])


def _without_created_index(outcome: Outcome) -> str:
    return _CREATED_INDEX.sub("", repr(outcome))


@pytest.mark.parametrize("step", STEPS, ids=str)
def test_etcdctl_output_matches_the_native_v2_store(
    etcdctls: tuple[Etcdctl, Etcdctl], step: Step
) -> None:
    assert_same_outcome(etcdctls, step, _without_created_index)


class TestPythonEtcd(PythonEtcdScenarios):
    """Tests that come last, because their writes would disturb the comparison above."""
