"""A blocking client's repeated reads, which use no event loop, behave like its other calls."""

import asyncio
import multiprocessing
import select
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.proxy import Proxy
from tests.harness.servers.processes import start_server
from tests.harness.servers.secure import Authority, secure_server
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.client import Client, ClusterUnavailable, KeyNotFound, Tls, keys
from vard_http.client.transport.connections import Connections

pytestmark = pytest.mark.ci


class FaultyProxy(Proxy):
    """Holds all data back while `hangs` is set."""

    hangs = False

    async def forward(self, connection, writer, data):
        self.last_writer = writer
        while self.hangs:  # noqa: ASYNC110
            await asyncio.sleep(0.01)
        await super().forward(connection, writer, data)


@pytest.fixture(scope="module")
def server():
    with start_server("vard") as running:
        yield running


@pytest.fixture
def proxy(server):
    with FaultyProxy(server.port) as running:
        yield running
        running.hangs = False


def prepare(client):
    """Writes keys whose values are their names, and reads until the client has its connection."""
    for name in "abcd":
        client.set(f"/direct/{name}", name)
    assert reads_rightly(client, "a")


def reads_rightly(client, name):
    return all(client.get(f"/direct/{name}").node.value == name for _ in range(30))


def test_reads_over_tls_bypass_the_loop(tmp_path, monkeypatch):
    authority = Authority(tmp_path)
    with (
        secure_server(*authority.client_flags(authority.issue("server", "127.0.0.1"))) as server,
        Client(f"https://127.0.0.1:{server.tls_port}", tls=Tls(authority.ca_file)) as client,
    ):
        prepare(client)
        client.set("/direct/large", "x" * 500_000)
        monkeypatch.delattr(Connections, "send")
        assert client.get("/direct/large").node.value == "x" * 500_000
        with pytest.raises(KeyNotFound):
            client.get("/direct/none")


def test_threads_and_a_forks_child_get_their_own_responses(server):
    def child():
        assert reads_rightly(client, "d")
        client.close()

    with Client(server.endpoint.client_url, timeout=TIMEOUT_SECONDS) as client:
        prepare(client)
        process = multiprocessing.get_context("fork").Process(target=child, daemon=True)
        process.start()
        with ThreadPoolExecutor(3) as threads:
            assert all(threads.map(reads_rightly, [client] * 3, "abc"))
        process.join(TIMEOUT_SECONDS)
        assert process.exitcode == 0
        assert reads_rightly(client, "a")


def test_a_broken_connection_fails_no_read(proxy):
    with Client(f"127.0.0.1:{proxy.port}", timeout=TIMEOUT_SECONDS) as client:
        prepare(client)
        proxy.reset_connections()
        assert reads_rightly(client, "b")


def test_what_arrives_between_two_reads_is_no_response(proxy):
    """HAProxy sends this before it closes an idle connection."""
    with Client(f"127.0.0.1:{proxy.port}", timeout=TIMEOUT_SECONDS) as client:
        prepare(client)
        to_client = proxy.last_writer.get_extra_info("socket").dup()
        with to_client:
            to_client.sendall(b"HTTP/1.1 408 Request Time-out\r\nContent-Length: 0\r\n\r\n")
        (connection,) = client._direct_reads._idle.values()
        assert select.select([connection._socket], [], [], TIMEOUT_SECONDS)[0]
        assert reads_rightly(client, "b")


def test_a_late_response_is_not_taken_for_that_of_the_next_read(proxy):
    changes = []
    url = f"http://127.0.0.1:{proxy.port}"
    with Client(url, timeout=TIMEOUT_SECONDS, on_connection=lambda _, up: changes.append(up)) as c:
        prepare(c)
        proxy.hangs = True
        with pytest.raises(ClusterUnavailable, match="timed out"):
            c.call(keys.get("/direct/a"), timeout=0.05)
        proxy.hangs = False
        assert reads_rightly(c, "b")
    assert changes == [True, False, True]


def test_a_read_leaves_a_member_that_hangs(proxy, server):
    urls = [f"127.0.0.1:{proxy.port}", server.endpoint.client_url]
    with Client(urls, timeout=TIMEOUT_SECONDS) as client:
        prepare(client)
        proxy.hangs = True
        assert client.call(keys.get("/direct/b"), timeout=2).node.value == "b"
        assert reads_rightly(client, "c")
