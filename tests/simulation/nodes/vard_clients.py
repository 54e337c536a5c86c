"""Simulates clients of the vard protocol, and checks exactly-once execution.

Each client has a key of its own, so it can predict every response. If a request's outcome is
unknown, the client resends it with the same number. If the only copy of a request gets NotLeader,
the client never resends it. Whatever fails meanwhile, the responses must be those of executing each
request once, in the order of their numbers.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final

import msgspec

from tests.simulation.durability import require
from vard_http.statemachine.vard_sessions import Output
from vard_http.vard.codec import Request, encode_error, encode_not_leader, encode_response

if TYPE_CHECKING:
    from tests.simulation.nodes.clients import Callback, Clients, Response
    from tests.simulation.nodes.host import Host, Process
    from tests.simulation.nodes.world import World

DISCONNECT_PROBABILITY: Final = 0.07
"""A waiting client disconnects and tries another host with this probability."""

LEADER_PROBABILITY: Final = 0.7
"""A client picks a member that considers itself the leader with this probability."""


class Call(msgspec.Struct, eq=False):
    """One attempt at a request. `only` is true for the first, and `frame` is its
    response.
    """

    request: Request
    only: bool
    frame: bytes | None = None


class VardClient:
    """A VardClient has one client id, and tracks the value that its key must have."""

    def __init__(self, name: str, clients: Clients, world: World) -> None:
        self._name = name
        self._client = name.encode().ljust(16)
        self._key = name.encode()
        self._clients = clients
        self._world = world
        self._value: bytes | None = None
        self._number = 0
        self._request: Request | None = None
        self._outcome_unknown = False
        self._call: Call | None = None

    def act(self, number: int, rng: Random) -> None:
        """Sends a new request, resends the current one, or keeps waiting."""
        if self._call is not None:
            if rng.random() >= DISCONNECT_PROBABILITY:
                return
            self._disconnect()
        host = self._pick_host(rng)
        if host is None:
            return
        if self._request is None:
            self._number += 1
            self._request = self._next_request(rng)
        request = self._request
        if self._outcome_unknown:
            self._world.schedule.count("vard request repeated")
        call = self._call = Call(request, only=not self._outcome_unknown)

        def start(process: Process, done: Callback) -> None:
            def reply(frame: bytes | None) -> None:
                call.frame = frame
                done(None)

            # A failed follower could still respond with NotLeader, which acknowledges nothing.
            if not process.failed:
                process.requests.submit(self._client, request, reply)

        self._clients.send(
            host,
            f"receives {request.operation} ({request.number}) from {self._name}",
            start,
            lambda response: self._on_response(call, response),
            lambda: self._on_connection_lost(call),
        )

    def _pick_host(self, rng: Random) -> Host | None:
        leaders = [host for host in self._world.up() if host.replica and host.replica.is_leader]
        if leaders and rng.random() < LEADER_PROBABILITY:
            return rng.choice(leaders)
        return self._world.random_host(rng)

    def _next_request(self, rng: Random) -> Request:
        new = b"%bx%d" % (self._key, self._number)
        expected = self._value if rng.random() < 0.8 else b"other"
        match rng.choice(("get", "put", "del", "cas", "cas", "cad")):
            case "put":
                return Request(self._number, "put", self._key, new)
            case "del":
                return Request(self._number, "del", self._key)
            case "cas":
                return Request(self._number, "cas", self._key, new, expected)
            case "cad":
                return Request(self._number, "cad", self._key, expected=expected or b"other")
            case _:
                return Request(self._number, "get", self._key)

    def _on_response(self, call: Call, _: Response) -> None:
        if call is not self._call:
            return
        self._call = None
        request = call.request
        frame = call.frame
        if frame is None:
            self._outcome_unknown = True
        elif frame in (encode_not_leader(request.number), _no_space_response(request)):
            if call.only:
                self._request = None
        else:
            value = _value_after(request, self._value)
            expected = encode_response(request.number, Output(self._key, value, self._value))
            require(frame == expected, "vard_once", f"{self._name}: {frame!r}, not {expected!r}")
            self._value = value
            self._request = None
            self._outcome_unknown = False
            self._world.schedule.count("vard request completed")

    def _on_connection_lost(self, call: Call) -> None:
        if call is self._call:
            self._disconnect()

    def _disconnect(self) -> None:
        """Abandons the current call, which may still take effect."""
        self._call = None
        self._outcome_unknown = True


def _no_space_response(request: Request) -> bytes:
    return encode_error(request.number, request.key, b"there is no space left")


def _value_after(request: Request, value: bytes | None) -> bytes | None:
    """Returns the key's value after `request` (VarD.v `operate`, for one key)."""
    match request.operation:
        case "put":
            return request.value
        case "del":
            return None
        case "cas" if value == request.expected:
            return request.value
        case "cad" if value == request.expected:
            return None
    return value
