"""Checks that malformed, slow or excessive requests do not affect other clients."""

import json
import resource
import socket
import struct
import threading
from collections.abc import Iterator
from contextlib import ExitStack, suppress

import pytest

from tests.harness.clients.v2 import event_count, put, read_events, value_of, watcher_count, write
from tests.harness.clients.wire import FORM, Connection, open_watch, request_bytes
from tests.harness.servers.process_stats import memory_bytes
from tests.harness.servers.processes import Server, start_server
from tests.harness.waiting import wait_until

MIB = 1 << 20
IDLE_CONNECTIONS = 5000
MAX_BYTES_PER_IDLE_CONNECTION = 20 << 10
"""An idle connection may use this much of the member's memory."""

PIPELINED_REQUESTS = 5000
FLOOD_REQUESTS = 100_000
MAX_BYTES_PER_FLOOD = 64 * MIB
"""All pipelined requests of one connection, and their responses, may use this much memory."""

MAX_MEMORY_BYTES = 400 * MIB
"""The member must stay below this size, whatever its clients do."""


@pytest.fixture(scope="module")
def server() -> Iterator[Server]:
    with start_server("vard") as server:
        yield server


@pytest.fixture(autouse=True)
def check_member_is_unharmed(server: Server) -> Iterator[None]:
    """Checks after each test that the member serves, uses little memory and logged no traceback."""
    yield
    write(server, "still", "here")
    assert value_of(server, "still") == "here"
    assert memory_bytes(server) < MAX_MEMORY_BYTES
    assert "Traceback" not in server.log()


def head(*lines: bytes) -> bytes:
    """Joins a request line and header lines into a request head."""
    return b"\r\n".join((*lines, b"", b""))


GET = b"GET /v2/keys HTTP/1.1"
PUT = b"PUT /v2/keys/a HTTP/1.1"


@pytest.mark.ci
@pytest.mark.parametrize(
    "data",
    [
        b"\x00\xff\xfe\r\n\r\n",
        b"GET\r\n\r\n",
        b"GET  /v2/keys HTTP/1.1\r\n\r\n",
        head(b"GET /v2/keys HTTP/3.0", b"Host: localhost"),
        head(b"GET /v2/keys HTTP/1.x", b"Host: localhost"),
        b"a" * 10_000,
        head(GET),
        head(GET, b"Host: localhost", b"Host: i"),
        head(GET, b"Host: localhost", b"no colon"),
        head(GET, b"Host: localhost", b"a b: c"),
        head(GET, b"Host: localhost", b"a: \x00"),
        head(GET, b" folded: first"),
        head(PUT, b"Host: localhost", b"Content-Length: -1"),
        head(PUT, b"Host: localhost", b"Content-Length: 1", b"Content-Length: 2"),
        head(PUT, b"Host: localhost", b"Content-Length: 99999999999999999999"),
        head(PUT, b"Host: localhost", b"Transfer-Encoding: gzip"),
        head(
            PUT,
            b"Host: localhost",
            b"Transfer-Encoding: chunked",
            b"Content-Type: " + FORM.encode(),
        )
        + b"zz\r\n",
        head(b"GET /v2/keys/%zz HTTP/1.1", b"Host: localhost"),
        head(b"GET /v2/keys/\x01 HTTP/1.1", b"Host: localhost"),
        head(b"GET nothing HTTP/1.1", b"Host: localhost"),
        bytes.fromhex("16030100c8010000c40303") + bytes(range(193)),  # a TLS ClientHello
    ],
    ids=repr,
)
def test_malformed_http_is_rejected_and_the_connection_closed(server: Server, data: bytes) -> None:
    with server.connect() as connection:
        connection.send(data)
        response = connection.read_to_end()
    assert not response or response.split()[1].startswith((b"4", b"5")), response


@pytest.mark.ci
@pytest.mark.parametrize(
    ("method", "target", "body", "code"),
    [
        ("GET", "/v2/keys/a?recursive=maybe", b"", 209),
        ("GET", "/v2/keys/a?wait=true&waitIndex=x", b"", 203),
        ("GET", "/v2/keys/a?x=%zz", b"", 210),
        ("PUT", "/v2/keys/a", b"value=%", 210),
        ("PUT", "/v2/keys/a", b"value=1&ttl=1.5", 202),
        ("PUT", "/v2/keys/a", b"value=1&prevIndex=18446744073709551616", 203),
        ("PUT", "/v2/keys/a", b"value=1&prevValue=", 201),
        ("PUT", "/v2/keys/" + "a" * 3000 + "?ttl=" + "9" * 900, b"value=1", 202),
    ],
)
def test_parameters_of_the_wrong_type_are_rejected(
    server: Server, method: str, target: str, body: bytes, code: int
) -> None:
    with server.connect() as connection:
        response = connection.request(method, target, {"Content-Type": FORM}, body)
    assert (response.status, json.loads(response.body)["errorCode"]) == (400, code)


def test_a_value_may_fill_a_body_of_10_mib(server: Server) -> None:
    value = b"v" * (10 * MIB - len("value="))
    with server.connect() as connection:
        headers = {"Content-Type": FORM}
        assert connection.request("PUT", "/v2/keys/large", headers, b"value=" + value).status == 201
        read = connection.request("GET", "/v2/keys/large")
        assert json.loads(read.body)["node"]["value"] == value.decode()
        assert connection.request("DELETE", "/v2/keys/large").status == 200


@pytest.mark.ci
@pytest.mark.parametrize("size", [10 * MIB + 1, 40 * MIB])
def test_a_body_that_is_too_large_is_rejected(server: Server, size: int) -> None:
    with server.connect() as connection:
        fields = {"Content-Type": FORM, "Content-Length": str(size)}
        connection.send(request_bytes("PUT", "/v2/keys/a", fields))
        sender = threading.Thread(target=connection.send, args=(b"v" * size,))
        sender.start()
        response = connection.read("PUT")
        sender.join()
    assert (response.status, json.loads(response.body)["cause"]) == (400, "http: POST too large")


@pytest.mark.ci
def test_headers_of_2_mib_are_rejected(server: Server) -> None:
    with server.connect() as connection:
        connection.send(
            GET + b"\r\nHost: localhost\r\n" + b"a: %b\r\n" % (b"v" * 8000) * 260 + b"\r\n"
        )
        assert connection.read_to_end()[9:12] in (b"431", b"")


def test_a_request_sent_byte_by_byte_is_served_and_blocks_no_other_client(server: Server) -> None:
    request = request_bytes("PUT", "/v2/keys/slow", {"Content-Type": FORM}, b"value=1")
    with server.connect() as slow, server.connect() as fast:
        for position in range(len(request)):
            slow.send(request[position : position + 1])
            assert fast.request("GET", "/v2/keys").status == 200
        assert slow.read("PUT").status in (200, 201)


@pytest.mark.ci
def test_a_half_closed_client_gets_its_response_and_a_partial_request_is_dropped(
    server: Server,
) -> None:
    with server.connect() as half, server.connect() as closing:
        half.send(b"PUT /v2/keys/half HTTP/1.1\r\nHost: localhost\r\nContent-Len")
        closing.send(request_bytes("PUT", "/v2/keys/b", {"Content-Type": FORM}, b"value=1"))
        closing.half_close()
        assert closing.read("PUT").status in (200, 201)
        assert closing.read_to_end() == b""
        half.half_close()
        half.read_to_end()
    assert value_of(server, "half") is None


def test_clients_that_reset_their_connections_leave_no_trace(server: Server) -> None:
    requests = (
        request_bytes("PUT", "/v2/keys/reset?value=1"),
        request_bytes("GET", "/v2/keys/reset?quorum=true"),
        request_bytes("GET", "/v2/keys/reset?wait=true&stream=true"),
        request_bytes("GET", "/v2/members") + request_bytes("GET", "/v2/keys/reset?wait=true"),
    )
    for number in range(200):
        with socket.create_connection(("127.0.0.1", server.port)) as client:
            client.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
            client.sendall(requests[number % len(requests)])
    wait_until(lambda: watcher_count(server) == 0, "the watches are removed")
    assert "response callback failed" not in server.log()


def test_thousands_of_idle_connections_use_little_memory(server: Server) -> None:
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (min(hard, 2 * IDLE_CONNECTIONS), hard))
    try:
        before = memory_bytes(server)
        with ExitStack() as stack:
            for _ in range(IDLE_CONNECTIONS):
                stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
            write(server, "beside-idle", "1")
            assert value_of(server, "beside-idle") == "1"
            assert memory_bytes(server) - before < IDLE_CONNECTIONS * MAX_BYTES_PER_IDLE_CONNECTION
    finally:
        resource.setrlimit(resource.RLIMIT_NOFILE, (soft, hard))


def test_thousands_of_pipelined_requests_are_served_in_order(server: Server) -> None:
    requests = [
        request_bytes("PUT", f"/v2/keys/pipe?value={number}")
        if number % 5 == 0
        else request_bytes("GET", "/v2/keys/pipe")
        for number in range(PIPELINED_REQUESTS)
    ]
    with server.connect() as connection:
        sender = threading.Thread(target=connection.send, args=(b"".join(requests),))
        sender.start()
        for number in range(PIPELINED_REQUESTS):
            node = json.loads(connection.read("GET").body)["node"]
            assert node["value"] == str(number - number % 5)
        sender.join()


def test_a_flood_of_pipelined_requests_is_subject_to_backpressure(
    server: Server,
) -> None:
    write(server, "flood", "1")
    before = memory_bytes(server)
    requests = request_bytes("GET", "/v2/keys/flood") * FLOOD_REQUESTS
    with server.connect() as connection, server.connect() as other:
        sender = threading.Thread(target=connection.send, args=(requests,))
        sender.start()
        for _ in range(200):
            assert put(other, "beside", "1").status in (200, 201)
        assert memory_bytes(server) - before < MAX_BYTES_PER_FLOOD
        responses = 0
        tail = b""
        while responses < FLOOD_REQUESTS:
            data = connection.receive(connection.timeout)
            assert data, f"{responses} of {FLOOD_REQUESTS} responses arrived"
            responses += (tail + data).count(b"HTTP/1.1 200 OK\r\n")
            tail = (tail + data)[-16:]
            if responses % 1000 == 0:
                assert other.request("GET", "/v2/keys/beside").status == 200
        sender.join()
        assert responses == FLOOD_REQUESTS
        assert connection.request("GET", "/v2/keys/beside").status == 200
    assert memory_bytes(server) - before < MAX_BYTES_PER_FLOOD


def test_large_responses_are_not_buffered_for_a_client_that_does_not_read(server: Server) -> None:
    with server.connect() as connection:
        for number in range(20):
            put(connection, f"many/{number}", "v" * 500_000)
    with server.connect() as stalled, server.connect() as other:
        before = memory_bytes(server)
        stalled.send(request_bytes("GET", "/v2/keys/many?recursive=true") * 50)
        for _ in range(200):
            assert other.request("GET", "/v2/keys/still").status == 200
        assert memory_bytes(server) - before < 100 * MIB
        for _ in range(50):
            assert len(stalled.read("GET").body) > 20 * 500_000
    with server.connect() as connection:
        connection.request("DELETE", "/v2/keys/many?recursive=true")


def test_a_watch_that_is_never_read_is_dropped_and_others_continue(server: Server) -> None:
    value = "v" * 20_000
    stalled = open_watch(server.port, "/v2/keys/noise?wait=true&stream=true&recursive=true")
    reading = open_watch(server.port, "/v2/keys/noise?wait=true&stream=true&recursive=true")
    before = memory_bytes(server)
    with server.connect() as connection:
        for number in range(1000):
            assert put(connection, f"noise/{number % 10}", value).status in (200, 201)
            reading.pump()
    assert memory_bytes(server) - before < 100 * MIB
    read_events(reading, 1000)
    assert event_count(reading) == 1000
    read_events(stalled, 100)
    while stalled.pump(0.2):
        pass
    # The dropped watch stays open, but gets no new event even though its client reads again.
    write(server, "noise/0", "more")
    read_events(reading, 1001)
    while stalled.pump(0.2):
        pass
    assert event_count(stalled) < 1000
    assert b'"value":"more"' not in stalled.body
    assert not stalled.parser.at_eof
    for watch in (stalled, reading):
        watch.connection.close()


def test_a_low_soft_limit_of_open_files_is_raised() -> None:
    limits = resource.getrlimit(resource.RLIMIT_NOFILE)
    with Server("vard") as server:
        server.limits = {resource.RLIMIT_NOFILE: (100, limits[1])}
        server.start()
        with ExitStack() as stack:
            for _ in range(200):
                stack.enter_context(Connection(server.port))
            write(server, "a", "1")


def test_an_endless_request_head_is_rejected_on_a_reused_connection(server: Server) -> None:
    endless_head = b"GET /version HTTP/1.1\r\n" + (b"X: " + b"y" * MIB + b"\r\n") * 100
    before = memory_bytes(server)
    with ExitStack() as stack:
        for _ in range(8):
            connection = stack.enter_context(server.connect())
            assert connection.request("GET", "/version").status == 200
            with suppress(OSError):
                connection.send(endless_head)
        assert memory_bytes(server) - before < 8 * 4 * MIB


def test_a_large_event_for_many_stalled_watches_fits_into_memory() -> None:
    """Without a memory limit across connections, each watch would buffer its own copy."""
    target = "/v2/keys/large?wait=true&stream=true"
    with start_server("vard") as server:
        before = memory_bytes(server)
        watches = [open_watch(server.port, target) for _ in range(60)]
        write(server, "large", "v" * 9_000_000)
        assert memory_bytes(server) - before < MAX_MEMORY_BYTES
        for watch in watches:
            watch.connection.close()
