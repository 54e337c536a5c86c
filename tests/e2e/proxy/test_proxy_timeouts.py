"""A proxy's timeouts against endpoints that are down, silent or not reading.

Where a flag has a finite default, the test sets a longer time and asserts a lower bound. That shows
that the flag has an effect, however slow the machine is.
"""

import contextlib
import http.client
import json
import select
import socket
import threading
import time
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from tests.harness.clients.v2 import get
from tests.harness.clients.wire import FORM
from tests.harness.servers.processes import Kind
from tests.harness.servers.v2_proxy import ENDPOINT_FAILED, NO_ENDPOINTS, NO_REFRESH, Proxy
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

KINDS = ("vard", pytest.param("etcd", marks=pytest.mark.etcd))
ABOVE_DEFAULT_MS = 5500
"""This exceeds the default of --proxy-failure-wait and --proxy-write-timeout, which is 5000."""

DIAL_TIMEOUT_MS = 1500
"""This exceeds the default of --proxy-dial-timeout, which is 1000."""


class FakeMember:
    """Serves a member list with one client URL, whose `socket` the test controls."""

    def __init__(self) -> None:
        self.socket = socket.socket()
        self.socket.bind(("127.0.0.1", 0))
        url = f"http://127.0.0.1:{self.socket.getsockname()[1]}"
        self.client_urls = [url]
        description = {"id": 1, "peerURLs": [url], "name": "n", "clientURLs": self.client_urls}

        class Members(BaseHTTPRequestHandler):
            def do_GET(self) -> None:
                body = json.dumps([description]).encode()
                self.send_response(200)
                self.send_header("X-Etcd-Cluster-Id", "1")
                self.send_header("Content-Length", str(len(body)))
                self.end_headers()
                self.wfile.write(body)

            def log_message(self, *_: object) -> None:
                pass

        self.peers = ThreadingHTTPServer(("127.0.0.1", 0), Members)
        self.peers.daemon_threads = True
        threading.Thread(target=self.peers.serve_forever, daemon=True).start()

    @property
    def peer_url(self) -> str:
        return f"http://127.0.0.1:{self.peers.server_address[1]}"

    def close(self) -> None:
        self.socket.close()
        self.peers.shutdown()
        self.peers.server_close()


@pytest.fixture
def member() -> Iterator[FakeMember]:
    with contextlib.closing(FakeMember()) as fake:
        yield fake


@contextlib.contextmanager
def running_proxy(kind: Kind, member: FakeMember, *flags: str) -> Iterator[Proxy]:
    with Proxy(kind, [member.peer_url], "--proxy=on", NO_REFRESH, *flags) as proxy:
        proxy.serve()
        yield proxy


@pytest.mark.parametrize("kind", KINDS)
def test_a_failed_endpoint_is_skipped_for_the_failure_wait(kind: Kind, member: FakeMember) -> None:
    with running_proxy(kind, member, f"--proxy-failure-wait={ABOVE_DEFAULT_MS}") as proxy:
        started = time.monotonic()
        assert get(proxy, "/v2/keys/a").body == ENDPOINT_FAILED

        def is_retried() -> bool:
            body = get(proxy, "/v2/keys/a").body
            assert body in (NO_ENDPOINTS, ENDPOINT_FAILED)
            return body == ENDPOINT_FAILED

        wait_until(is_retried, "the endpoint is tried again")
        assert time.monotonic() - started >= ABOVE_DEFAULT_MS / 1000


@pytest.mark.parametrize("kind", KINDS)
def test_a_silent_endpoint_fails_after_the_read_timeout(kind: Kind, member: FakeMember) -> None:
    member.socket.listen()
    with running_proxy(kind, member, "--proxy-read-timeout=200") as proxy:
        assert get(proxy, "/v2/keys/a").body == ENDPOINT_FAILED


@pytest.mark.parametrize("kind", KINDS)
def test_an_endpoint_that_does_not_read_fails_after_the_write_timeout(
    kind: Kind, member: FakeMember
) -> None:
    member.socket.listen()
    body = b"x" * (9 << 20)
    flag = f"--proxy-write-timeout={ABOVE_DEFAULT_MS}"
    with running_proxy(kind, member, flag) as proxy, proxy.connect() as connection:
        started = time.monotonic()
        response = connection.request("PUT", "/v2/keys/a", {"Content-Type": FORM}, body)
        assert response.body == ENDPOINT_FAILED
        assert time.monotonic() - started >= ABOVE_DEFAULT_MS / 1000


@pytest.mark.parametrize("kind", KINDS)
def test_an_endpoint_that_does_not_accept_fails_after_the_dial_timeout(
    kind: Kind, member: FakeMember
) -> None:
    member.socket.listen(0)
    address = member.socket.getsockname()
    with contextlib.ExitStack() as stack:
        # Once the backlog is full, the kernel ignores further connection attempts.
        for _ in range(4):
            waiting = stack.enter_context(socket.socket())
            waiting.setblocking(False)
            waiting.connect_ex(address)
        flag = f"--proxy-dial-timeout={DIAL_TIMEOUT_MS}"
        proxy = stack.enter_context(running_proxy(kind, member, flag))
        started = time.monotonic()
        assert get(proxy, "/v2/keys/a").body == ENDPOINT_FAILED
        assert time.monotonic() - started >= DIAL_TIMEOUT_MS / 1000


@pytest.mark.ci
def test_a_long_response_that_the_member_breaks_off_does_not_look_complete(member):
    member.socket.listen()
    with running_proxy("vard", member) as proxy:
        client = http.client.HTTPConnection("127.0.0.1", proxy.port, timeout=TIMEOUT_SECONDS)
        with contextlib.closing(client):
            client.request("GET", "/v2/keys/?recursive=true")
            with member.socket.accept()[0] as connection, connection.makefile("rb") as request:
                while request.readline().strip():
                    pass
                head = b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n"
                connection.sendall(head + b"%x\r\n%b\r\n" % (1000, b"x" * 1000))
            with pytest.raises(http.client.IncompleteRead):
                client.getresponse().read()


@pytest.mark.ci
@pytest.mark.parametrize(
    ("method", "path", "attempts"),
    [
        ("POST", "/v2/keys/queue", 1),
        ("DELETE", "/v2/keys/a", 1),
        ("POST", "/v3/kv/txn", 1),
        ("GET", "/v2/keys/a", 2),
        ("POST", "/v3/kv/range", 2),
    ],
)
def test_only_a_read_is_repeated_after_a_member_has_received_it(member, method, path, attempts):
    with socket.create_server(("127.0.0.1", 0)) as other:
        member.socket.listen()
        member.client_urls.append(f"http://127.0.0.1:{other.getsockname()[1]}")
        flags = ("--proxy=on", NO_REFRESH, "--proxy-read-timeout=200")
        with Proxy("vard", [member.peer_url], *flags) as proxy:
            proxy.serve(endpoints=2)
            with proxy.connect() as connection:
                assert connection.request(method, path, {}).status == 502
        contacted, _, _ = select.select([member.socket, other], [], [], 0)
    assert len(contacted) == attempts
