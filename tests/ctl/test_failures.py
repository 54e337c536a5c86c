"""How errors of the client are told, and their exit statuses."""

from __future__ import annotations

import pytest

from vard_http.client import ClientError, ClusterUnavailable, KeyNotFound, RaftInternal
from vard_http.ctl.console import ExitCode, from_client_error

FULL = RaftInternal(300, "Raft Internal Error", "etcdserver: mvcc: database space exceeded", 7)


@pytest.mark.parametrize(
    ("error", "status", "told"),
    [
        (KeyNotFound(100, "Key not found", "/a", 7), ExitCode.SERVER_ERROR, "(/a) [7]"),
        (ClusterUnavailable({"http://a": "timed out"}), ExitCode.BAD_CONNECTION, "a: timed out"),
        (FULL, ExitCode.SERVER_ERROR, "there is no room for writes, as the disk is nearly full"),
    ],
)
def test_a_failure_has_a_status_and_the_reason(
    error: ClientError, status: ExitCode, told: str
) -> None:
    failure = from_client_error(error)
    assert failure.status == status
    assert told in (failure.message or "")
