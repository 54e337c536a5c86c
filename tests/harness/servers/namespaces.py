"""Runs members in two network namespaces, with a router between them that `tc` slows down.

    with SlowLink() as link, link.members(near=2, far=1) as (one, two, remote):
        link.limit(100_000_000)
        with link.near.entered():
            ...  # Clients that start here reach every member at its `client_url`.

The namespaces have no names and no route to the host. They vanish with their last process.
"""

import contextlib
import ctypes
import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.harness.servers.processes import Endpoint, Server

_CLONE_NEWNET = 0x40000000
_CURRENT = "/proc/thread-self/ns/net"
_libc = ctypes.CDLL(None, use_errno=True)

needs_namespaces = pytest.mark.skipif(
    os.geteuid() != 0 or shutil.which("tc") is None, reason="needs root and iproute2"
)


def _check(result):
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


@contextlib.contextmanager
def _restoring_namespace():
    with open(_CURRENT) as previous:
        try:
            yield
        finally:
            _check(_libc.setns(previous.fileno(), _CLONE_NEWNET))


class Namespace:
    def __init__(self, address=""):
        self.address = address
        with _restoring_namespace():
            _check(_libc.unshare(_CLONE_NEWNET))
            self._file = os.open(_CURRENT, os.O_RDONLY)
        self.path = f"/proc/{os.getpid()}/fd/{self._file}"
        self.run("ip link set lo up")

    @contextlib.contextmanager
    def entered(self):
        """Moves this thread here. Sockets, threads and processes that it creates stay here."""
        with _restoring_namespace():
            _check(_libc.setns(self._file, _CLONE_NEWNET))
            yield

    def run(self, command):
        with self.entered():
            return subprocess.check_output(command.split(), text=True)

    def close(self):
        os.close(self._file)


class NamespacedEndpoint(Endpoint):
    def __init__(self, name, namespace):
        super().__init__(name)
        self.namespace = namespace

    @property
    def client_url(self):
        return super().client_url.replace("127.0.0.1", self.namespace.address)

    @property
    def peer_url(self):
        return super().peer_url.replace("127.0.0.1", self.namespace.address)


class NamespacedServer(Server):
    """Needs a NamespacedEndpoint. `connect` works from anywhere, and never crosses the link."""

    def command(self):
        # With `env`, the fork server in the host's namespace is not used.
        urls = f"{self.endpoint.client_url},http://127.0.0.1:{self.port}"
        return ["env", *super().command(), f"--listen-client-urls={urls}"]

    def spawn(self):
        with self.endpoint.namespace.entered():
            super().spawn()

    def wait_ready(self, *arguments, **options):
        with self.endpoint.namespace.entered():
            super().wait_ready(*arguments, **options)

    def connect(self):
        with self.endpoint.namespace.entered():
            return super().connect()


class SlowLink:
    """The queues are in the router, because TCP would keep one on its own host short."""

    def __init__(self):
        self.near = Namespace("192.0.2.2")
        self.far = Namespace("198.51.100.2")
        self.router = Namespace()
        with self.router.entered():
            Path("/proc/sys/net/ipv4/ip_forward").write_text("1")
        for device, side in (("near", self.near), ("far", self.far)):
            gateway = side.address.removesuffix("2") + "1"
            self.router.run(f"ip link add {device} up type veth peer name eth0 netns {side.path}")
            self.router.run(f"ip address add {gateway}/24 dev {device}")
            side.run(f"ip address add {side.address}/24 dev eth0")
            side.run("ip link set eth0 up")
            side.run(f"ip route add default via {gateway}")

    def __enter__(self):
        return self

    def __exit__(self, *_):
        for namespace in (self.near, self.far, self.router):
            namespace.close()

    def limit(self, bits_per_second, queue_seconds=5.0):
        """Limits each direction. All connections share one queue, which drops when it is full."""
        burst = max(4000, bits_per_second // 8 // 100)
        shape = f"rate {bits_per_second}bit burst {burst} latency {queue_seconds}s"
        for device in ("near", "far"):
            self.router.run(f"tc qdisc replace dev {device} root tbf {shape}")

    def bytes_from(self, side):
        """Returns how many bytes `side` has sent, including headers and what was dropped."""
        counters = side.run("cat /proc/self/net/dev").partition("eth0:")[2].split()
        return int(counters[8])  # The eight counters of received traffic come first.

    @contextlib.contextmanager
    def members(self, near, far, flags=(), kind="vard"):
        """Yields the members of a new cluster, the near ones first. They are not started yet."""
        sides = [self.near] * near + [self.far] * far
        endpoints = [NamespacedEndpoint(f"n{n}", side) for n, side in enumerate(sides, start=1)]
        initial = ",".join(f"{each.name}={each.peer_url}" for each in endpoints)
        options = {"initial_cluster": initial, "members": len(sides), "extra_flags": flags}
        with contextlib.ExitStack() as stack:
            yield [stack.enter_context(NamespacedServer(kind, e, **options)) for e in endpoints]
