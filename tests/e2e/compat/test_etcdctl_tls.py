"""Tests that compare etcdctl's v2 certificate flags on vard_http and on etcd."""

from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import replace

import pytest

from tests.e2e.compat.comparison import KINDS, assert_same_outcome
from tests.e2e.compat.etcdctl import Etcdctl, Outcome, ctl
from tests.e2e.compat.etcdctl_commands import TLS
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
def etcdctls(authority: Authority) -> Iterator[list[Etcdctl]]:
    with ExitStack() as stack:
        servers = [stack.enter_context(https_server(kind, authority)) for kind in KINDS]
        yield [Etcdctl([server], server.https_url) for server in servers]


@pytest.mark.parametrize(("line", "status"), TLS)
def test_tls_flags_match_etcd(
    etcdctls: list[Etcdctl], files: dict[str, str], line: str, status: int
) -> None:
    assert_same_outcome(etcdctls, ctl(line.format(**files)), _normalize_tls_alert, status=status)


def _normalize_tls_alert(outcome: Outcome) -> Outcome:
    """Removes two differences in the error for a missing client certificate."""
    replacements = {
        # OpenSSL and the Go version of etcd 3.4 send different alerts.
        "tls: certificate required": "tls: bad certificate",
        # This prefix depends on whether the alert arrives before or after etcdctl's request.
        "readLoopPeekFailLocked: ": "",
    }
    stderr = outcome.stderr
    for old, new in replacements.items():
        stderr = tuple(line.replace(old, new) for line in stderr)
    return replace(outcome, stderr=stderr)
