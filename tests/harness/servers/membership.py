"""Adds, removes and updates members through the v2 members API."""

import json
from collections.abc import Iterator, Mapping, Sequence
from contextlib import ExitStack, contextmanager
from typing import Any

from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import CONNECTION_ERRORS, get, peer_port
from tests.harness.clients.wire import Connection
from tests.harness.servers.cluster import Cluster
from tests.harness.servers.processes import Endpoint, Kind, Server
from tests.harness.waiting import wait_until

NO_RECONFIG_CHECK = "--strict-reconfig-check=false"
"""Without this flag, a membership change requires that a majority responds afterwards."""


def members(server: Server) -> list[Mapping[str, Any]]:
    """Returns the result of GET /v2/members, which is sorted by ID."""
    response = get(server, "/v2/members")
    assert response.status == 200, response
    listed: list[Mapping[str, Any]] = json.loads(response.body)["members"]
    return listed


def members_via_peer_port(server: Server) -> list[Any]:
    """Returns the result of GET /members on the peer port, or [] if the request fails."""
    try:
        with Connection(peer_port(server)) as connection:
            listed: list[Any] = json.loads(connection.request("GET", "/members").body)
    except CONNECTION_ERRORS:
        return []
    return listed


def member_names(server: Server) -> set[str]:
    """Returns the names of the members that have started."""
    return {member["name"] for member in members(server) if member["name"]}


def id_of(server: Server, name: str) -> str:
    """Returns the ID of the member with that name, according to `server`."""
    return str(next(member["id"] for member in members(server) if member["name"] == name))


def request_change(server: Server, method: str, path: str, peer_url: str | None = None) -> Response:
    """Sends one request for a membership change and returns the response."""
    body = json.dumps({"peerURLs": [peer_url]}).encode() if peer_url else None
    headers = {"Content-Type": "application/json"} if peer_url else {}
    with server.connect() as connection:
        return connection.request(method, f"/v2/members{path}", headers, body)


def apply_change(server: Server, method: str, path: str, peer_url: str | None = None) -> Response:
    """Makes a membership change, and retries while the strict reconfiguration check rejects it."""
    responses: list[Response] = []

    def done() -> bool:
        responses.append(request_change(server, method, path, peer_url))
        return responses[-1].status != 500

    wait_until(done, f"{method} /v2/members{path}")
    assert responses[-1].status in (201, 204), responses[-1]
    return responses[-1]


def add_member(server: Server, endpoint: Endpoint) -> str:
    """Adds a member that has not started yet, and returns its ID."""
    response = apply_change(server, "POST", "", endpoint.peer_url)
    return str(json.loads(response.body)["id"])


def remove_member(server: Server, member: str) -> None:
    """Removes a member by its ID."""
    apply_change(server, "DELETE", f"/{member}")


def joining_server(through: Server, endpoint: Endpoint, flags: Sequence[str] = ()) -> Server:
    """Returns a Server, not yet started, for a member that was added to the cluster of
    `through`."""
    others = [
        f"{member['name']}={url}"
        for member in members(through)
        for url in member["peerURLs"]
        if member["name"] and url != endpoint.peer_url
    ]
    return Server(
        through.kind,
        endpoint,
        initial_cluster=",".join([*others, f"{endpoint.name}={endpoint.peer_url}"]),
        initial_cluster_state="existing",
        members=len(members(through)),
        extra_flags=flags,
    )


class DynamicCluster:
    """Starts members one at a time, and closes them all when `stack` closes."""

    def __init__(self, kind: Kind, stack: ExitStack) -> None:
        self.kind: Kind = kind
        self.servers: list[Server] = []
        self._stack = stack

    def bootstrap(self, flags: Sequence[str] = ()) -> Server:
        """Starts the first member."""
        server = self._own(Server(self.kind, Endpoint("n1"), extra_flags=flags))
        server.start()
        return server

    def join(
        self, name: str, flags: Sequence[str] = (), *, through: Server | None = None
    ) -> Server:
        """Adds a member and starts it."""
        through = through or next(server for server in self.servers if server.alive)
        endpoint = Endpoint(name)
        add_member(through, endpoint)
        server = self._own(joining_server(through, endpoint, flags))
        server.start()
        return server

    def adopt(self, cluster: Cluster) -> None:
        """Adds the servers of a statically bootstrapped cluster to `servers`."""
        self.servers.extend(cluster.servers)

    def start(self, server: Server) -> Server:
        """Starts a server that the caller created, and takes ownership of it."""
        self._own(server)
        server.start()
        return server

    def alive(self) -> list[Server]:
        return [server for server in self.servers if server.alive]

    def _own(self, server: Server) -> Server:
        self._stack.callback(server.close)
        self.servers.append(server)
        return server


@contextmanager
def dynamic_cluster(kind: Kind = "vard") -> Iterator[DynamicCluster]:
    """Yields a DynamicCluster that has no members yet."""
    with ExitStack() as stack:
        yield DynamicCluster(kind, stack)
