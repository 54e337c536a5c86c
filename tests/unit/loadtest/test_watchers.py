"""Tests that run the v2 watchers against a real server, and one that rejects them."""

import socket
import threading
import time
from collections.abc import Iterator
from contextlib import contextmanager

import pytest

from loadtest.client import FORM, request_ok
from loadtest.watchers import WatchFailed, open_watchers
from tests.harness.servers.processes import start_server
from tests.harness.timeouts import TIMEOUT_SECONDS

NOT_FOUND_RESPONSE = b"HTTP/1.1 404 Not Found\r\nContent-Length: 0\r\n\r\n"


@contextmanager
def rejecting_server() -> Iterator[int]:
    """Responds to one request with 404."""
    with socket.create_server(("127.0.0.1", 0)) as listener:

        def serve() -> None:
            connection, _ = listener.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(NOT_FOUND_RESPONSE)

        thread = threading.Thread(target=serve, daemon=True)
        thread.start()
        yield listener.getsockname()[1]
        thread.join(TIMEOUT_SECONDS)


@pytest.mark.ci
def test_every_watcher_receives_the_event_of_a_put() -> None:
    with start_server("vard") as server, open_watchers(server.port, "/v2/keys/w", 25) as clients:
        before = time.perf_counter()
        request_ok(server.port, "PUT", "/v2/keys/w", "value=1", FORM)
        times = clients.events()

    assert len(times) == 25
    assert before < times[0] <= times[-1]
    assert times == sorted(times)


def test_a_rejected_watcher_is_an_error() -> None:
    with (
        rejecting_server() as port,
        pytest.raises(WatchFailed, match="404"),
        open_watchers(port, "/v2/keys/w", 1),
    ):
        pass
