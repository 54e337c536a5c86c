"""Sends valid and malformed requests to the port of vard's own protocol."""

import asyncio
import math
import re
from typing import Final, NamedTuple, cast

from hypothesis import strategies as st

from tests.harness.in_process.vard_api import ALICE, BOB, FakeVardClient, framed
from tests.simulated.fuzz.member import NOW, Member
from tests.simulated.fuzz.mutations import mutated
from tests.simulated.fuzz.target import Target
from vard_http._api.vard import VardServer
from vard_http._api.vard.codec import MAX_FRAME_BYTES
from vard_http._listener import ConnectionLimiter
from vard_http._replica import ServerReplica
from vard_http._replica.callbacks import Callback
from vard_http._statemachine.v2 import Command

_WORD: Final = st.sampled_from((b"a", b"a/b", b"/", b"-", b"x" * 300, b"value9", b"a_b"))
_NUMBER: Final = st.sampled_from((b"0", b"1", b"2", b"007", b"9" * 30, b"-1", b""))
_OPERATION: Final = st.sampled_from((b"GET", b"PUT", b"DEL", b"CAS", b"CAD", b"get", b"POP"))
_SPACE: Final = st.sampled_from((b" ", b" ", b" ", b"  ", b"\n"))
_REQUEST: Final = st.tuples(
    _NUMBER, _SPACE, _OPERATION, _SPACE, _WORD, _SPACE, _WORD, _SPACE, _WORD
).map(b"".join)
_NAME: Final = st.sampled_from((ALICE, ALICE, BOB, b"nobody", b""))
_SESSION: Final = st.tuples(_NAME, st.lists(_REQUEST, max_size=5)).map(
    lambda parts: framed(parts[0], *parts[1])
)
_RESPONSE: Final = re.compile(rb"Response [0-9]+ \S+ \S+ \S+|NotLeader [0-9]+|Error [0-9]+ \S+: .+")


class ClientInput(NamedTuple):
    """Holds the bytes of one connection, and the size of the pieces in which they arrive."""

    data: bytes
    piece_bytes: int


class _Leader(Member):
    """Implements the part of ServerReplica that VardServer needs. It leads if `is_leader`."""

    def __init__(self, *, is_leader: bool) -> None:
        super().__init__()
        self.is_leader = is_leader
        self.leadership = self
        self.vard_clients = self.machine.clients

    def add_observer(self, observer: object) -> None:
        """Ignores the observer, because leadership never changes here."""

    @property
    def clock(self) -> _Leader:
        return self

    @staticmethod
    def time_ns() -> int:
        return NOW

    def propose_as_leader(self, command: Command, done: Callback) -> None:
        self.propose(command, done)


def check_sessions(case: tuple[list[ClientInput], bool]) -> None:
    """Checks that responses are well formed and bounded in number, and that nothing leaks."""
    asyncio.run(_check(*case))


async def _check(inputs: list[ClientInput], is_leader: bool) -> None:
    member = _Leader(is_leader=is_leader)
    server = VardServer(cast(ServerReplica, member), ConnectionLimiter(10), timeout=math.inf)
    for client_input in inputs:
        client = FakeVardClient(server, None)
        for start in range(0, len(client_input.data), client_input.piece_bytes):
            if client.transport.closed:
                break
            client.session.data_received(
                client_input.data[start : start + client_input.piece_bytes]
            )
            assert len(client.session._buffer) <= 4 + MAX_FRAME_BYTES + client_input.piece_bytes
        idle = False
        while not idle:
            idle = not member.apply_pending()
            await asyncio.sleep(0)  # resume sessions that yielded to the event loop
        responses = client.responses()
        assert all(_RESPONSE.fullmatch(response) for response in responses)
        assert len(responses) <= len(client_input.data) // 4
        client.disconnect()
    assert list(server.limiter) == []
    assert server.requests._pending == set()


_BYTES: Final = st.one_of(_SESSION, mutated(_SESSION), st.binary(max_size=100))

TARGET: Final = Target(
    "vard",
    st.tuples(
        st.lists(
            st.builds(ClientInput, _BYTES, st.sampled_from((1, 7, 1000, 1 << 18))), max_size=4
        ),
        st.sampled_from((True, True, False)),
    ),
    check_sessions,
    400,
)
