"""Checks whether a server has joined its cluster and serves clients."""

import json
from typing import Any

from tests.harness.clients.http1 import MalformedResponse, Response
from tests.harness.clients.wire import Connection, ConnectionEnded, ReadTimeout


def is_ready(port: int, members: int, *, fresh: bool) -> bool:
    """Returns whether the server knows a leader and, if `fresh`, has finished bootstrapping.

    A new cluster of N members settles at etcd index 2N+1 (v2 contract 3). The requests used here
    propose nothing and change no counter of /v2/stats/store, so a test finds the server untouched.

    A server without /v2/members is judged by its etcd index, and one without v2 by /health.
    """
    try:
        with Connection(port, timeout=1.0) as connection:
            leader = connection.request("GET", "/v2/members/leader").status
            if leader == 404 and connection.request("HEAD", "/v2/keys").status == 404:
                return connection.request("GET", "/health").status == 200 or _is_fenced(connection)
            if leader == 404:
                return _index(connection) >= (2 * members + 1 if fresh else 1)
            return leader == 200 and (not fresh or _has_settled(connection, members))
    except OSError, ConnectionEnded, ReadTimeout, MalformedResponse:
        return False


def _is_fenced(connection: Connection) -> bool:
    """Returns whether the server has a leader and a CORRUPT alarm, for which /health fails."""
    status = _json(connection.request("POST", "/v3/maintenance/status", None, b"{}"))
    return "leader" in status and any("CORRUPT" in error for error in status.get("errors", ()))


def _has_settled(connection: Connection, members: int) -> bool:
    """Returns whether all members are published and the cluster version, written last, is set."""
    listed = _json(connection.request("GET", "/v2/members")).get("members", [])
    published = [member for member in listed if member.get("clientURLs")]
    version = _json(connection.request("GET", "/version")).get("etcdcluster", "not_decided")
    return len(published) == members and version != "not_decided"


def _index(connection: Connection) -> int:
    return int(connection.request("HEAD", "/v2/keys").head.get("X-Etcd-Index") or 0)


def _json(response: Response) -> dict[str, Any]:
    value = json.loads(response.body) if response.status == 200 else {}
    return value if isinstance(value, dict) else {}
