"""Tests that compare vardctl with etcdctl on a member that requires client certificates."""

import re
from collections.abc import Iterator

import pytest

from tests.e2e.compat.comparison import assert_same_outcome
from tests.e2e.compat.etcdctl import Etcdctl, Outcome, ctl
from tests.e2e.compat.etcdctl_commands import TLS
from tests.e2e.compat.https import HttpsServer, client_files, https_server
from tests.e2e.vardctl.vardctl import Vardctl
from tests.harness.clients.vardctl import run_with_environment
from tests.harness.servers.secure import Authority

pytestmark = pytest.mark.etcd


@pytest.fixture(scope="module")
def authority(tmp_path_factory: pytest.TempPathFactory) -> Authority:
    return Authority(tmp_path_factory.mktemp("tls"))


@pytest.fixture(scope="module")
def files(authority: Authority) -> dict[str, str]:
    return client_files(authority)


@pytest.fixture(scope="module")
def server(authority: Authority) -> Iterator[HttpsServer]:
    with https_server("vard", authority) as running:
        yield running


@pytest.mark.parametrize(("line", "status"), TLS)
def test_tls_flags_match_etcdctl(
    server: HttpsServer, files: dict[str, str], line: str, status: int
) -> None:
    clients = [client([server], server.https_url) for client in (Vardctl, Etcdctl)]
    assert_same_outcome(clients, ctl(line.format(**files)), _comparable, status=status)


def _comparable(outcome: Outcome) -> tuple[int, tuple[str, ...], tuple[str, ...]]:
    """Drops the message of a failed handshake, which OpenSSL and Go word differently."""
    handshake = any(
        re.search("is unavailable|TLS alert|verify failed", line) for line in outcome.stderr
    )
    return outcome.status, outcome.stdout, () if handshake else outcome.stderr


def test_tls_files_can_come_from_environment_variables(
    server: HttpsServer, files: dict[str, str]
) -> None:
    for tool in ("VARDCTL", "ETCDCTL"):
        environ = {f"{tool}_{name.upper()}_FILE": path for name, path in files.items()}
        result = run_with_environment(["ls"], {**environ, f"{tool}_ENDPOINTS": server.https_url})
        assert (result.status, result.err) == (0, "")
