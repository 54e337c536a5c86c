"""Runs the real peer Transport over simulated connections instead of sockets."""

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
    """Holds the messages of one write, and the handshake of its connection."""

    handshake: Handshake
    data: bytes
    messages: tuple[AnyMessage, ...]

    def repeated(self) -> Frame:
        """Returns a duplicate of the frame, which Raft must tolerate, without its proposals.

        A duplicated proposal would be applied twice. In production, TCP rules that out.
        """
        messages = tuple(message for message in self.messages if not isinstance(message, Propose))
        return Frame(self.handshake, encode_frame(messages), messages)


class Buffer:
    """The write side of a connection. Each flush sends one Frame."""

    def __init__(self, process: Process, member: int) -> None:
        self._process = process
        self._member = member
        self._unsent = b""
        self._empty_at = 0

    def write(self, data: bytes) -> None:
        longest = self._process.world.max_frame
        require(
            len(data) <= longest, "frames_fit", f"{len(data)} bytes exceed the limit of {longest}"
        )
        self._unsent += data

    def flush(self) -> None:
        """Passes everything that was written to the simulated network."""
        data = self._unsent
        self._unsent = b""
        if data:
            process = self._process
            self._empty_at = process.loop.now + len(data) * process.host.byte_time
            process.send(self._member, tuple(FrameDecoder().feed(data)), data)

    def is_closing(self) -> bool:
        return False

    def get_write_buffer_size(self) -> int:
        process = self._process
        if not process.host.byte_time or process.loop.now >= self._empty_at:
            return 0
        process.world.schedule.count("buffer full")
        return MAX_BUFFER_BYTES


class SimulatedPeer(Peer):
    """One process's pair of outbound connections to another."""

    def __init__(self, process: Process, member: int, urls: Sequence[str]) -> None:
        self.member_id = member
        self.urls = tuple(urls)
        self.sent_bytes = self.lost_messages = 0
        self._stream = None
        self._process = process
        self._buffers = Buffer(process, member), Buffer(process, member)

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

    def record_alive(self) -> None:
        """Does nothing, because the simulation decides when a connection opens."""

    async def close(self) -> None:
        """Does nothing, because there are no sockets."""


class SimulatedTransport(Transport):
    """The transport of one simulated process."""

    def __init__(self, process: Process, cluster_id: int, me: int) -> None:
        super().__init__(cluster_id, me)
        self._process = process
        self._inbound: dict[int, Buffer] = {}

    def connection_from(self, source: int) -> Buffer:
        return self._inbound.setdefault(source, Buffer(self._process, source))

    def report_removal(self) -> None:
        self._on_removed()

    def handshake_for(self, target: int) -> Handshake:
        return self._handshake_for(target)

    def _send_replies(self, connection: Any, messages: Sequence[AnyMessage]) -> int:
        size = super()._send_replies(connection, messages)
        connection.flush()
        return size

    def _create_peer(self, member: int, urls: Sequence[str]) -> Peer:
        return SimulatedPeer(self._process, member, urls)
