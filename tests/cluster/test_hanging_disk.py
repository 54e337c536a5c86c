"""A disk that does not answer: the member goes on with what needs none, and can be stopped."""

from __future__ import annotations

import signal
import time
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.cluster.client import value_of, write
from tests.faults.shim import MISSING, Shim, compiled
from tests.harness.processes import Server
from tests.harness.v3 import get, put
from tests.harness.wire import FORM, request_bytes

HANGS_US = 120_000_000


class ServerOnShim(Server):
    """One whose disk can be made to hang."""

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


def test_a_member_whose_disk_hangs_answers_in_time_and_ends_when_told_to(
    server: ServerOnShim,
) -> None:
    write(server, "kept", "1")
    put(server, "kept", "3")
    server.shim.set(sync_delay_us=HANGS_US)
    with server.connect() as writing:
        began = time.monotonic()
        writing.send(request_bytes("PUT", "/v2/keys/kept", {"Content-Type": FORM}, b"value=2"))
        assert value_of(server, "kept") == "1"
        assert get(server, "kept", serializable=True) == "3"
        answer = writing.read("PUT", timeout=30)
    assert (answer.status, b'"errorCode":300' in answer.body) == (500, True)
    assert 5 < time.monotonic() - began < 30
    assert server.terminate(timeout=30) == -signal.SIGTERM
    assert "the disk does not answer" in server.log()
    server.shim.set(sync_delay_us=0)
    server.start()
    assert value_of(server, "kept") in ("1", "2")
