"""A connection for GET requests that uses no event loop."""

import select
import socket
import ssl
from typing import Final, NamedTuple

import h11

from vard_http._dial.dialing import host_of, split_url, without_zone
from vard_http._dial.http.connection import MAX_HEAD_BYTES
from vard_http._dial.http.request import Request
from vard_http._dial.http.response import headers_of
from vard_http._util import clocks

_READ_BYTES: Final = 1 << 16
_END_OF_MESSAGE: Final = h11.EndOfMessage()


class WholeResponse(NamedTuple):
    """Holds a response with its whole body. The names in `headers` are in lower case."""

    status: int
    headers: dict[str, str]
    body: bytes


class BlockingConnection:
    """Sends one request after another to the server at `origin`, and waits for each response.

    It owns `connected`. A wait is interrupted every `wake_seconds`, so that signal handlers run.
    After any exception it must be closed.
    """

    def __init__(self, origin: str, connected: socket.socket, wake_seconds: float) -> None:
        self._socket = connected
        self.origin = origin
        self._server = split_url(origin)
        self._wake_seconds = wake_seconds
        self._http = h11.Connection(h11.CLIENT, MAX_HEAD_BYTES)
        connected.settimeout(wake_seconds)

    def start_tls(self, context: ssl.SSLContext, timeout: float) -> None:
        """Performs the handshake. Raises OSError."""
        self._socket.settimeout(timeout)
        host = without_zone(host_of(self._server))
        # Otherwise a body that ends with the connection could be cut short unnoticed.
        self._socket = context.wrap_socket(
            self._socket, server_hostname=host, suppress_ragged_eofs=False
        )
        self._socket.settimeout(self._wake_seconds)

    def get(self, request: Request, timeout: float) -> WholeResponse:
        """Sends a request without a body. `timeout` applies to the head, and again to the body.

        Raises OSError, and ValueError for a request that cannot be encoded.
        """
        http = self._http
        self._socket.sendall(http.send(request.head(self._server, None)))
        http.send(_END_OF_MESSAGE)
        deadline = clocks.monotonic() + timeout
        while not isinstance(head := self._next_event(deadline), h11.Response):
            pass  # It is an informational response.
        deadline = clocks.monotonic() + timeout
        pieces = []
        while isinstance(event := self._next_event(deadline), h11.Data):
            pieces.append(event.data)
        return WholeResponse(head.status_code, headers_of(head), b"".join(pieces))

    def prepare_reuse(self) -> bool:
        """Returns whether the connection can take another request."""
        http = self._http
        if http.our_state is http.their_state is h11.DONE and http.trailing_data == (b"", False):
            http.start_next_cycle()
            return True
        return False

    def is_idle(self) -> bool:
        """Returns whether nothing has arrived since the last response, not even an error.

        Before a proxy closes an idle connection, it may send a 408 that belongs to no request.
        """
        if isinstance(self._socket, ssl.SSLSocket) and self._socket.pending():
            return False
        poll = select.poll()
        poll.register(self._socket, select.POLLIN)
        return not poll.poll(0)

    def close(self) -> None:
        """Closes the socket. It sends nothing, so a fork's parent can go on with its copy."""
        self._socket.close()

    __del__ = close

    def _next_event(self, deadline: float) -> object:
        try:
            while (event := self._http.next_event()) is h11.NEED_DATA:
                self._http.receive_data(self._receive(deadline))
        except h11.RemoteProtocolError as error:
            raise ConnectionError("the response is invalid or incomplete") from error
        return event

    def _receive(self, deadline: float) -> bytes:
        while (remaining := deadline - clocks.monotonic()) > 0:
            seconds = min(remaining, self._wake_seconds)
            if seconds != self._socket.gettimeout():  # Setting it takes a system call.
                self._socket.settimeout(seconds)
            try:
                return self._socket.recv(_READ_BYTES)
            except TimeoutError as error:
                if error.errno:  # The kernel has given the connection up.
                    raise
        raise TimeoutError
