"""Runs servers that provide the v2 API on top of a v3 store."""

import sys
from collections.abc import Iterator, Sequence
from contextlib import ExitStack, contextmanager
from typing import Literal

from tests.harness.clients.v3 import put
from tests.harness.servers.cluster import Cluster, running_cluster
from tests.harness.servers.processes import Kind, Server, start_server

PREFIX = "/legacy"

Upstream = Literal["etcd", "vard", "members"]
"""The v3 store is an "etcd" or a "vard" behind `vard-http gateway`, or that of the "members"
themselves, which run with --v2-data.
"""

V2_DATA = f"--v2-data=v3:{PREFIX}"


class Gateway(Server):
    """A `vard-http gateway` process in front of `endpoints`."""

    def __init__(self, endpoints: Sequence[str], extra_flags: Sequence[str] = ()) -> None:
        super().__init__("vard", extra_flags=extra_flags)
        self._endpoints = endpoints

    def command(self) -> list[str]:
        """Returns the gateway's command line."""
        own = self.endpoint.client_url
        flags = [f"--endpoints={','.join(self._endpoints)}", f"--prefix={PREFIX}"]
        flags += [f"--listen-client-urls={own}", f"--advertise-client-urls={own}"]
        return [sys.executable, "-m", self.module, "gateway", *flags, *self.extra_flags]


@contextmanager
def running_gateways(kind: Kind, number: int = 1) -> Iterator[tuple[Server, list[Gateway]]]:
    """Runs a new v3-only server and `number` gateways to it.

    The first write through a single gateway gets index 4, as in a new etcd.
    """
    with ExitStack() as stack:
        upstream = stack.enter_context(start_server(kind, ["--enable-v2=false"]))
        put(upstream, "elsewhere", "")
        yield upstream, _start(stack, [upstream.endpoint.client_url], number)


@contextmanager
def running_gateway(kind: Kind) -> Iterator[Gateway]:
    """Runs a new v3-only server and one gateway to it."""
    with running_gateways(kind) as (_, (gateway,)):
        yield gateway


@contextmanager
def v2_on_v3(behind: Upstream) -> Iterator[Server]:
    """Runs one v2 server on a new v3 store. Its first write gets index 4."""
    if behind != "members":
        with running_gateway(behind) as gateway:
            yield gateway
        return
    with start_server("vard", [V2_DATA]) as member:
        put(member, "elsewhere", "")
        with member.connect() as connection:
            connection.request("GET", "/v2/keys?quorum=true")
        yield member


@contextmanager
def v2_on_three(behind: Upstream) -> Iterator[tuple[Cluster, Sequence[Server]]]:
    """Runs three members, and yields them with the three servers that provide their v2 API."""
    flags = [V2_DATA] if behind == "members" else ["--enable-v2=false"]
    with ExitStack() as stack:
        kind: Kind = "etcd" if behind == "etcd" else "vard"
        cluster = stack.enter_context(running_cluster(kind, 3, flags))
        if behind == "members":
            yield cluster, cluster.servers
            return
        yield cluster, _start(stack, [each.endpoint.client_url for each in cluster.servers], 3)


def _start(stack: ExitStack, urls: Sequence[str], number: int) -> list[Gateway]:
    """Starts gateways, each of which prefers a different one of the URLs."""
    gateways = [Gateway([*urls[n % len(urls) :], *urls[: n % len(urls)]]) for n in range(number)]
    for gateway in gateways:
        stack.enter_context(gateway).spawn()
    for gateway in gateways:
        gateway.wait_ready()
    return gateways
