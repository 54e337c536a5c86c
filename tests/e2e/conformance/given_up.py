"""Generates the calls that change something, and the ways in which a client can give one up."""

import json
import socket
import struct
from collections.abc import Callable
from contextlib import ExitStack, closing
from dataclasses import dataclass
from functools import partial

from tests.harness.clients.v3 import get, post_v3, put, to_base64
from tests.harness.clients.v3_messages import Client
from tests.harness.clients.wire import FORM, request_bytes
from vard_http._api.v3.services.catalog import PATHS

DEADLINE_SECONDS = 0.6


@dataclass
class Change:
    """A request for the gateway's `path`, and a test of whether it has taken effect."""

    path: str
    message: dict
    has_happened: Callable[[], bool]


def call(server, path, **message):
    response = post_v3(server, path, **message)
    assert "error" not in response, (path, response)
    return response


def grant(server):
    return call(server, "lease/grant", TTL=600)["ID"]


def count_keys(server, name):
    keys = call(server, "kv/range", key=to_base64(f"{name}/"), range_end=to_base64(f"{name}0"))
    return int(keys.get("count", 0))


def kv_put(server, name):
    message = {"key": to_base64(name), "value": to_base64("v")}
    return Change("kv/put", message, lambda: get(server, name) == "v")


def kv_txn(server, name):
    change = kv_put(server, name)
    return Change("kv/txn", {"success": [{"request_put": change.message}]}, change.has_happened)


def kv_delete(server, name):
    put(server, name, "v")
    return Change("kv/deleterange", {"key": to_base64(name)}, lambda: get(server, name) is None)


def _has_lease(server, lease):
    return int(call(server, "lease/timetolive", ID=lease)["TTL"]) > 0


def lease_grant(server, name):
    lease = grant(server)
    call(server, "lease/revoke", ID=lease)
    return Change("lease/grant", {"ID": lease, "TTL": 600}, partial(_has_lease, server, lease))


def lease_revoke(server, name):
    lease = grant(server)
    return Change("lease/revoke", {"ID": lease}, lambda: not _has_lease(server, lease))


def _join_queue(path, server, name, *, is_held):
    if is_held:
        call(server, path, name=to_base64(name), lease=grant(server))
    message = {"name": to_base64(name), "lease": grant(server)}
    return Change(path, message, lambda: count_keys(server, name) > is_held)


def unlock(server, name):
    key = call(server, "lock/lock", name=to_base64(name), lease=grant(server))["key"]
    return Change("lock/unlock", {"key": key}, lambda: not count_keys(server, name))


def _elect(server, name):
    return call(server, "election/campaign", name=to_base64(name), lease=grant(server))["leader"]


def proclaim(server, name):
    def has_value():
        return "value" in call(server, "election/leader", name=to_base64(name))["kv"]

    message = {"leader": _elect(server, name), "value": to_base64("v")}
    return Change("election/proclaim", message, has_value)


def resign(server, name):
    message = {"leader": _elect(server, name)}
    return Change("election/resign", message, lambda: not count_keys(server, name))


def _has_role(server, name):
    return "error" not in post_v3(server, "auth/role/get", role=name)


def _has_user(server, name):
    return "error" not in post_v3(server, "auth/user/get", name=name)


def role_add(server, name):
    return Change("auth/role/add", {"name": name}, partial(_has_role, server, name))


def role_delete(server, name):
    call(server, "auth/role/add", name=name)
    return Change("auth/role/delete", {"role": name}, lambda: not _has_role(server, name))


def _change_permission(server, name, *, revokes):
    key = to_base64(name)
    granting = {"name": name, "perm": {"key": key}}

    def has_happened():
        return ("perm" in call(server, "auth/role/get", role=name)) != revokes

    call(server, "auth/role/add", name=name)
    if not revokes:
        return Change("auth/role/grant", granting, has_happened)
    call(server, "auth/role/grant", **granting)
    return Change("auth/role/revoke", {"role": name, "key": key}, has_happened)


def user_add(server, name):
    message = {"name": name, "password": "p"}
    return Change("auth/user/add", message, partial(_has_user, server, name))


def user_delete(server, name):
    call(server, "auth/user/add", name=name, password="p")
    return Change("auth/user/delete", {"name": name}, lambda: not _has_user(server, name))


def _change_role(server, name, *, revokes):
    granting = {"user": name, "role": name}

    def has_happened():
        return ("roles" in call(server, "auth/user/get", name=name)) != revokes

    call(server, "auth/role/add", name=name)
    call(server, "auth/user/add", name=name, password="p")
    if not revokes:
        return Change("auth/user/grant", granting, has_happened)
    call(server, "auth/user/grant", **granting)
    return Change("auth/user/revoke", {"name": name, "role": name}, has_happened)


def compact(server, name):
    old = put(server, name, "old")

    def is_compacted():
        return "error" in post_v3(server, "kv/range", key=to_base64(name), revision=old)

    return Change("kv/compaction", {"revision": put(server, name, "new")}, is_compacted)


def alarm(server, name):
    message = {"action": "ACTIVATE", "memberID": "1", "alarm": "NOSPACE"}
    return Change(
        "maintenance/alarm", message, lambda: "alarms" in call(server, "maintenance/alarm")
    )


def member_update(server, name):
    """Lists a member's peer URL twice, which changes nothing but the list."""

    def own_record():
        members = call(server, "cluster/member/list")["members"]
        return next(each for each in members if each["name"] == server.endpoint.name)

    member = own_record()
    message = {"ID": member["ID"], "peerURLs": member["peerURLs"] * 2}
    return Change("cluster/member/update", message, lambda: own_record() != member)


def v2_put(server, name):
    def exists():
        with server.connect() as connection:
            return connection.request("GET", f"/v2/keys/{name}?quorum=true").status == 200

    return Change(f"/v2/keys/{name}", {}, exists)


WAITING_CHANGES = {
    "held-lock": partial(_join_queue, "lock/lock", is_held=True),
    "held-election": partial(_join_queue, "election/campaign", is_held=True),
}

CHANGES = {
    "put": kv_put,
    "txn": kv_txn,
    "delete": kv_delete,
    "grant": lease_grant,
    "revoke": lease_revoke,
    "free-lock": partial(_join_queue, "lock/lock", is_held=False),
    "free-election": partial(_join_queue, "election/campaign", is_held=False),
    **WAITING_CHANGES,
    "unlock": unlock,
    "proclaim": proclaim,
    "resign": resign,
    "role-add": role_add,
    "role-delete": role_delete,
    "role-grant": partial(_change_permission, revokes=False),
    "role-revoke": partial(_change_permission, revokes=True),
    "user-add": user_add,
    "user-delete": user_delete,
    "user-grant": partial(_change_role, revokes=False),
    "user-revoke": partial(_change_role, revokes=True),
    "v2-put": v2_put,
}
"""Each prepares a server for a change of its own keys, leases or accounts, which have `name`."""

CLUSTER_CHANGES = {"compact": compact, "alarm": alarm, "member-update": member_update}
"""These affect each other, so they are only compared where none of them should happen."""


# Each way sends a request, and returns the function with which its client leaves.


def _start_grpc(stack, server, change, **options):
    client = stack.enter_context(closing(Client(server)))
    future = client.begin({"method": PATHS[change.path], "message": change.message, **options})
    stack.callback(future.cancel)  # This also keeps grpcio from cancelling an unreferenced call.
    return client, future


def grpc_cancel(stack, server, change):
    return _start_grpc(stack, server, change)[1].cancel


def grpc_deadline(stack, server, change):
    return _start_grpc(stack, server, change, timeout=DEADLINE_SECONDS)[1].exception


def grpc_close(stack, server, change):
    return _start_grpc(stack, server, change)[0].close


def _start_http(stack, server, change, headers=None):
    connection = stack.enter_context(socket.create_connection(("127.0.0.1", server.port)))
    if change.path in PATHS:
        body = json.dumps(change.message).encode()
        connection.sendall(request_bytes("POST", f"/v3/{change.path}", headers, body))
    else:
        connection.sendall(request_bytes("PUT", change.path, {"Content-Type": FORM}, b"value=v"))
    return connection


def http_close(stack, server, change):
    return _start_http(stack, server, change).close


def http_half_close(stack, server, change):
    return partial(_start_http(stack, server, change).shutdown, socket.SHUT_WR)


def http_reset(stack, server, change):
    connection = _start_http(stack, server, change)
    connection.setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    return connection.close


def http_deadline(stack, server, change):
    timeout = {"Grpc-Timeout": f"{DEADLINE_SECONDS * 1000:.0f}m"}
    return partial(_start_http(stack, server, change, timeout).recv, 1)


V2_WAYS = (http_close, http_half_close, http_reset)
WAYS = (*V2_WAYS, http_deadline, grpc_cancel, grpc_deadline, grpc_close)


class Cases(ExitStack):
    """Has a change for each way of leaving. The server must have a quorum when this is created."""

    def __init__(self, server, moment, changes, ways=WAYS):
        super().__init__()
        self._cases = {}
        for kind, prepare in changes.items():
            for way in ways:
                if prepare is not v2_put or way in V2_WAYS:
                    name = f"{moment}.{kind}.{way.__name__}"
                    self._cases[name] = way, prepare(server, name)
        self._leaving = []

    def send(self, server):
        self._leaving = [way(self, server, change) for way, change in self._cases.values()]

    def leave(self):
        for leave in self._leaving:
            leave()

    def happened(self):
        """Returns the names of the cases whose change has taken effect."""
        return {name for name, (_, change) in self._cases.items() if change.has_happened()}
