"""Routes outgoing Raft messages to peers, and manages the set of peer connections."""

import asyncio
import ssl
from collections.abc import Callable, Collection, Mapping, Sequence, Set
from typing import Final, Protocol

from vard_http._dial.tls import SYSTEM_TLS
from vard_http._peer.codec import SharedFrames, encode_frame
from vard_http._peer.dialer import Dialer
from vard_http._peer.handshake import Handshake
from vard_http._peer.http_client import PeerHttpClient
from vard_http._peer.incoming_streams import MAX_UNREAD_BYTES
from vard_http._peer.outbound import MAX_BUFFER_BYTES, Peer
from vard_http._peer.queries import OutgoingQueries
from vard_http._peer.reverse import ReverseConnections
from vard_http._peer.stream import Bursts, OutgoingStream
from vard_http.raft.incarnation import IncarnationClaim
from vard_http.raft.messages import (
    NOBODY,
    AnyMessage,
    AppendEntriesReply,
    InstallSnapshotReply,
    ReadIndexReply,
    RequestVoteReply,
)

_REPLY_TYPES: Final = (RequestVoteReply, AppendEntriesReply, InstallSnapshotReply, ReadIndexReply)


class InboundConnection(Protocol):
    """The subset of `asyncio.Transport` that is needed to send replies."""

    def write(self, data: bytearray) -> None: ...

    def is_closing(self) -> bool: ...

    def get_write_buffer_size(self) -> int: ...


class Transport:
    """Maintains a connection to every other member, and sends messages to them.

    A member's address comes only from the replicated log and never from a handshake, because
    without TLS any client can send a handshake. However, a member that has just joined or was down
    may not have the leader's current address in its log yet. So a peer whose address the log does
    not confirm gets replies to its own messages on its inbound connection. It gets nothing else: no
    entries and no proposals. Only a peer certificate lifts this restriction; see reverse.py.
    """

    def __init__(
        self,
        cluster_id: int,
        me: int,
        make_context: Callable[[], ssl.SSLContext] = SYSTEM_TLS.context,
    ) -> None:
        """Creates the transport of the member `me`, without any peers yet.

        `make_context` is called for each connection to an https URL.
        """
        self._on_removed: Callable[[], None] = lambda: None
        self._on_reply: Callable[[int, AnyMessage], None] = lambda source, message: None
        self._get_claim: Callable[[], IncarnationClaim] = IncarnationClaim
        self.has_sent_withdrawn: Callable[[], bool] = lambda: False
        """The replica sets this. It returns whether a client has withdrawn a forwarded write."""
        self._cluster_id = cluster_id
        self._me = me
        self.reverse = ReverseConnections()
        self._dialer = Dialer(self._handshake_for, make_context, self.reverse)
        self.http = PeerHttpClient(make_context, self.connect_reverse)
        self._introduced: dict[int, tuple[str, ...]] = {}
        """The members that another member has listed, and that the log does not have yet."""
        self._members: dict[int, tuple[str, ...]] = {}
        self._excluded: Set[str] = frozenset()
        self._unverified: dict[int, InboundConnection] = {}
        """Maps ids to the inbound connections whose peer URLs the log does not confirm."""
        self.peers: dict[int, Peer] = {}
        """Maps the ids of the other members to their outbound connections."""
        self.received_bytes: dict[int, int] = {}
        """Maps member ids to the bytes received from them, over all connections."""
        self.bursts = Bursts(self._streams)
        self.first_recipient = NOBODY
        """The next `send` begins with this member, which thus gets the room for a burst.

        A follower that has forwarded a proposal needs the entry itself before it can respond.
        """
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

    def register_claim(self, get_claim: Callable[[], IncarnationClaim]) -> None:
        """Sets the function that returns this member's incarnation claim for each handshake."""
        self._get_claim = get_claim

    def set_peers(self, urls: Mapping[int, Sequence[str]], removed: Collection[int] = ()) -> None:
        """Sets the members, which may include this one, and the ids of the `removed` members.

        Call it from within the event loop. A working connection stays open even if its member's
        URLs change.
        """
        for member in removed:
            self._unverified.pop(member, None)
        for member in (*urls, *removed):
            self._introduced.pop(member, None)
        self._members = {member: tuple(peer_urls) for member, peer_urls in urls.items()}
        self._update_peers()

    def introduce(self, urls: Mapping[int, tuple[str, ...]]) -> None:
        """Also connects to these members, until the log names them or their removal."""
        self._introduced |= {member: urls[member] for member in urls.keys() - self._members.keys()}
        self._update_peers()

    def exclude(self, urls: Set[str]) -> None:
        """Has no connection to the members at these peer URLs, until the next call."""
        self._excluded = urls
        self._update_peers()

    def _update_peers(self) -> None:
        wanted = {
            member: peer_urls
            for member, peer_urls in (self._introduced | self._members).items()
            if peer_urls and member != self._me and self._excluded.isdisjoint(peer_urls)
        }
        for member in self.peers.keys() - wanted.keys():
            task = asyncio.get_running_loop().create_task(self.peers.pop(member).close())
            self._closing.add(task)
            task.add_done_callback(self._closing.discard)
        for member, peer_urls in wanted.items():
            if member in self.peers:
                self.peers[member].urls = peer_urls
            else:
                self.peers[member] = self._create_peer(member, peer_urls)

    def register_inbound(
        self, source: int, urls: Sequence[str], connection: InboundConnection
    ) -> None:
        """Records a connection from the peer `source`, which claims the peer URLs `urls`."""
        peer = self.peers.get(source)
        if peer is not None and peer.active_since is None:
            peer.record_alive()
        if self._members.get(source) == urls:
            self._unverified.pop(source, None)
        elif self._unverified.get(source) is not connection:
            # Discard closed connections here, so that the map cannot grow without bound.
            still_open = {
                member: other
                for member, other in self._unverified.items()
                if not other.is_closing()
            }
            self._unverified = {**still_open, source: connection}

    def _create_peer(self, member: int, urls: Sequence[str]) -> Peer:
        return Peer(
            member,
            urls,
            self._dialer,
            lambda: self._on_removed(),
            lambda message: self._on_reply(member, message),
            lambda: self.has_sent_withdrawn(),
            self.bursts,
        )

    def _streams(self) -> list[OutgoingStream]:
        return [peer.stream for peer in self.peers.values() if peer.stream is not None]

    def _handshake_for(self, target: int) -> Handshake:
        urls = self._members.get(self._me) or self._introduced.get(self._me, ())
        return Handshake(self._cluster_id, self._me, target, urls, claim=self._get_claim())

    def count_received(self, source: int, size: int) -> None:
        """Adds `size` to the bytes received from `source`. Only members are counted."""
        if source in self._members:
            self.received_bytes[source] = self.received_bytes.get(source, 0) + size

    def send(self, messages: Sequence[tuple[int, AnyMessage]]) -> int:
        """Sends (member id, message) pairs, and returns the number of bytes sent."""
        batches: dict[int, list[AnyMessage]] = {}
        if self.first_recipient != NOBODY:
            if any(member == self.first_recipient for member, _ in messages):
                batches[self.first_recipient] = []
            self.first_recipient = NOBODY
        for member, message in messages:
            batches.setdefault(member, []).append(message)
        shared = SharedFrames() if len(batches) > 1 else None
        sent = 0
        for member, batch in batches.items():
            peer = self.peers.get(member)
            # The inbound connection is only a fallback for when there is no outbound one.
            if member in self._unverified and (peer is None or peer.active_since is None):
                sent += self._send_replies(self._unverified[member], batch)
            elif peer is not None:
                sent += peer.send(batch, shared)
        return sent

    def _send_replies(self, connection: InboundConnection, messages: Sequence[AnyMessage]) -> int:
        """Sends only the replies among `messages` on an unverified inbound connection."""
        replies = [message for message in messages if isinstance(message, _REPLY_TYPES)]
        if (
            not replies
            or connection.is_closing()
            or connection.get_write_buffer_size() > MAX_UNREAD_BYTES
        ):
            return 0
        frame = encode_frame(replies)
        connection.write(frame)
        return len(frame)

    def ping(self, member: int) -> None:
        """Shows a peer that this member runs and reaches it, if they are connected."""
        if (peer := self.peers.get(member)) is not None:
            peer.ping()

    def queries_to(self, member: int) -> OutgoingQueries | None:
        """Returns what sends queries to a peer, if it is connected and serves them."""
        peer = self.peers.get(member)
        return None if peer is None else peer.queries

    def active_since(self, member: int) -> float | None:
        """Returns the monotonic() time since which a peer has been connected, or None."""
        peer = self.peers.get(member)
        return peer.active_since if peer is not None else None

    def can_send(self, member: int) -> bool:
        """Returns whether a proposal sent to this peer now would be on its way soon."""
        peer = self.peers.get(member)
        return peer is not None and peer.room > 0

    def room(self, member: int) -> int:
        """Returns how many bytes of proposals to send at once, provided that `can_send` is true."""
        peer = self.peers.get(member)
        return MAX_BUFFER_BYTES if peer is None else peer.room

    def transferring(self) -> set[int]:
        """Returns the members whose links are busy delivering earlier messages."""
        return {member for member, peer in self.peers.items() if peer.is_transferring}

    def discard_unsent(self) -> None:
        """Drops the entries and chunks of a former leader, which would only occupy slow links."""
        for peer in self.peers.values():
            peer.discard_unsent()

    async def connect_reverse(self, url: str, protocol: asyncio.Protocol) -> bool:
        """Connects `protocol` to the member at `url`, or returns False if that can be dialed."""
        for member, peer in self.peers.items():
            if peer.is_reverse and url in peer.urls:
                await self.reverse.take(member, protocol)
                return True
        return False

    async def close(self) -> None:
        """Closes all outbound connections."""
        peers = self.peers
        self.peers = {}
        self.reverse.close()
        await self.http.aclose()
        await asyncio.gather(*(peer.close() for peer in peers.values()), *self._closing)
