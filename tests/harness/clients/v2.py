"""Sends v2 requests to members, inspects their state, and waits for conditions."""

import json
import time
from collections.abc import Mapping, Sequence
from typing import Any
from urllib.parse import urlencode, urlsplit

import msgspec
from prometheus_client.parser import text_string_to_metric_families

from tests.harness.clients.http1 import MalformedResponse, Response
from tests.harness.clients.wire import FORM, Connection, ConnectionEnded, Incoming, ReadTimeout
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

CONNECTION_ERRORS = (OSError, ConnectionEnded, ReadTimeout, MalformedResponse)
"""One of these is raised when a client gets no complete response."""

FIRST_ATTEMPT_TIMEOUT_SECONDS = 0.5


class AppliedState(msgspec.Struct, frozen=True):
    """Describes a member's state machine, as reported on its peer port."""

    raft_index: int
    raft_term: int
    etcd_index: int
    digest: str


def put(connection: Connection, key: str, value: str, **fields: object) -> Response:
    """Sends PUT /v2/keys/`key`, with `value` and `fields` in the form body."""
    body = urlencode({"value": value, **fields}).encode()
    return connection.request("PUT", f"/v2/keys/{key}", {"Content-Type": FORM}, body)


def write(server: Server, key: str, value: str, **fields: object) -> int:
    """Sets a key on a new connection, asserts success, and returns the key's modified index."""
    with server.connect() as connection:
        response = put(connection, key, value, **fields)
    assert response.status in (200, 201), response
    return int(json.loads(response.body)["node"]["modifiedIndex"])


def get(server: Server, target: str, headers: Mapping[str, str] | None = None) -> Response:
    """Sends a GET on a new connection."""
    with server.connect() as connection:
        return connection.request("GET", target, headers)


def value_of(server: Server, key: str, *, quorum: bool = False) -> str | None:
    """Returns the value of a key, or None if the key does not exist."""
    response = get(server, f"/v2/keys/{key}?quorum={str(quorum).lower()}")
    if response.status == 404:
        return None
    assert response.status == 200, response
    return str(json.loads(response.body)["node"]["value"])


def etcd_index(server: Server) -> int:
    """Returns the member's current X-Etcd-Index."""
    return int(get(server, "/v2/keys").head.get("X-Etcd-Index") or 0)


def list_keys(
    server: Server, directory: str = "", *, token: str = ""
) -> dict[str, tuple[str, int]]:
    """Returns all keys below `directory` with their values and modified indexes.

    `token` is that of v3's root, which v2 needs while only v3 has authentication.
    """
    headers = {"Authorization": token} if token else None
    response = get(server, f"/v2/keys/{directory}?recursive=true", headers)
    if response.status == 404:
        return {}
    assert response.status == 200, response
    keys: dict[str, tuple[str, int]] = {}
    pending: list[Mapping[str, Any]] = [json.loads(response.body)["node"]]
    while pending:
        node = pending.pop()
        if node.get("dir"):
            pending.extend(node.get("nodes", ()))
        else:
            keys[node["key"].lstrip("/")] = (node["value"], node["modifiedIndex"])
    return keys


def read_events(watch: Incoming, count: int, timeout: float = TIMEOUT_SECONDS) -> list[Any]:
    """Waits for the first `count` events of a watch, and returns them."""
    deadline = time.monotonic() + timeout
    while event_count(watch) < count:
        assert watch.pump(deadline - time.monotonic()), f"the watch ends with {watch.body!r}"
    return [json.loads(line) for line in watch.body.splitlines()[:count]]


def event_count(watch: Incoming) -> int:
    """Returns how many complete events a watch has received so far."""
    return watch.parser.body.count(b"\n")


def watcher_count(server: Server) -> int:
    """Returns how many v2 watches are waiting for an event on the server."""
    return int(json.loads(get(server, "/v2/stats/store").body)["watchers"])


def metric_samples(server: Server) -> dict[tuple[str, frozenset[tuple[str, str]]], float]:
    """Returns the values in /metrics by name and labels."""
    text = get(server, "/metrics").body.decode()
    return {
        (sample.name, frozenset(sample.labels.items())): sample.value
        for family in text_string_to_metric_families(text)
        for sample in family.samples
    }


def link_labels(local: Server, remote: Server) -> frozenset[tuple[str, str]]:
    """Returns the labels of the metrics that `local` keeps for its connection to `remote`."""
    return frozenset({("Local", local.endpoint.member_id), ("Remote", remote.endpoint.member_id)})


def peer_port(server: Server) -> int:
    """Returns the port on which the member listens for its peers."""
    return urlsplit(server.endpoint.peer_url).port or 0


def applied_state(server: Server) -> AppliedState:
    """Returns the member's response to GET /vard/state."""
    with Connection(peer_port(server)) as connection:
        response = connection.request("GET", "/vard/state")
    assert response.status == 200, response
    return msgspec.json.decode(response.body, type=AppliedState)


def wait_converged(servers: Sequence[Server], timeout: float = TIMEOUT_SECONDS) -> AppliedState:
    """Waits until all members have applied the same entries, and asserts equal states."""
    states: list[AppliedState] = []

    def caught_up() -> bool:
        states[:] = [applied_state(server) for server in servers]
        return len({state.raft_index for state in states}) == 1

    wait_until(caught_up, "all members have applied the same entries", timeout)
    assert len({(state.digest, state.etcd_index) for state in states}) == 1, states
    return states[0]


def write_with_retry(server: Server, key: str, value: str = "1") -> None:
    """Sets a key, and retries through elections. The write may be applied more than once."""
    timeout = FIRST_ATTEMPT_TIMEOUT_SECONDS

    def written() -> bool:
        nonlocal timeout
        try:
            with Connection(server.port, timeout) as connection:
                return put(connection, key, value).status in (200, 201)
        except ReadTimeout:
            # A write that was forwarded to a dying leader is lost, so the first attempts give up
            # early. The machine may also just be slow, so each attempt waits longer.
            timeout *= 2
            return False
        except CONNECTION_ERRORS:
            return False

    wait_until(written, f"{server.endpoint.name} accepts a write")
