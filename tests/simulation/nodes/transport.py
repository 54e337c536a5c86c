"""Messages between simulated processes: the real Transport on connections without sockets."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, cast

import msgspec

from tests.simulation.durability import require
from vard_http.peer import Handshake, Transport
from vard_http.peer.codec import FrameDecoder, encode_frame
from vard_http.peer.outbound import MAX_BUFFER_BYTES, Peer
from vard_http.raft import AnyMessage, Propose

if TYPE_CHECKING:
    from tests.simulation.nodes.host import Process


class Frame(msgspec.Struct, frozen=True):
    """What one process sends to another at once, and what it said of itself when it called."""

    handshake: Handshake
    data: bytes
    messages: tuple[AnyMessage, ...]

    def repeated(self) -> Frame:
        """What may come again: Raft's own messages, of which it must bear repetition.

        Proposals do not come twice, for that would be two proposals; TCP sees to that.
        """
        messages = tuple(m for m in self.messages if not isinstance(m, Propose))
        return Frame(self.handshake, encode_frame(messages), messages)


class Buffer:
    """What of a connection is used by those who write to it. What is written at once travels so."""

    def __init__(self, process: Process, node: int) -> None:
        self._process = process
        self._node = node
        self._unsent = b""
        self._empty_at = 0

    def write(self, data: bytes) -> None:
        longest = self._process.world.max_frame
        require(len(data) <= longest, "frames_fit", f"{len(data)} bytes, where {longest} may be")
        self._unsent += data

    def flush(self) -> None:
        """Have all leave that was written."""
        data, self._unsent = self._unsent, b""
        if data:
            process = self._process
            self._empty_at = process.loop.now + len(data) * process.host.byte_time
            process.send(self._node, tuple(FrameDecoder().feed(data)), data)

    def is_closing(self) -> bool:
        return False

    def get_write_buffer_size(self) -> int:
        process = self._process
        if not process.host.byte_time or process.loop.now >= self._empty_at:
            return 0
        process.world.schedule.count("buffer full")
        return MAX_BUFFER_BYTES


class SimulatedPeer(Peer):
    """One process's way to another."""

    def __init__(self, process: Process, node: int, urls: Sequence[str]) -> None:
        self.member_id = node
        self.urls = tuple(urls)
        self.sent_bytes = self.lost_messages = 0
        self._process = process
        self._buffers = Buffer(process, node), Buffer(process, node)

    @property
    def _transports(self) -> tuple[asyncio.Transport, asyncio.Transport] | None:  # type: ignore[override]
        return None if self.active_since is None else cast(Any, self._buffers)

    @property
    def active_since(self) -> float | None:  # type: ignore[override]
        return self._process.connected_since(self.member_id)

    @property
    def round_trip(self) -> float | None:
        return None if self.active_since is None else 0.001

    def send(self, messages: Sequence[AnyMessage]) -> int:
        size = super().send(messages)
        for buffer in self._buffers:
            buffer.flush()
        return size

    async def close(self) -> None:
        """There is nothing to hang up."""


class SimulatedTransport(Transport):
    """One process's transport."""

    def __init__(self, process: Process, cluster_id: int, me: int) -> None:
        super().__init__(cluster_id, me)
        self._process = process
        self._inbound: dict[int, Buffer] = {}

    def connection_from(self, caller: int) -> Buffer:
        return self._inbound.setdefault(caller, Buffer(self._process, caller))

    def report_removal(self) -> None:
        self._on_removed()

    def handshake_for(self, target: int) -> Handshake:
        return self._handshake_for(target)

    def _send_replies(self, line: Any, messages: Sequence[AnyMessage]) -> int:
        size = super()._send_replies(line, messages)
        line.flush()
        return size

    def _create_peer(self, node: int, urls: Sequence[str]) -> Peer:
        return SimulatedPeer(self._process, node, urls)
