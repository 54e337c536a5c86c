"""Simulates the common v2 lock recipe, and checks that the lock never has two holders.

A client acquires the lock by creating the key with its own token, and releases it with
compare-and-delete.
"""

from __future__ import annotations

from random import Random
from typing import TYPE_CHECKING, Final, Literal

from tests.simulation.durability import require
from tests.simulation.nodes.register import Input, Output

if TYPE_CHECKING:
    from tests.simulation.nodes.clients import Clients
    from tests.simulation.nodes.world import World

LOCK: Final = b"/1/lock"

State = Literal["idle", "busy", "unknown", "holding"]


class Lock:
    """Tracks its holder, from the successful response until the release request is sent."""

    def __init__(self) -> None:
        self.holder = b""

    def acquire(self, token: bytes) -> None:
        require(not self.holder, "lock_held_once", f"{token!r} and {self.holder!r} hold it")
        self.holder = token

    def release(self, token: bytes) -> None:
        if self.holder == token:
            self.holder = b""


class Contender:
    """A Contender repeatedly acquires and releases the lock, each time with a new token."""

    def __init__(self, name: str, lock: Lock, clients: Clients, world: World) -> None:
        self._name = name
        self._lock = lock
        self._clients = clients
        self._world = world
        self._state: State = "idle"
        self._token = b""
        self._releasing = False

    def act(self, number: int, rng: Random) -> None:
        """Sends the next request for the current state to a random host."""
        host = self._world.random_host(rng)
        if host is None or self._state == "busy":
            return
        match self._state:
            case "idle":
                self._token = f"{self._name}-{number}".encode()
                self._releasing = False
                operation = Input("create", self._token)
            case "holding":
                self._lock.release(self._token)
                self._releasing = True
                operation = Input("compare and delete", expected=self._token)
            case _:
                operation = Input("read")
        self._state = "busy"
        self._clients.use_register(
            host, LOCK, operation, lambda output: self._on_output(operation, output)
        )

    def _on_output(self, operation: Input, output: Output | None) -> None:
        if output is None:
            self._state = "unknown"
        elif operation.kind == "create":
            self._decide(output[0] == "done")
        elif operation.kind == "compare and delete":
            self._state = "idle"
        else:
            self._decide(output == ("done", self._token))

    def _decide(self, holds: bool) -> None:
        if holds and not self._releasing:
            self._lock.acquire(self._token)
            self._world.schedule.count("lock taken")
        self._state = "holding" if holds else "idle"
