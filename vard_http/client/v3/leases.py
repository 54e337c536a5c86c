"""Builds the v3 calls that renew and inspect leases."""

from base64 import b64decode
from collections.abc import Mapping, Sequence
from contextlib import suppress
from typing import Any, NamedTuple

from vard_http.client.errors import InvalidAnswer
from vard_http.client.model import Response
from vard_http.client.requests import JSON, Call, Request
from vard_http.client.v3.messages import (
    NOT_FOUND,
    Refused,
    read_response,
    read_stream_message,
    rpc_call,
)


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


def keep_all_alive(leases: Sequence[int]) -> Call[dict[int, int]]:
    """Renews leases on one stream, and returns their TTLs, with 0 for a lease that has ended.

    Some may be missing, because etcd stops reading an HTTP/1 request when its response begins.
    """

    def read(response: Response) -> dict[int, int]:
        read_response(response)  # raises the error of a stream that has failed from its start
        ttls = {}
        for line in response.body.splitlines():
            with suppress(Refused, InvalidAnswer):  # The next stream begins with that lease.
                result = read_stream_message(line)
                ttls[int(result.get("ID", 0))] = max(int(result.get("TTL", 0)), 0)
        if ttls.keys().isdisjoint(leases):
            raise InvalidAnswer("the response is not about the leases that were renewed")
        return ttls

    body = "".join(f'{{"ID":{lease}}}\n' for lease in leases).encode()
    return Call(Request("POST", "/v3/lease/keepalive", body, JSON, repeatable=True), read)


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
