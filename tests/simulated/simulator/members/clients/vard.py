"""Speaks vard's protocol, and checks exactly-once execution.

The client has a key of its own, so it can predict every response. If a request's outcome is
unknown, it resends the request with the same number. If the only copy of a request is rejected, it
never resends it. Whatever fails meanwhile, the responses must be those of executing each request
once, in the order of their numbers.
"""

import asyncio
import contextlib

from tests.simulated.simulator.durability import require
from tests.simulated.simulator.members.api import Failed
from tests.simulated.simulator.members.host import VARD_PORT
from vard_http._dial.dialing import create_connection

UUID_PREFIX = "00000000000040008000"  # of version 4
ABSENT = "-"
LENGTH_BYTES = 4


async def vard_requests(world, host, rng):
    """Each history gets a client of its own, because a restore takes the requests back."""
    leaders = [each for each in world.site.leaders if each.is_serving]
    if rng.random() < 0.7:
        host = rng.choice(leaders or [host])
    clients = world.vard_clients
    if host.branch not in clients:
        clients[host.branch] = _Client(world, len(clients))
    with contextlib.suppress(Failed):  # It gives up on some requests by itself.
        await clients[host.branch].step(host, rng)


class _Client:
    def __init__(self, world, number):
        self.world = world
        self._id = f"{UUID_PREFIX}{number:012}"
        self._key = f"vard{number}"
        self._value = ABSENT
        self._number = 0
        self._unanswered = None

    async def step(self, host, rng):
        member = host.member
        is_only_copy = self._unanswered is None
        if is_only_copy:
            self._number += 1
            self._unanswered = self._choose_request(rng)
        else:
            self.world.count("vard request repeated")
        request, value = self._unanswered
        frames = (self._id, f"{self._number} {request}")
        response = await _exchange(host, frames, rng.choice((0.003, 3, 3)))
        if host.member is not member:
            return
        if response.startswith("Response"):
            expected = f"Response {self._number} {self._key} {value} {self._value}"
            require(response == expected, "vard_once", f"{response}, not {expected}")
            self._value = value
            self._unanswered = None
            self.world.count("vard request completed")
        elif is_only_copy:
            self._unanswered = None

    def _choose_request(self, rng):
        """Returns a request, and the key's value after it (VarD.v `operate`)."""
        old = self._value
        new = f"v{self._number}"
        return rng.choice(
            (
                (f"GET {self._key} - -", old),
                (f"PUT {self._key} {new} -", new),
                (f"DEL {self._key} - -", ABSENT),
                (f"CAS {self._key} {old} {new}", new),
                (f"CAS {self._key} other {new}", old),
                (f"CAD {self._key} {old} -", ABSENT),
            )
        )


async def _exchange(host, frames, timeout_seconds):
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    try:
        transport, _ = await create_connection(lambda: protocol, host.address, VARD_PORT, None)
        try:
            for frame in frames:
                transport.write(len(frame).to_bytes(LENGTH_BYTES, "little") + frame.encode())
            async with asyncio.timeout(timeout_seconds):
                length = int.from_bytes(await reader.readexactly(LENGTH_BYTES), "little")
                return (await reader.readexactly(length)).decode()
        finally:
            transport.close()
    except (OSError, EOFError) as error:
        raise Failed(repr(error)) from None
