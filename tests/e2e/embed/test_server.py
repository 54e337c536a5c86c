"""`Server`: its start, its faults, and its effect on the host program."""

import asyncio
import json
import logging
import os
import random
import select
import socket
import ssl
import subprocess
import sys
import urllib.request

import pytest
import trustme

from tests.e2e.embed.requests import call, connect, get, put, send
from tests.harness.clients.channels import open_channel
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until
from vard_http._storage import StorageError, StorageFailed
from vard_http.embed import ConfigError, Server

pytestmark = pytest.mark.smoke


def test_servers_in_one_process_are_independent():
    with Server() as first, Server(max_txn_ops=1) as second:
        put(first, "key", "first")
        assert (get(first, "key"), get(second, "key")) == ("first", None)
        assert first.endpoints == [f"http://127.0.0.1:{first.port}"]
        _, members = call(second, "cluster/member/list")
        assert [member["clientURLs"] for member in members["members"]] == [second.endpoints]
        two_reads = [{"request_range": {"key": "YQ=="}}] * 2
        statuses = [call(server, "kv/txn", success=two_reads)[0] for server in (first, second)]
        assert statuses == [200, 400]


def test_it_serves_grpc():
    with (
        Server() as server,
        open_channel(server.address) as channel,
    ):
        # These bytes are a PutRequest with the key "k" (field 1) and the value "v" (field 2).
        channel.unary_unary("/etcdserverpb.KV/Put")(b"\x0a\x01k\x12\x01v", TIMEOUT_SECONDS)
        assert get(server, "k") == "v"


def test_a_certificate_turns_on_tls(tmp_path):
    authority = trustme.CA()
    pem = tmp_path / "server.pem"
    authority.issue_cert("127.0.0.1").private_key_and_cert_chain_pem.write_to_path(pem)
    context = ssl.create_default_context()
    authority.configure_trust(context)
    with Server(cert_file=pem, key_file=pem) as server:
        assert server.endpoint.startswith("https://")
        with urllib.request.urlopen(f"{server.endpoint}/health", context=context) as response:
            assert response.status == 200


def test_a_data_directory_is_kept_and_locked(tmp_path):
    with Server(data_dir=tmp_path / "data") as server:
        put(server, "key", "value")
        with pytest.raises(StorageError, match="is in use"):
            Server(data_dir=tmp_path / "data").start()
    with Server(data_dir=tmp_path / "data") as server:
        assert get(server, "key") == "value"


def test_a_failed_start_raises_the_cause():
    with pytest.raises(ConfigError, match="at least as 5 times"):
        Server(election_timeout=100).start()
    with pytest.raises(ConfigError, match="cannot be a proxy"):
        Server(proxy="on").start()
    with socket.create_server(("127.0.0.1", 0)) as taken:
        url = f"http://127.0.0.1:{taken.getsockname()[1]}"
        with pytest.raises(OSError, match="address already in use"):
            Server(listen_client_urls=url).start()


def test_a_killed_server_breaks_its_connections_and_restarts_on_the_same_port():
    with Server() as server:
        endpoint = server.endpoint
        put(server, "key", "value")
        with connect(server) as connection:
            connection.connect()
            server.kill()
            with pytest.raises(ConnectionError):  # noqa: PT012 - either step may notice it
                send(connection, "kv/range", key="key")
                connection.getresponse()
        with pytest.raises(ConnectionRefusedError):
            get(server, "key")
        server.restart()
        assert (server.endpoint, get(server, "key")) == (endpoint, "value")


def test_a_paused_server_responds_only_after_it_is_resumed():
    with Server() as server, Server() as other, connect(server) as connection:
        server.pause()
        send(connection, "kv/put", key="key", value="value")
        put(other, "key", "value")  # The paused server would have had the time to respond.
        assert select.select([connection.sock], [], [], 0)[0] == []
        server.resume()
        assert connection.getresponse().status == 200
        server.pause()  # The end of the block stops it even now.


def test_a_server_that_is_killed_while_paused_writes_nothing_more():
    with Server() as server, connect(server) as connection:
        send(connection, "kv/range", key="key")
        connection.getresponse().read()
        server.pause()
        send(connection, "kv/put", key="key", value="value")
        server.kill()
        with pytest.raises(ConnectionError):
            connection.getresponse()
        server.start()
        assert get(server, "key") is None


def test_a_server_that_is_killed_while_paused_responds_to_no_read():
    with Server() as server, connect(server) as connection:
        send(connection, "kv/range", key="key")
        connection.getresponse().read()
        server.pause()
        send(connection, "kv/range", key="key", serializable=True)
        server.kill()
        with pytest.raises(ConnectionError):
            connection.getresponse()


def test_password_checks_leave_no_thread():
    with Server() as server:
        assert call(server, "auth/user/add", name="root", password="secret")[0] == 200


async def test_a_blocking_client_works_inside_async_with():
    async with Server() as server:
        put(server, "key", "value")
        with pytest.raises(RuntimeError, match="shared_loop=True"):
            _ = server.member


async def test_a_shared_loop_runs_the_member_and_is_left_without_tasks():
    tasks = asyncio.all_tasks()
    async with Server(shared_loop=True) as server:
        await server.member.replica.requests.read_barrier()
        assert server.member.client_urls == server.endpoints
        with pytest.raises(RuntimeError, match="only `async with`"):
            server.pause()
    assert asyncio.all_tasks() == tasks


async def test_a_failure_of_the_member_is_raised_at_the_end_of_the_block():
    async def run_until_the_disk_fails():
        async with Server(shared_loop=True) as server:
            server.member.finished.set_exception(StorageFailed("the disk is gone"))
            while server.is_running:  # noqa: ASYNC110 - a Server has no event for this
                await asyncio.sleep(0)

    with pytest.raises(StorageFailed, match="the disk is gone"):
        await run_until_the_disk_fails()


@pytest.mark.parametrize("method", [Server.stop, Server.kill, Server.start, Server.close])
def test_a_failure_of_the_member_is_raised_by_the_next_call(method):
    with Server() as server:
        run, thread, _ = server._in_thread
        failure = StorageFailed("the disk is gone")
        thread.call_soon(lambda: run.member.finished.set_exception(failure))
        wait_until(lambda: not server.is_running, "the server has failed")
        with pytest.raises(StorageFailed, match="the disk is gone"):
            method(server)


@pytest.mark.parametrize("shared_loop", [False, True])
async def test_a_start_without_a_quorum_can_be_cancelled(shared_loop):
    with socket.socket() as absent:
        absent.bind(("127.0.0.1", 0))
        own_url = "http://127.0.0.1:1"  # No member is there to connect to it.
        server = Server(
            shared_loop=shared_loop,
            name="a",
            initial_advertise_peer_urls=own_url,
            initial_cluster=f"a={own_url},b=http://127.0.0.1:{absent.getsockname()[1]}",
        )
        with pytest.raises(TimeoutError):
            async with asyncio.timeout(0.1), server:
                pass
    assert not server.is_running


def test_the_log_goes_to_the_standard_library(caplog):
    with caplog.at_level(logging.INFO, "vard_http"), Server(name="cache"):
        pass
    logged = ("vard_http.server", logging.INFO, "ready to serve client requests server=cache")
    assert logged in caplog.record_tuples


def test_a_log_file_gets_the_events_of_its_own_server(tmp_path):
    with Server(log_outputs=[str(tmp_path / "log")]) as server, Server() as other:
        pass
    events = [json.loads(line)["msg"] for line in (tmp_path / "log").read_text().splitlines()]
    assert any(server.address in event for event in events)
    assert not any(other.address in event for event in events)


def test_the_random_numbers_of_the_host_are_not_consumed():
    state = random.getstate()
    with Server() as server:
        assert call(server, "lease/grant", TTL=60)[0] == 200
    assert random.getstate() == state


HOST_PROGRAM = """
import asyncio, gc, logging, os, resource, signal, sys, urllib.request
import structlog

def state():
    return (
        [signal.getsignal(number) for number in signal.valid_signals()],
        signal.set_wakeup_fd(-1),
        (logging.root.level, list(logging.root.handlers), structlog.is_configured()),
        (gc.isenabled(), gc.get_threshold(), gc.get_freeze_count()),
        (sys.getswitchinterval(), resource.getrlimit(resource.RLIMIT_NOFILE)),
        (asyncio.events._event_loop_policy, dict(os.environ), os.getcwd()),
    )

resource.setrlimit(resource.RLIMIT_NOFILE, (256, resource.getrlimit(resource.RLIMIT_NOFILE)[1]))
before = state()
from vard_http.embed import Server
server = Server(warning_unary_request_duration="1ns")  # Each request logs a warning.
server.start()
urllib.request.urlopen(server.endpoint + "/v2/keys/").close()
urllib.request.urlopen(server.endpoint + "/health").close()
assert server.name == "default"
assert state() == before
"""


def test_the_host_is_unchanged_and_its_exit_cleans_up(tmp_path):
    environment = {"TMPDIR": str(tmp_path), "ETCD_NAME": "other", "ETCD_SNAPSHOT_COUNT": "many"}
    host = subprocess.run(
        [sys.executable, "-W", "error", "-c", HOST_PROGRAM],
        env=os.environ | environment,
        capture_output=True,
        text=True,
        timeout=TIMEOUT_SECONDS,
    )
    assert (host.returncode, host.stdout, host.stderr) == (0, "", "")
    assert list(tmp_path.iterdir()) == []
