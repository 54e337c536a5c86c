"""etcdctl's v3 client on vard_http and on etcd: what it prints must be equal.

The commands run in order on one fresh cluster of each kind. Ids, ports, sizes and times are taken
out.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.cluster.client import wait_until
from tests.cluster.membership import NO_RECONFIG_CHECK
from tests.compat.etcdctl import Command, Outcome
from tests.compat.etcdctl_commands import Step, ctl
from tests.compat.etcdctl_v3 import EtcdctlV3
from tests.compat.etcdctl_v3_commands import OF_THREE, STEPS
from tests.harness.cluster import running_cluster
from tests.harness.processes import start_server

pytestmark = pytest.mark.etcd

Pair = tuple[EtcdctlV3, EtcdctlV3]
CALM = ["--heartbeat-interval=300", "--election-timeout=3000"]
"""No elections on a busy machine."""
READING = ("get", "endpoint", "member list", "lease list", "alarm list")
"""What may be asked again, as a member of several hears late of what another one was told."""


@pytest.fixture(scope="module", params=[1, 3])
def pair(request: pytest.FixtureRequest) -> Iterator[Pair]:
    """Clients of a fresh cluster of each kind.

    Of several members etcd's take no other before they have been connected for five seconds.
    """
    flags = CALM if request.param == 1 else [*CALM, NO_RECONFIG_CHECK]
    with ExitStack() as stack:
        clusters = (
            stack.enter_context(running_cluster(kind, request.param, flags))
            for kind in ("vard", "etcd")
        )
        vard, etcd = (EtcdctlV3(cluster.servers) for cluster in clusters)
        yield vard, etcd


def both(pair: Pair, step: Step) -> list[Outcome]:
    return [each.run(step) if isinstance(step, Command) else each.follow(step) for each in pair]


@pytest.mark.parametrize("step", STEPS, ids=str)
def test_command(pair: Pair, step: Step) -> None:
    vard, etcd = both(pair, step)
    if vard != etcd and len(pair[0].servers) > 1 and str(step).startswith(READING):
        wait_until(lambda: len(set(both(pair, step))) == 1, str(step))
    else:
        assert vard == etcd


def test_commands_that_need_several_members() -> None:
    with ExitStack() as stack:
        clusters = [
            stack.enter_context(running_cluster(kind, 3, [*CALM, NO_RECONFIG_CHECK]))
            for kind in ("vard", "etcd")
        ]
        vard, etcd = (EtcdctlV3(cluster.servers) for cluster in clusters)
        for step in OF_THREE:
            outcomes = both((vard, etcd), step)
            assert outcomes[0] == outcomes[1], str(step)


def test_a_member_answers_who_had_it_removed() -> None:
    """Not compared: an etcd often stops before it has answered."""
    with running_cluster("vard", 3, [*CALM, NO_RECONFIG_CHECK]) as cluster:
        server = cluster.servers[0]
        removed = EtcdctlV3([server]).run(ctl(f"member remove {{id:{server.endpoint.name}}}"))
        assert (removed.status, removed.stderr) == (0, ())


def test_commands_do_what_they_say() -> None:
    """Equal output alone would not show that anything worked."""
    with start_server("vard") as server:
        etcdctl = EtcdctlV3([server])
        granted = etcdctl.run(ctl("lease grant 600"))
        assert granted == Outcome(0, ("lease <id> granted with TTL(600s)\n",), ())
        assert etcdctl.run(ctl("put foo bar")) == Outcome(0, ("OK\n",), ())
        assert etcdctl.run(ctl("get foo")) == Outcome(0, ("foo\n", "bar\n"), ())
        assert etcdctl.run(ctl("del foo")) == Outcome(0, ("1\n",), ())
        assert etcdctl.run(ctl("get foo")) == Outcome(0, (), ())
