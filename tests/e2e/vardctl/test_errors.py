"""Checks how client errors are converted to messages and exit statuses."""

import pytest

from vard_http._vardctl.output.console import ExitCode, from_client_error
from vard_http.client import ClientError, ClusterUnavailable, KeyNotFound, RaftInternal

pytestmark = pytest.mark.ci

FULL = RaftInternal(300, "Raft Internal Error", "etcdserver: mvcc: database space exceeded", 7)


@pytest.mark.parametrize(
    ("error", "status", "message"),
    [
        (KeyNotFound(100, "Key not found", "/a", 7), ExitCode.SERVER_ERROR, "(/a) [7]"),
        (ClusterUnavailable({"http://a": "timed out"}), ExitCode.BAD_CONNECTION, "a: timed out"),
        (FULL, ExitCode.SERVER_ERROR, "out of space, because the disk is nearly full"),
    ],
)
def test_client_error_maps_to_a_status_and_message(
    error: ClientError, status: ExitCode, message: str
) -> None:
    failure = from_client_error(error)
    assert failure.status == status
    assert message in (failure.message or "")
