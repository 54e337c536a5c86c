"""This module has probes that measure disk latency and server pauses from background threads."""

from __future__ import annotations

import os
import socket
import tempfile
import threading
import time
from abc import ABC, abstractmethod
from pathlib import Path
from types import TracebackType
from typing import Self

from loadtest.stats import percentile

_BLOCK = b"\0" * 4096


class _Probe(ABC):
    def __init__(self) -> None:
        self._stop = threading.Event()
        self._thread = threading.Thread(target=self._run, daemon=True)

    def __enter__(self) -> Self:
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        self._stop.set()
        self._thread.join()

    @abstractmethod
    def _run(self) -> None:
        """Measures until `_stop` is set."""


class FsyncProbe(_Probe):
    """Times a 4 KiB write and fdatasync ten times a second, on the disk that the servers use."""

    def __init__(self, directory: Path) -> None:
        super().__init__()
        self._directory = directory
        self.milliseconds: list[float] = []

    def percentile(self, percent: float) -> float | None:
        """Returns a percentile of the latencies in ms, or None if there is no sample yet."""
        return percentile(self.milliseconds, percent) if self.milliseconds else None

    def _run(self) -> None:
        with tempfile.TemporaryFile(dir=self._directory) as file:
            while not self._stop.wait(0.1):
                os.pwrite(file.fileno(), _BLOCK, 0)
                started = time.perf_counter()
                os.fdatasync(file.fileno())
                self.milliseconds.append((time.perf_counter() - started) * 1000)


class PauseProbe(_Probe):
    """Sends a request every millisecond on one connection, and records the longest latency.

    The request is a GET, or a POST if there is a `body`. If the server's event loop stalls for T
    ms, the request in flight takes about T ms. The result also includes the kernel's scheduling
    delays; `late_ms` estimates those as the worst delay with which this probe itself was woken.
    """

    def __init__(self, port: int, path: str, body: str = "") -> None:
        super().__init__()
        self._port = port
        head = f"{'POST' if body else 'GET'} {path} HTTP/1.1\r\nHost: 127.0.0.1\r\n"
        self._request = f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode()
        self.longest_ms = 0.0
        self.late_ms = 0.0
        self.responses = 0
        self.broken = False

    def _run(self) -> None:
        try:
            with socket.create_connection(("127.0.0.1", self._port), timeout=60) as connection:
                connection.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
                self._probe(connection)
        except OSError:
            self.broken = True

    def _probe(self, connection: socket.socket) -> None:
        while not self._stop.is_set():
            started = time.perf_counter()
            connection.sendall(self._request)
            if not connection.recv(65536):
                raise ConnectionResetError
            responded = time.perf_counter()
            self.responses += 1
            self.longest_ms = max(self.longest_ms, (responded - started) * 1000)
            due = max(started + 0.001, responded)
            time.sleep(due - responded)
            self.late_ms = max(self.late_ms, (time.perf_counter() - due) * 1000)
