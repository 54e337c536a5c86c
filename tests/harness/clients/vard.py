"""A blocking client of vard's protocol that sends what vard's own client sends."""

import contextlib
import socket
import ssl
import time
import uuid
from collections.abc import Sequence

from tests.harness.clients.wire import ConnectionEnded
from tests.harness.timeouts import TIMEOUT_SECONDS


class VardClient:
    """One connection to 127.0.0.1:port. `client` is its ID, random by default."""

    def __init__(
        self,
        port: int,
        client: str | None = None,
        *,
        timeout: float = TIMEOUT_SECONDS,
        tls: ssl.SSLContext | None = None,
    ) -> None:
        self.client = client or uuid.uuid4().hex
        self.socket = socket.create_connection(("127.0.0.1", port), timeout)
        if tls is not None:
            self.socket = tls.wrap_socket(self.socket, server_hostname="127.0.0.1")
        self.send(self.client)

    def __enter__(self) -> VardClient:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def close(self) -> None:
        self.socket.close()

    def send(self, text: str) -> None:
        """Send a frame, in two pieces as vard's client does. Only `read` reports a close."""
        data = text.encode()
        with contextlib.suppress(BrokenPipeError, ConnectionResetError):
            self.socket.sendall(len(data).to_bytes(4, "little"))
            self.socket.sendall(data)

    def read(self) -> str:
        """Returns the next response. Raises ConnectionEnded or TimeoutError."""
        return self._exactly(int.from_bytes(self._exactly(4), "little")).decode()

    def request(self, text: str) -> str:
        """Sends a request and returns the response."""
        self.send(text)
        return self.read()

    def _exactly(self, count: int) -> bytes:
        data = b""
        while len(data) < count:
            try:
                piece = self.socket.recv(count - len(data))
            except ConnectionResetError:
                piece = b""
            if not piece:
                raise ConnectionEnded(f"after {data!r}")
            data += piece
        return data


def send_to_leader(
    ports: Sequence[int], client: str, text: str, timeout: float = TIMEOUT_SECONDS
) -> str:
    """Sends a request to each port in a loop until the leader responds, and returns the
    response."""
    deadline = time.monotonic() + timeout
    while True:
        for port in ports:
            try:
                with VardClient(port, client, timeout=2.0) as connection:
                    response = connection.request(text)
            except OSError, ConnectionEnded:
                continue
            if not response.startswith("NotLeader "):
                return response
        if time.monotonic() > deadline:
            raise TimeoutError(f"no response to {text!r}")
        time.sleep(0.02)
