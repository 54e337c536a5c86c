"""Tests that compare etcdctl's v2 DNS discovery on vard_http and on etcd."""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.e2e.compat.comparison import KINDS, assert_same_outcome, without_stderr
from tests.e2e.compat.dns_discovery import client_with_dns
from tests.e2e.compat.etcdctl import Command, Etcdctl
from tests.e2e.compat.etcdctl_commands import DNS

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def etcdctls(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Etcdctl]]:
    with ExitStack() as stack:
        yield [
            stack.enter_context(client_with_dns(Etcdctl, kind, tmp_path_factory.mktemp(kind)))
            for kind in KINDS
        ]


@pytest.mark.parametrize(("command", "status"), DNS, ids=str)
def test_dns_discovery_matches_etcd(etcdctls: list[Etcdctl], command: Command, status: int) -> None:
    assert_same_outcome(etcdctls, command, without_stderr, status=status)
