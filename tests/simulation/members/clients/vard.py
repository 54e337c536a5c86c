"""Speaks vard's protocol, and checks exactly-once execution.

The client has a key of its own, so it can predict every response. If a request's outcome is
unknown, it resends the request with the same number. If the only copy of a request is rejected, it
never resends it. Whatever fails meanwhile, the responses must be those of executing each request
once, in the order of their numbers.
"""

import asyncio

from tests.simulation.durability import require
from tests.simulation.members.api import Failed
from tests.simulation.members.clients.base import ExactClient
from tests.simulation.members.host import VARD_PORT
from vard_http.dial.dialing import create_connection

CLIENT_ID = "00000000000040008000000000000001"  # A version 4 UUID
KEY = "vard"
ABSENT = "-"
LENGTH_BYTES = 4


class VardClient(ExactClient):
    _value = ABSENT
    _number = 0
    _unanswered = None

    async def step(self, host, rng):
        if rng.random() < 0.7:
            host = rng.choice(self.world.site.leaders or [host])
        is_only_copy = self._unanswered is None
        if is_only_copy:
            self._number += 1
            self._unanswered = self._choose_request(rng)
        else:
            self.world.count("vard request repeated")
        request, value = self._unanswered
        response = await _exchange(host, f"{self._number} {request}", rng.choice((0.003, 3, 3)))
        if response.startswith("Response"):
            expected = f"Response {self._number} {KEY} {value} {self._value}"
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
                (f"GET {KEY} - -", old),
                (f"PUT {KEY} {new} -", new),
                (f"DEL {KEY} - -", ABSENT),
                (f"CAS {KEY} {old} {new}", new),
                (f"CAS {KEY} other {new}", old),
                (f"CAD {KEY} {old} -", ABSENT),
            )
        )


async def _exchange(host, request, timeout_seconds):
    reader = asyncio.StreamReader()
    protocol = asyncio.StreamReaderProtocol(reader)
    try:
        transport, _ = await create_connection(lambda: protocol, host.address, VARD_PORT, None)
        try:
            for frame in (CLIENT_ID, request):
                transport.write(len(frame).to_bytes(LENGTH_BYTES, "little") + frame.encode())
            async with asyncio.timeout(timeout_seconds):
                length = int.from_bytes(await reader.readexactly(LENGTH_BYTES), "little")
                return (await reader.readexactly(length)).decode()
        finally:
            transport.close()
    except (OSError, EOFError) as error:
        raise Failed(repr(error)) from None
