"""The scenarios of etcdctl and python-etcd on v3's keys: through a gateway, or with --v2-data.

Of etcdctl's command lines some are chosen; `ETCDCTL_STEPS=all pytest tests/compat/test_gateway.py`
runs all. What it should print is what it prints of vard_http's own v2, which test_etcdctl.py
compares with etcd 3.4: the etcd behind may be another.
"""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from typing import Final

import pytest

from tests.compat import test_python_etcd
from tests.compat.etcdctl import Command, Etcdctl
from tests.compat.etcdctl_commands import KEYS, WATCHES, Step
from tests.compat.test_python_etcd import client as client
from tests.harness.gateway import v2_on_v3
from tests.harness.processes import Server, start_server

LEFT_OUT: Final = {
    "test_machines_leader_members_and_statistics": "the members are the gateways",
    "test_users_roles_and_keys_under_auth": "users are changed by v3",
    "test_an_index_that_history_has_lost": "takes a thousand writes",
}
"""Of python-etcd's scenarios, and why."""

STEPS: Final = slice(None, None, 1 if os.environ.get("ETCDCTL_STEPS") == "all" else 6)

_OTHERS: Final = re.compile("member|cluster-health|_MODIFIED_INDEX")
"""What tells the names of members, or an index whose gaps are others."""

_CREATED: Final = re.compile(r"(Created-Index: |\"createdIndex\":)\d+")
"""It stays when a file is replaced."""


@pytest.fixture(
    scope="module", params=[pytest.param("etcd", marks=pytest.mark.etcd), "vard", "members"]
)
def server(request: pytest.FixtureRequest) -> Iterator[Server]:
    with v2_on_v3(request.param) as server:
        yield server


@pytest.fixture(scope="module")
def etcdctls(server: Server) -> Iterator[tuple[Etcdctl, Etcdctl]]:
    with start_server("vard") as own:
        yield Etcdctl([server]), Etcdctl([own])


@pytest.mark.parametrize(
    "step", [step for step in (*KEYS, *WATCHES) if not _OTHERS.search(str(step))][STEPS], ids=str
)
def test_etcdctl_prints_what_it_prints_of_v2_in_its_own_store(
    etcdctls: tuple[Etcdctl, Etcdctl], step: Step
) -> None:
    outcomes = [
        one.run(step) if isinstance(step, Command) else one.follow(step) for one in etcdctls
    ]
    through, own = (_CREATED.sub("", repr(outcome)) for outcome in outcomes)
    assert through == own


# These leave other keys behind, so they come last.
globals().update(
    (name, test)
    for name, test in vars(test_python_etcd).items()
    if name.startswith("test_") and name not in LEFT_OUT
)
