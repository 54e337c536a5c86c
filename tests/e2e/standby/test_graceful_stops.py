"""etcd accepts writes for a while after SIGTERM, as long as its clients have open watches.

Debian's 3.4.23 exits at once, so run these tests with etcd 3.5 on the PATH too.
"""

import shutil
import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest

from tests.harness.clients.v3 import put
from tests.harness.servers.ports import lease_port
from tests.harness.servers.standby import (
    act,
    await_status,
    succeeds,
    url_of,
    vardctl,
)
from tests.harness.waiting import wait_until
from vard_http.embed import Server

pytestmark = pytest.mark.etcd

TAKEOVER = ("standby", "takeover", "--yes", "--wait=60", "--stop-source")
ETCDCTL = shutil.which("etcdctl")
"""While vardctl runs, the PATH is another one."""


def etcdctl(address, *arguments):
    return [ETCDCTL, f"--endpoints={url_of(address)}", *arguments]


@contextmanager
def watching(address):
    command = etcdctl(address, "watch", "--rev=1", "k")
    with subprocess.Popen(command, stdout=subprocess.PIPE) as process:
        try:
            assert process.stdout.readline()
            yield
        finally:
            process.kill()


@contextmanager
def with_addresses(etcd, count):
    """Restarts etcd with `count` client addresses, and yields them. Each has an open watch."""
    with ExitStack() as stack:
        addresses = [etcd]
        for _ in range(count - 1):
            addresses.append(lease_port())
            stack.callback(addresses[-1].release)
        etcd.extra_flags += (f"--listen-client-urls={','.join(map(url_of, addresses))}",)
        etcd.restart()
        put(etcd, "k", "v")
        for address in addresses:
            stack.enter_context(watching(address))
        yield addresses


def listening(addresses):
    def listens(address):
        with socket.socket() as client:
            return not client.connect_ex(("127.0.0.1", address.port))

    return list(filter(listens, addresses))


def test_a_graceful_stop_with_one_address_is_watched(etcd):
    with with_addresses(etcd, 1), Server(standby_of=url_of(etcd)) as standby:
        await_status(standby, healthy=True)
        assert b"with SIGKILL" not in act(standby, "check")[1]
        succeeds(standby, *TAKEOVER, f"kill {etcd.pid}")


@pytest.mark.parametrize("count", [2, 3])
def test_a_user_who_is_added_at_the_last_address_prevents_the_promotion(etcd, count):
    with (
        with_addresses(etcd, count) as addresses,
        Server(standby_of=url_of(etcd)) as standby,
        ThreadPoolExecutor() as pool,
    ):
        await_status(standby, healthy=True)
        assert b"with SIGKILL" in act(standby, "check")[1]
        takeover = pool.submit(vardctl, standby, *TAKEOVER, f"kill {etcd.pid}")
        wait_until(lambda: len(listening(addresses)) <= 1, "the closing of the other addresses")
        is_added = False
        for last in listening(addresses):
            is_added = not subprocess.run(
                etcdctl(last, "user", "add", "u:u"), check=False
            ).returncode
        is_promoted = takeover.result().status == 0
        assert is_promoted == (await_status(standby)["state"] == "promoted")
        assert not (is_added and is_promoted)
