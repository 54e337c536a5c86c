"""Tests that break real connections and check that only reads are retried."""

import contextlib
import re
import socket
import threading
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.e2e.client.clients import ClientKind, open_client
from tests.harness.clients.http1 import ResponseParser
from tests.harness.proxy import Proxy
from tests.harness.servers.ports import lease_port
from tests.harness.servers.processes import Server, start_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import AsyncClient, Client, ClusterUnavailable, OutcomeUnknown

pytestmark = pytest.mark.ci


class CuttingProxy(Proxy):
    """Closes connections around responses. It serves one request at a time.

    While `cutting` is set, it discards the response and closes the connection. While `closing` is
    set, it closes the connection after each response, without a `Connection: close` header, and
    sets `closed`. `seen` lists the method of every request. The probe that precedes a first write
    is exempt from all this.
    """

    def __init__(self, port):
        self.cutting = False
        self.closing = False
        self.seen = []
        self.closed = threading.Event()
        self._response = None
        self._is_probe = False
        super().__init__(port)

    async def forward(self, connection, writer, data):
        if writer is connection.server and (request := re.match(rb"([A-Z]+) /", data)):
            self._is_probe = data.startswith(b"GET /version ")
            if not self._is_probe:
                self.seen.append(request[1].decode())
                self._response = ResponseParser(self.seen[-1])
        if writer is connection.server or self._is_probe:
            await super().forward(connection, writer, data)
            return
        cutting, closing = self.cutting, self.closing  # The test changes them after a response.
        if not cutting:
            await super().forward(connection, writer, data)
        self._response.feed(data)
        if self._response.finished and (cutting or closing):
            writer.close()
            await writer.wait_closed()
            self.closed.set()


@pytest.fixture(scope="module")
def vard() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


@pytest.fixture
def proxy(vard: Server) -> Iterator[CuttingProxy]:
    with CuttingProxy(vard.port) as proxy:
        yield proxy


UNRESOLVABLE = "http://no-such-host.invalid:1"

WRITES: dict[str, Callable[[Client], object]] = {
    "set": lambda client: client.set("k", "2"),
    "delete": lambda client: client.delete("k"),
    "in order": lambda client: client.create_in_order("q", "2"),
    "compare and swap": lambda client: client.set("k", "2", prev_value="1"),
    "any": lambda client: client.request("PUT", "/v2/keys/k", form={"value": "2"}),
}


@pytest.mark.parametrize("reused", [False, True], ids=["new connection", "reused connection"])
@pytest.mark.parametrize("write", WRITES.values(), ids=WRITES)
def test_a_write_without_a_response_is_sent_once(
    vard: Server,
    proxy: CuttingProxy,
    client_kind: ClientKind,
    write: Callable[[Client], object],
    reused: bool,
) -> None:
    direct = vard.endpoint.client_url
    with (
        open_client(client_kind, direct) as other,
        open_client(client_kind, [proxy.url, direct]) as client,
    ):
        before = other.set("k", "1").etcd_index
        if reused:
            client.get("k")
        proxy.seen.clear()
        proxy.cutting = True
        with pytest.raises(OutcomeUnknown) as unknown:
            write(client)
        assert list(unknown.value.errors) == [proxy.url]
        assert len(proxy.seen) == 1
        assert other.get("/").etcd_index == before + 1


def test_a_read_without_a_response_fails_over(
    vard: Server, proxy: CuttingProxy, client_kind: ClientKind
) -> None:
    proxy.cutting = True
    with open_client(client_kind, [proxy.url, vard.endpoint.client_url]) as client:
        assert client.get("/").node.dir
    assert set(proxy.seen) == {"GET"}


def test_an_idle_connection_that_the_server_closed_is_not_reused(proxy: CuttingProxy) -> None:
    proxy.closing = True
    with Client(proxy.url) as client:
        for value in "abc":
            proxy.closed.clear()
            client.set("k", value)
            assert proxy.closed.wait(TIMEOUT_SECONDS)
    assert proxy.seen == ["PUT"] * 3


@pytest.mark.parametrize("repeatable", [True, False])
def test_only_a_read_is_retried_when_a_reused_connection_breaks(repeatable: bool) -> None:
    """A write is not retried, although there is no other endpoint to try."""
    response = b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n{}"
    requests: list[bytes] = []

    def serve(listening: socket.socket) -> None:
        for _ in range(2):
            connection, _address = listening.accept()
            with connection:
                requests.append(connection.recv(1024)[:3])
                connection.sendall(response)
                requests.append(connection.recv(1024)[:3])

    with socket.create_server(("127.0.0.1", 0)) as listening:
        threading.Thread(target=serve, args=(listening,), daemon=True).start()
        with Client(f"http://127.0.0.1:{listening.getsockname()[1]}") as client:
            client.request("GET", "/")
            if not repeatable:
                with pytest.raises(OutcomeUnknown):
                    client.request("PUT", "/")
            # Both cases use the second connection, so the server never accepts on a closed socket.
            client.request("GET", "/")
            assert requests == [b"GET", b"GET" if repeatable else b"PUT", b"GET"]


async def test_a_connection_closed_while_the_loop_was_blocked_is_not_reused(
    proxy: CuttingProxy,
) -> None:
    proxy.closing = True
    async with AsyncClient(proxy.url) as client:
        for value in "abc":
            proxy.closed.clear()
            await client.set("k", value)
            assert proxy.closed.wait(TIMEOUT_SECONDS)  # this blocks the event loop
    assert proxy.seen == ["PUT"] * 3


def test_a_write_fails_over_if_it_cannot_connect(vard: Server, client_kind: ClientKind) -> None:
    lease = lease_port()
    dead = f"http://127.0.0.1:{lease.port}"
    with open_client(client_kind, [dead, UNRESOLVABLE, vard.endpoint.client_url]) as client:
        assert client.set("k", "1").node.value == "1"
    with open_client(client_kind, dead) as client, pytest.raises(ClusterUnavailable) as failed:
        client.set("k", "1")
    assert not isinstance(failed.value, OutcomeUnknown)
    lease.release()


def test_a_first_write_is_not_sent_to_an_endpoint_that_does_not_respond(vard, client_kind):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        endpoints = [f"http://127.0.0.1:{silent.getsockname()[1]}", vard.endpoint.client_url]
        with open_client(client_kind, endpoints) as client, ThreadPoolExecutor(1) as thread:
            written = thread.submit(client.set, "k", "1")
            connection, _ = silent.accept()
            with connection:
                assert connection.recv(1024).startswith(b"GET /version ")
            assert written.result().node.value == "1"


def test_after_a_timeout_a_write_is_unknown_and_a_read_fails_over(
    vard: Server, client_kind: ClientKind
) -> None:
    with socket.create_server(("127.0.0.1", 0)) as silent:
        mute = f"http://127.0.0.1:{silent.getsockname()[1]}"
        with open_client(client_kind, mute, timeout=0.2) as client, pytest.raises(OutcomeUnknown):
            client.set("k", "1")
        # The timeout also applies to the real server, so allow it more time if it needs that.
        for timeout in (0.2, 2.0, TIMEOUT_SECONDS):
            with (
                open_client(
                    client_kind, [mute, vard.endpoint.client_url], timeout=timeout
                ) as client,
                contextlib.suppress(ClusterUnavailable),
            ):
                assert client.get("/").node.dir
                return
    pytest.fail("the read did not fail over")
