"""Embedded servers in programs that fake the time, fork, or use gevent."""

import contextlib
import json
import multiprocessing
import os
import socket
import subprocess
import sys
import urllib.request
from types import SimpleNamespace

import pytest
from freezegun import freeze_time

from tests.e2e.embed.requests import call, connect, get, put, send
from tests.harness.paths import ROOT
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.embed import Cluster, Server

pytestmark = [
    pytest.mark.ci,
    pytest.mark.filterwarnings("ignore:.*use of fork.. may lead to deadlocks:DeprecationWarning"),
]

PAST_AND_FUTURE = ["1990-01-01", "2090-01-01"]


@contextlib.contextmanager
def frozen(moment):
    """Without an empty `ignore`, freezegun spares the calls that are close to a thread's start."""
    freezer = freeze_time(moment)
    freezer.ignore = ()
    with freezer:
        yield


def v2(server, method, form=None):
    request = urllib.request.Request(f"{server.endpoint}/v2/keys/k", form, method=method)
    with urllib.request.urlopen(request, timeout=TIMEOUT_SECONDS) as response:
        return json.load(response)["node"]


@pytest.mark.parametrize("moment", PAST_AND_FUTURE)
def test_leases_and_ttls_keep_real_time_under_freezegun(moment):
    with Server(enable_v2=True) as server:
        lease = call(server, "lease/grant", TTL=600)[1]["ID"]
        v2(server, "PUT", b"value=v&ttl=600")
        with frozen(moment):
            assert 0 < int(call(server, "lease/timetolive", ID=lease)[1]["TTL"]) <= 600
            assert 0 < v2(server, "GET")["ttl"] <= 600


def test_a_jwt_stays_valid_under_freezegun(tmp_path):
    (tmp_path / "key").write_text("secret" * 8)
    token_flag = f"jwt,sign-method=HS256,priv-key={tmp_path}/key"
    with Server(auth_token=token_flag, bcrypt_cost=4) as server:
        call(server, "auth/user/add", name="root", password="secret")
        call(server, "auth/role/add", name="root")
        call(server, "auth/user/grant", user="root", role="root")
        call(server, "auth/enable")
        token = call(server, "auth/authenticate", name="root", password="secret")[1]["token"]
        with frozen("2090-01-01"), connect(server) as connection:
            connection.request("POST", "/v3/auth/user/list", "{}", {"Authorization": token})
            assert json.load(connection.getresponse())["users"] == ["root"]


def run_program(source, **variables):
    environment = os.environ | {"PYTHONPATH": str(ROOT)} | variables
    command = [sys.executable, "-c", source]
    result = subprocess.run(
        command, env=environment, capture_output=True, text=True, timeout=TIMEOUT_SECONDS
    )
    assert result.returncode == 0, result.stderr
    return result.stdout


IMPORTS_WHILE_FROZEN = """
import time
from freezegun import freeze_time
from tests.e2e.embed.requests import call, get, put

with freeze_time("2090-01-01"):
    from vard_http.embed import Cluster

    with Cluster(heartbeat_interval=50, election_timeout=500) as cluster:
        cluster.leader.kill()
        leader = cluster.leader
        put(leader, "key", "value", lease=call(leader, "lease/grant", TTL=1)[1]["ID"])
        while get(cluster.leader, "key"):
            time.sleep(0.05)
print("expired")
"""


def test_a_cluster_that_is_imported_under_freezegun_elects_and_expires_leases():
    assert run_program(IMPORTS_WHILE_FROZEN) == "expired\n"


SHARES_A_FROZEN_LOOP = """
import asyncio
from freezegun import freeze_time
from vard_http.client.v3 import AsyncClient
from vard_http.embed import Server

async def main():
    async with Server(shared_loop=True) as server, AsyncClient(server.endpoint) as client:
        with freeze_time("2090-01-01", real_asyncio=True):
            await client.put("key", "value", lease=await client.grant(1))
            while await client.get("key"):
                await asyncio.sleep(0.05)
    print("expired")

asyncio.run(main())
"""


def test_a_shared_loop_expires_leases_under_freezegun_with_real_asyncio():
    assert run_program(SHARES_A_FROZEN_LOOP) == "expired\n"


@contextlib.contextmanager
def forked_pool():
    pool = multiprocessing.get_context("fork").Pool(2)
    try:
        yield pool
    finally:
        pool.terminate()
        pool.join()


@pytest.mark.parametrize("host", ["127.0.0.1", "0.0.0.0"])
@pytest.mark.parametrize("end", [Server.kill, Server.stop])
def test_a_forked_child_holds_no_port_connection_or_lock(host, end):
    with Server(listen_client_urls=f"http://{host}:0") as server, connect(server) as connection:
        send(connection, "kv/put", key="key", value="value")
        connection.getresponse().read()
        with forked_pool() as pool:
            end(server)
            with pytest.raises(ConnectionRefusedError):
                get(server, "key")
            with contextlib.suppress(ConnectionResetError):
                assert connection.sock.recv(1) == b""
            server.start()
            assert pool.apply(read_key, (server.host, server.port)) == "value"


def read_key(host, port):
    return get(SimpleNamespace(host=host, port=port), "key")


def test_a_cluster_recovers_and_frees_its_peer_ports_beside_a_forked_child(tmp_path):
    with contextlib.ExitStack() as stack:
        with Cluster(data_dir=tmp_path) as cluster:
            stack.enter_context(forked_pool())
            follower = cluster.followers[0]
            follower.kill()
            put(cluster.leader, "key", "value")
            follower.start()
            assert get(follower, "key") == "value"
        with Cluster(data_dir=tmp_path) as cluster:
            assert get(cluster.leader, "key") == "value"


def test_a_forked_child_keeps_the_sockets_of_the_program_as_they_are():
    with Server() as server, socket.create_connection((server.host, server.port)) as own:
        socket.setdefaulttimeout(TIMEOUT_SECONDS)
        try:
            with forked_pool() as pool:
                inherited = pool.apply(os.fstat, (own.fileno(),))
        finally:
            socket.setdefaulttimeout(None)
        assert os.path.samestat(inherited, os.fstat(own.fileno()))
        assert os.get_blocking(own.fileno())


STARTS_AFTER = """
%s
from vard_http.embed import Cluster, Server

for kind in (Server, Cluster):
    try:
        with kind():
            print("served")
    except RuntimeError as error:
        print(error)
"""


@pytest.mark.parametrize(
    "patching", ["import locust", "from gevent import monkey; monkey.patch_all(thread=False)"]
)
def test_under_gevent_a_start_says_why_it_cannot_serve(patching):
    lines = run_program(STARTS_AFTER % patching).splitlines()
    assert ["gevent" in line and "subprocess" in line for line in lines] == [True, True]


def test_the_advice_for_locust_works():
    output = run_program(STARTS_AFTER % "import locust", LOCUST_SKIP_MONKEY_PATCH="1")
    assert output == "served\nserved\n"


PATCHES_LATER = """
from tests.e2e.embed.requests import put
from vard_http.embed import Server

with Server() as server:
    from gevent import monkey

    try:
        monkey.patch_all()
    except RuntimeError as error:
        print(error)
    put(server, "key", "value")
assert not monkey.is_anything_patched()
monkey.patch_all(ssl=False)
assert monkey.is_module_patched("threading")
"""


def test_gevent_cannot_patch_while_a_server_runs():
    assert "needs real threads" in run_program(PATCHES_LATER)
