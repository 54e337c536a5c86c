"""Builds the v3 calls that renew and inspect leases."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping
from typing import Any, NamedTuple

from vard_http.client.requests import Call
from vard_http.client.v3.messages import NOT_FOUND, Refused, rpc_call


class LeaseStatus(NamedTuple):
    """A LeaseStatus has the seconds that are left of a lease (`ttl`), and those of a renewal."""

    id: int
    ttl: int
    granted_ttl: int
    keys: tuple[bytes, ...] = ()


def keep_alive(lease: int) -> Call[int]:
    """Renews a lease once, and returns the seconds until it expires.

    Raises Refused with code 5 (NotFound) if the lease has expired or was revoked.
    """

    def read(response: Mapping[str, Any]) -> int:
        ttl = int(response.get("result", {}).get("TTL", 0))
        if ttl <= 0:
            raise Refused("etcdserver: requested lease not found", NOT_FOUND)
        return ttl

    return rpc_call("lease/keepalive", {"ID": lease}).returning(read)


def time_to_live(lease: int, *, keys: bool = False) -> Call[LeaseStatus | None]:
    """Returns the status of a lease, or None if it has expired or was revoked.

    With `keys`, the status lists the keys that are attached to the lease.
    """

    def read(response: Mapping[str, Any]) -> LeaseStatus | None:
        ttl = int(response.get("TTL", 0))
        if ttl < 0:
            return None
        attached = tuple(sorted(map(b64decode, response.get("keys", ()))))
        return LeaseStatus(lease, ttl, int(response.get("grantedTTL", 0)), attached)

    return rpc_call("lease/timetolive", {"ID": lease, "keys": keys}).returning(read)


def leases() -> Call[list[int]]:
    """Returns the IDs of all leases, sorted."""
    call = rpc_call("lease/leases", {})
    return call.returning(lambda body: sorted(int(each["ID"]) for each in body.get("leases", ())))
