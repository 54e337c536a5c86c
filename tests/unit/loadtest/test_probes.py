"""These tests run the probes and watchers against a real server and a fake one that pauses."""

from __future__ import annotations

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path

import pytest

from loadtest.client import FORM, request_ok
from loadtest.probes import FsyncProbe, PauseProbe
from loadtest.watchers import WatchFailed, open_watchers
from tests.harness.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

OK_RESPONSE = b"HTTP/1.1 200 OK\r\nContent-Length: 0\r\n\r\n"
NOT_FOUND_RESPONSE = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"


@contextmanager
def fake_server(response: bytes, pauses: dict[int, float], done: threading.Event) -> Iterator[int]:
    """Serves one connection. It sleeps `pauses[n]` before response n, and sets `done` after ten."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection, suppress(ConnectionResetError):
                number = 0
                while connection.recv(4096):
                    number += 1
                    time.sleep(pauses.get(number, 0))
                    connection.sendall(response)
                    if number == 10:
                        done.set()

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1]
        thread.join(TIMEOUT_SECONDS)


def test_the_longest_pause_of_a_server_is_seen_from_outside() -> None:
    done = threading.Event()
    with fake_server(OK_RESPONSE, {5: 0.08}, done) as port, PauseProbe(port, "/") as probe:
        assert done.wait(TIMEOUT_SECONDS)

    assert not probe.broken
    assert probe.responses >= 9
    assert probe.longest_ms >= 80


def test_a_server_that_is_not_there_breaks_the_probe() -> None:
    with socket.create_server(("127.0.0.1", 0)) as listener:
        port = listener.getsockname()[1]
    probe = PauseProbe(port, "/")
    with probe:
        pass

    assert probe.broken


def test_there_is_no_percentile_without_samples(tmp_path: Path) -> None:
    assert FsyncProbe(tmp_path).percentile(50) is None


def test_every_watcher_receives_the_event_of_a_put() -> None:
    with start_server("vard") as server, open_watchers(server.port, "/v2/keys/w", 25) as clients:
        before = time.perf_counter()
        request_ok(server.port, "PUT", "/v2/keys/w", "value=1", FORM)
        times = clients.events()

    assert len(times) == 25
    assert before < times[0] <= times[-1]
    assert times == sorted(times)


def test_a_rejected_watcher_is_an_error() -> None:
    done = threading.Event()
    with (
        fake_server(NOT_FOUND_RESPONSE, {}, done) as port,
        pytest.raises(WatchFailed, match="404"),
        open_watchers(port, "/v2/keys/w", 1),
    ):
        pass
