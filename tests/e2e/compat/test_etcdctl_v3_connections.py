"""Tests that compare etcdctl's v3 certificate flags and DNS discovery on vard_http and on etcd.

Only the exit status and stdout are compared, because stderr has timestamps and gRPC's log lines.
"""

from collections.abc import Iterator
from contextlib import ExitStack

import pytest

from tests.e2e.compat.comparison import KINDS, assert_same_outcome, without_stderr
from tests.e2e.compat.dns_discovery import client_with_dns
from tests.e2e.compat.etcdctl import Etcdctl, ctl
from tests.e2e.compat.etcdctl_v3 import EtcdctlV3
from tests.e2e.compat.etcdctl_v3_commands import DNS, TLS
from tests.e2e.compat.https import client_files, https_server
from tests.harness.servers.secure import Authority

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def files(authority: Authority) -> dict[str, str]:
    return client_files(authority)


@pytest.fixture(scope="module")
def tls_clients(authority: Authority) -> Iterator[list[Etcdctl]]:
    with ExitStack() as stack:
        servers = [stack.enter_context(https_server(kind, authority)) for kind in KINDS]
        yield [EtcdctlV3([server], server.https_url) for server in servers]


@pytest.mark.parametrize(("line", "status"), TLS)
def test_tls_flags_match_etcd(
    tls_clients: list[Etcdctl], files: dict[str, str], line: str, status: int
) -> None:
    assert_same_outcome(tls_clients, ctl(line.format(**files)), without_stderr, status=status)


@pytest.fixture(scope="module")
def dns_clients(tmp_path_factory: pytest.TempPathFactory) -> Iterator[list[Etcdctl]]:
    with ExitStack() as stack:
        yield [
            stack.enter_context(client_with_dns(EtcdctlV3, kind, tmp_path_factory.mktemp(kind)))
            for kind in KINDS
        ]


@pytest.mark.parametrize(("line", "status"), DNS)
def test_dns_discovery_matches_etcd(dns_clients: list[Etcdctl], line: str, status: int) -> None:
    assert_same_outcome(dns_clients, ctl(line), without_stderr, status=status)
