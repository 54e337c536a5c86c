"""Checks that a member whose disk hangs still serves reads and can be stopped."""

import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.e2e.faults.shim import MISSING, Shim, compiled
from tests.harness.clients.v2 import value_of, write
from tests.harness.clients.v3 import get, put
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.servers.processes import Server

pytestmark = pytest.mark.ci

SYNC_DELAY_MICROSECONDS = 1_000_000_000
"""A sync hangs for longer than any timeout of the test, so whatever waits for it fails the test."""

MIN_REQUEST_TIMEOUT_SECONDS = 5


class ServerOnShim(Server):
    """Runs with a preloaded library that can delay its disk syncs."""

    shim: Shim

    def command(self) -> list[str]:
        return ["env", *self.shim.environment(), *super().command()]


@pytest.fixture
def server(tmp_path: Path) -> Iterator[ServerOnShim]:
    library = compiled()
    if library is None:
        pytest.skip(MISSING)
    server = ServerOnShim("vard")
    with server:
        server.shim = Shim(library, server.directory / "data", tmp_path / "control")
        server.start()
        yield server
        server.shim.close()


def test_a_member_with_a_hung_disk_serves_reads_times_out_writes_and_stops(
    server: ServerOnShim,
) -> None:
    write(server, "kept", "1")
    put(server, "kept", "3")
    server.shim.set(sync_delay_us=SYNC_DELAY_MICROSECONDS)
    with server.connect() as writer:
        began = time.monotonic()
        writer.send(request_bytes("PUT", "/v2/keys/kept", {"Content-Type": FORM}, b"value=2"))
        assert value_of(server, "kept") == "1"
        assert get(server, "kept", serializable=True) == "3"
        response = writer.read("PUT")
    assert (response.status, b'"errorCode":300' in response.body) == (500, True)
    assert time.monotonic() - began > MIN_REQUEST_TIMEOUT_SECONDS
    assert server.terminate() == -signal.SIGTERM
    assert "storage unresponsive; exiting" in server.log()
    server.shim.set(sync_delay_us=0)
    server.start()
    assert value_of(server, "kept") in ("1", "2")
