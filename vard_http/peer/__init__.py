"""Messages between the servers of a cluster, over TCP behind an HTTP upgrade."""

import asyncio
import ssl
from collections.abc import Callable, Collection, Mapping, Sequence
from typing import Final, Protocol

from vard_http.peer.codec import encode_frame
from vard_http.peer.handshake import Handshake as Handshake
from vard_http.peer.handshake import HandshakeRejected as HandshakeRejected
from vard_http.peer.handshake import check as check
from vard_http.peer.inbound import HandshakeGuard as HandshakeGuard
from vard_http.peer.inbound import PeerListener as PeerListener
from vard_http.peer.outbound import Peer
from vard_http.raft.messages import (
    AnyMessage,
    AppendEntriesReply,
    InstallSnapshotReply,
    ReadIndexReply,
    RequestVoteReply,
)

MAX_UNREAD_REPLY_BYTES: Final = 1 << 20
"""Bytes; a caller who reads no answers gets no more."""

_REPLY_TYPES: Final = (RequestVoteReply, AppendEntriesReply, InstallSnapshotReply, ReadIndexReply)


class InboundConnection(Protocol):
    """What is used of the connection by which another server has called."""

    def write(self, data: bytes) -> None: ...

    def is_closing(self) -> bool: ...

    def get_write_buffer_size(self) -> int: ...


class Transport:
    """The outgoing half: who the peers are, and sending to them.

    Where a member is reached is for the cluster's log to say, never for who calls: without TLS
    that may be anybody. But the log of a server that joins or was away does not say yet where
    the leader is now. So a caller that this log does not place there gets the answers to its own
    messages on the connection by which it called, and nothing else: no entries, no proposals.

    `on_removed` is called when a peer says that this server was removed from the cluster,
    `on_reply` with each message that a peer sends back on our connection to it.
    """

    def __init__(
        self,
        cluster_id: int,
        me: int,
        make_context: Callable[[], ssl.SSLContext] = ssl.create_default_context,
    ) -> None:
        """`make_context` is called for each connection to an https URL."""
        self._on_removed: Callable[[], None] = lambda: None
        self._on_reply: Callable[[int, AnyMessage], None] = lambda source, message: None
        self._cluster_id = cluster_id
        self._me = me
        self._make_context = make_context
        self._members: dict[int, tuple[str, ...]] = {}
        self._unverified: dict[int, InboundConnection] = {}
        """Those that are not where the log says."""
        self.peers: dict[int, Peer] = {}
        """The other servers by id."""
        self.received_bytes: dict[int, int] = {}
        """By sender, over all connections."""
        self._closing: set[asyncio.Task[None]] = set()

    def register_callbacks(
        self, *, on_reply: Callable[[int, AnyMessage], None], on_removed: Callable[[], None]
    ) -> None:
        """Sets the receivers of what peers send back. The replica calls this when it is created.

        `on_reply` receives the peer's id and each message that arrives on an outbound connection.
        `on_removed` is called when a peer reports that this member was removed from the cluster.
        """
        self._on_reply = on_reply
        self._on_removed = on_removed

    def set_peers(self, urls: Mapping[int, Sequence[str]], removed: Collection[int] = ()) -> None:
        """These servers, of which this one may be one, are the members; `removed` were once.

        To be used inside the event loop. A connection stays as long as it works, even if the URLs
        change.
        """
        self._members = {node: tuple(us) for node, us in urls.items()}
        for node in removed:
            self._unverified.pop(node, None)
        wanted = {node: us for node, us in self._members.items() if us and node != self._me}
        for node in self.peers.keys() - wanted.keys():
            task = asyncio.get_running_loop().create_task(self.peers.pop(node).close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
        for node, us in wanted.items():
            if node in self.peers:
                self.peers[node].urls = us
            else:
                self.peers[node] = self._create_peer(node, us)

    def register_inbound(
        self, source: int, urls: Sequence[str], connection: InboundConnection
    ) -> None:
        """A server has called over `connection`, and says that these are its peer URLs."""
        if self._members.get(source) == urls:
            self._unverified.pop(source, None)
        elif self._unverified.get(source) is not connection:
            open_ones = {
                node: each for node, each in self._unverified.items() if not each.is_closing()
            }
            self._unverified = {**open_ones, source: connection}

    def _create_peer(self, node: int, urls: Sequence[str]) -> Peer:
        return Peer(
            node,
            urls,
            self._handshake_for,
            lambda: self._on_removed(),
            lambda message: self._on_reply(node, message),
            self._make_context,
        )

    def _handshake_for(self, target: int) -> Handshake:
        return Handshake(self._cluster_id, self._me, target, self._members.get(self._me, ()))

    def count_received(self, source: int, size: int) -> None:
        """So many bytes have come from another server; strangers' are not counted."""
        if source in self._members:
            self.received_bytes[source] = self.received_bytes.get(source, 0) + size

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> int:
        """Send each message to the server before it.

        Returns the bytes that were sent.
        """
        batches: dict[int, list[AnyMessage]] = {}
        for node, message in messages:
            batches.setdefault(node, []).append(message)
        sent = 0
        for node, batch in batches.items():
            peer = self.peers.get(node)
            if node in self._unverified and (peer is None or peer.active_since is None):
                sent += self._send_replies(self._unverified[node], batch)
            elif peer is not None:
                sent += peer.send(batch)
        return sent

    def _send_replies(self, line: InboundConnection, messages: Sequence[AnyMessage]) -> int:
        answers = [message for message in messages if isinstance(message, _REPLY_TYPES)]
        if (
            not answers
            or line.is_closing()
            or line.get_write_buffer_size() > MAX_UNREAD_REPLY_BYTES
        ):
            return 0
        frame = encode_frame(answers)
        line.write(frame)
        return len(frame)

    def active_since(self, node: int) -> float | None:
        """Since when, in time.monotonic() seconds, this peer has been reachable; None if not."""
        peer = self.peers.get(node)
        return peer.active_since if peer is not None else None

    def can_send(self, node: int) -> bool:
        """Whether proposals can be sent to this peer now; those sent elsewhere are lost."""
        peer = self.peers.get(node)
        return peer is not None and peer.can_send

    async def close(self) -> None:
        peers, self.peers = self.peers, {}
        await asyncio.gather(*(peer.close() for peer in peers.values()), *self._closing)
