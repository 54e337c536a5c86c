"""Sends the steps of a v2 differential run to one of its two servers."""

from dataclasses import dataclass, field

from tests.e2e.conformance.administration import OWN_ID, OWN_PEER_URL
from tests.e2e.conformance.steps import (
    AdminRequest,
    ExpectContinue,
    MalformedRequest,
    OpenWatch,
    OwnConnection,
    SingleRequest,
)
from tests.harness.clients.http1 import Head, MalformedResponse, Response
from tests.harness.clients.wire import (
    Connection,
    ConnectionEnded,
    Incoming,
    ReadTimeout,
    request_bytes,
)
from tests.harness.servers.processes import Server

# A server that neither responds nor closes for this long is assumed to wait for more input.
_QUIET_SECONDS = 0.2

_PROBE = request_bytes("GET", b"/v2/keys/probe?sorted=true")


@dataclass(frozen=True)
class NoResponse:
    """Records that no complete response arrived. `why` is closed, silent or malformed."""

    why: str
    detail: str = field(default="", compare=False)


@dataclass(frozen=True)
class WatchedBody:
    """Holds what a watch has delivered. `ended` is true if the server has ended the response."""

    body: bytes
    ended: bool


Received = Response | NoResponse


class Side:
    """Holds a running server, the connection that most steps share, and the open watches."""

    def __init__(self, name: str, server: Server) -> None:
        self.name = name
        self.server = server
        self._connection = server.connect()
        own = server.endpoint
        self.own = {
            own.member_id.encode(): OWN_ID.encode(),
            own.peer_url.encode(): OWN_PEER_URL.encode(),
            own.client_url.encode(): b"{own-client-url}",
        }
        self._watches: list[Incoming] = []

    def close(self) -> None:
        self.close_watches()
        self._connection.close()
        self.server.close()

    def exchange(self, request: SingleRequest) -> Received:
        """Sends a request on the shared connection, and reconnects if the server closes it."""
        return self._send(request.data, request.method)

    def _send(self, data: bytes, method: str) -> Received:
        self._connection.send(data)
        received = _read(self._connection, method)
        if isinstance(received, NoResponse) or received.head.get("Connection") == "close":
            self._connection.close()
            self._connection = self.server.connect()
        return received

    def administer(self, step: AdminRequest) -> Received:
        """Sends a request on the shared connection, with this server's ids and URLs filled in."""
        target = step.target.encode()
        body = step.body
        for text, placeholder in self.own.items():
            target = target.replace(placeholder, text)
            body = body.replace(placeholder, text) if body is not None else None
        return self._send(request_bytes(step.method, target, step.headers, body), step.method)

    def wait_for(self, target: bytes) -> Received:
        """Sends a GET on a new connection and returns the response."""
        with self.server.connect() as connection:
            connection.send(request_bytes("GET", target))
            return _read(connection, "GET")

    def send_on_new_connection(self, step: OwnConnection) -> tuple[Received, ...]:
        """Returns the responses to the step, followed by the response to a probe request."""
        with self.server.connect() as connection:
            connection.send(step.data)
            return _read_all(connection, step.methods)

    def send_with_expect(self, step: ExpectContinue) -> tuple[Received, ...]:
        """Sends the body only after a 100 Continue. Returns the response, then that to a probe."""
        with self.server.connect() as connection:
            connection.send(step.head)
            incoming = Incoming(connection, step.method)
            while not incoming.parser.interim and incoming.parser.head is None:
                if not incoming.pump(connection.timeout):
                    return (NoResponse("silent"),)
                if incoming.parser.at_eof:
                    return (NoResponse("closed"),)
            if incoming.parser.interim:
                connection.send(step.body)
            try:
                response = incoming.wait_end()
            except (ConnectionEnded, ReadTimeout, MalformedResponse) as error:
                return (_no_response(error),)
            return (response, _probe(connection))

    def send_malformed(self, step: MalformedRequest) -> bytes:
        """Returns all bytes that the server sends until it closes the connection.

        If the server waits for more input, the connection is half-closed after a delay. Without the
        delay, etcd might close without sending its response.
        """
        with self.server.connect() as connection:
            connection.send(step.data)
            received = connection.read_until_quiet(_QUIET_SECONDS)
            if connection.closed_by_server:
                return received
            connection.half_close()
            try:
                return received + connection.read_to_end()
            except ReadTimeout as error:
                return b"(never closed) " + str(error).encode()

    def open_watch(self, step: OpenWatch) -> Received:
        """Starts a watch, and returns its headers as a response without a body."""
        connection = self.server.connect()
        connection.send(step.data)
        incoming = Incoming(connection, "GET")
        try:
            head: Head = incoming.wait_head()
        except (ConnectionEnded, ReadTimeout, MalformedResponse) as error:
            return _no_response(error)
        self._watches.append(incoming)
        return Response(head, incoming.parser.framing, b"")

    def watched(self, number: int) -> WatchedBody:
        incoming = self._watches[number]
        return WatchedBody(incoming.body, incoming.finished or incoming.parser.at_eof)

    def pump(self, number: int, timeout: float) -> bool:
        """Reads what a watch delivers within `timeout` seconds. Returns False if nothing came."""
        return self._watches[number].pump(timeout)

    def close_watches(self) -> None:
        for incoming in self._watches:
            incoming.connection.close()
        self._watches.clear()


def _read(connection: Connection, method: str) -> Received:
    try:
        return connection.read(method)
    except (ConnectionEnded, ReadTimeout, MalformedResponse) as error:
        return _no_response(error)


def _read_all(connection: Connection, methods: tuple[str, ...]) -> tuple[Received, ...]:
    received: list[Received] = []
    for method in methods:
        received.append(_read(connection, method))
        if isinstance(received[-1], NoResponse):
            return tuple(received)
    return (*received, _probe(connection))


def _probe(connection: Connection) -> Received:
    connection.send(_PROBE)
    return _read(connection, "GET")


def _no_response(error: Exception) -> NoResponse:
    why = {ConnectionEnded: "closed", ReadTimeout: "silent"}.get(type(error), "malformed")
    return NoResponse(why, str(error))
