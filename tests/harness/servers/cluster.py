"""Runs a cluster in which each member is a real process."""

import contextlib
import json
import time
from collections.abc import Iterator, Sequence

from tests.harness.clients.http1 import MalformedResponse
from tests.harness.clients.wire import Connection, ConnectionEnded, ReadTimeout
from tests.harness.servers.processes import (
    AddressInUse,
    Endpoint,
    Kind,
    Server,
    StartFailed,
)
from tests.harness.timeouts import TIMEOUT_SECONDS


class NoLeader(RuntimeError):
    """No running member became the leader before the timeout."""


class Cluster:
    """A Cluster has `size` members named n1, n2, …, bootstrapped with --initial-cluster."""

    def __init__(
        self, kind: Kind, size: int, extra_flags: Sequence[str] = (), peer_ports: Sequence[int] = ()
    ) -> None:
        ports = peer_ports or [None] * size
        endpoints = [Endpoint(f"n{number}", port) for number, port in enumerate(ports, 1)]
        self.initial_cluster = ",".join(f"{each.name}={each.peer_url}" for each in endpoints)
        self.servers = [
            Server(
                kind,
                endpoint,
                initial_cluster=self.initial_cluster,
                members=size,
                extra_flags=extra_flags,
            )
            for endpoint in endpoints
        ]

    def start(self, timeout: float = TIMEOUT_SECONDS) -> None:
        """Starts all members and waits until each serves. Raises StartFailed."""
        for server in self.servers:
            server.spawn()
        for server in self.servers:
            server.wait_ready(timeout, fresh=True)

    def close(self) -> None:
        for server in self.servers:
            server.close()

    def alive(self) -> list[Server]:
        return [server for server in self.servers if server.alive]

    def leader(self, timeout: float = TIMEOUT_SECONDS) -> Server:
        """Returns the member that reports itself as the leader.

        Raises NoLeader. A paused member counts as one that knows no leader.
        """
        deadline = time.monotonic() + timeout
        while time.monotonic() < deadline:
            for server in self.alive():
                name = leader_name(server)
                found = next((each for each in self.alive() if each.endpoint.name == name), None)
                if found is not None and leader_name(found) == name:
                    return found
            time.sleep(0.02)
        raise NoLeader(f"none within {timeout:g} s")

    def followers(self) -> list[Server]:
        """Returns all running members except the leader."""
        leader = self.leader()
        return [server for server in self.alive() if server is not leader]


@contextlib.contextmanager
def running_cluster(kind: Kind, size: int, extra_flags: Sequence[str] = ()) -> Iterator[Cluster]:
    """Runs a new cluster for the duration of a `with` block."""
    cluster = _start(kind, size, extra_flags)
    try:
        yield cluster
    finally:
        cluster.close()


def leader_name(server: Server) -> str | None:
    """Returns the name of the member's leader, or None if it has none or does not respond."""
    try:
        with Connection(server.port, timeout=1.0) as connection:
            response = connection.request("GET", "/v2/members/leader")
            if response.status == 404:
                return _leader_by_v3(connection)
    except OSError, ConnectionEnded, ReadTimeout, MalformedResponse:
        return None
    if response.status != 200:
        return None
    name = json.loads(response.body)["name"]
    return str(name)


def _leader_by_v3(connection: Connection) -> str | None:
    """Does the work of `leader_name` for an etcd without the v2 API."""
    status, listed = (
        json.loads(connection.request("POST", f"/v3/{path}", None, b"{}").body)
        for path in ("maintenance/status", "cluster/member/list")
    )
    names = {member["ID"]: member.get("name") for member in listed.get("members", ())}
    return names.get(status.get("leader"))


def _start(kind: Kind, size: int, extra_flags: Sequence[str]) -> Cluster:
    for _ in range(5):
        cluster = Cluster(kind, size, extra_flags)
        try:
            cluster.start()
        except AddressInUse:
            cluster.close()
        except BaseException:
            cluster.close()
            raise
        else:
            return cluster
    raise StartFailed("leased ports were in use five times")
