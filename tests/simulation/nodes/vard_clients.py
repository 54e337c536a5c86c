"""Clients of vard's protocol: each has a key of its own, so each must see a lonely register.

A caller that is not told what became of a request sends it again, with its number; one that is told
NotLeader of the only copy of it never does. Whatever breaks in between, every answer has to be that
of requests carried out once each, in the order of their numbers.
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
"""How probably a caller that still waits asks somebody else."""

LEADER_PROBABILITY: Final = 0.7
"""How probably a caller knows one of those who believe to lead."""


class Call(msgspec.Struct, eq=False):
    """One copy of a request on its way; `only` if there is no other, `frame` is its answer."""

    request: Request
    only: bool
    frame: bytes | None = None


class VardClient:
    """One client id, and what it must be told."""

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

    def act(self, number: int, chance: Random) -> None:
        """Go on from where it stands, at any host."""
        if self._call is not None:
            if chance.random() >= DISCONNECT_PROBABILITY:
                return
            self._disconnect()
        host = self._pick_host(chance)
        if host is None:
            return
        if self._request is None:
            self._number += 1
            self._request = self._next_request(chance)
        request = self._request
        if self._outcome_unknown:
            self._world.schedule.count("vard request repeated")
        call = self._call = Call(request, only=not self._outcome_unknown)

        def start(process: Process, done: Callback) -> None:
            def reply(frame: bytes | None) -> None:
                call.frame = frame
                done(None)

            if not process.failed:  # a follower could still say NotLeader, which promises nothing
                process.requests.submit(self._client, request, reply)

        self._clients.send(
            host,
            f"is asked by {self._name} to {request.operation} ({request.number})",
            start,
            lambda answer: self._on_response(call, answer),
            lambda: self._on_connection_lost(call),
        )

    def _pick_host(self, chance: Random) -> Host | None:
        leaders = [host for host in self._world.up() if host.node and host.node.is_leader]
        if leaders and chance.random() < LEADER_PROBABILITY:
            return chance.choice(leaders)
        return self._world.random_host(chance)

    def _next_request(self, chance: Random) -> Request:
        new = b"%bx%d" % (self._key, self._number)
        expected = self._value if chance.random() < 0.8 else b"other"
        match chance.choice(("get", "put", "del", "cas", "cas", "cad")):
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
        request, frame = call.request, call.frame
        if frame is None:
            self._outcome_unknown = True
        elif frame in (encode_not_leader(request.number), _no_space_response(request)):
            if call.only:
                self._request = None
        else:
            value = _value_after(request, self._value)
            expected = encode_response(request.number, Output(self._key, value, self._value))
            require(frame == expected, "vard_once", f"{self._name}: {frame!r}, not {expected!r}")
            self._value, self._request, self._outcome_unknown = value, None, False
            self._world.schedule.count("vard request answered")

    def _on_connection_lost(self, call: Call) -> None:
        if call is self._call:
            self._disconnect()

    def _disconnect(self) -> None:
        """From here on copies of the request may be anywhere."""
        self._call = None
        self._outcome_unknown = True


def _no_space_response(request: Request) -> bytes:
    return encode_error(request.number, request.key, b"there is no space left")


def _value_after(request: Request, value: bytes | None) -> bytes | None:
    """VarD.v `operate`, for one key."""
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
