"""A proxy that drops responses after the server has applied the request."""

from __future__ import annotations

import contextlib
import socketserver
import threading
from collections.abc import Iterator
from typing import Any

from tests.harness.wire import Connection


class CuttingProxy(socketserver.ThreadingTCPServer):
    """Forwards requests to the server on `port`, one at a time on each connection.

    While `cutting` is set, it discards the response and closes the connection. While `closing` is
    set, it closes the connection after each response, without a `Connection: close` header. `seen`
    lists the method of every request.
    """

    daemon_threads = True
    allow_reuse_address = True

    def __init__(self, port: int) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.upstream = port
        self.cutting = False
        self.closing = False
        self.seen: list[str] = []
        self.closed = threading.Event()

    def shutdown_request(self, request: Any) -> None:
        """Closes a connection and sets `closed`."""
        super().shutdown_request(request)
        self.closed.set()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_address[1]}"


class _Handler(socketserver.StreamRequestHandler):
    server: CuttingProxy

    def handle(self) -> None:
        with Connection(self.server.upstream) as upstream:
            while self._forward(upstream):
                pass

    def _forward(self, upstream: Connection) -> bool:
        lines = []
        while (line := self.rfile.readline()) not in (b"", b"\r\n"):
            lines.append(line)
        if not lines:
            return False
        fields = dict(entry.decode().lower().strip().split(": ", 1) for entry in lines[1:])
        body = self.rfile.read(int(fields.get("content-length", "0")))
        method = lines[0].split()[0].decode()
        self.server.seen.append(method)
        upstream.send(b"".join([*lines, b"\r\n", body]))
        response = upstream.read(method)
        if self.server.cutting:
            return False
        head = [f"HTTP/1.1 {response.status} X\r\n"]
        head += [f"{name}: {value}\r\n" for name, value in response.head.headers]
        self.wfile.write("".join(head).encode() + b"\r\n" + response.body)
        return not self.server.closing


@contextlib.contextmanager
def cutting_proxy(port: int) -> Iterator[CuttingProxy]:
    """Runs a proxy in a thread for the duration of a `with` block."""
    with CuttingProxy(port) as proxy:
        thread = threading.Thread(target=proxy.serve_forever, kwargs={"poll_interval": 0.02})
        thread.start()
        try:
            yield proxy
        finally:
            proxy.shutdown()
            thread.join()
