"""Targets that fuzz the peer port: its frames, both sides of the handshake, and connections."""

import asyncio
import contextlib
from collections.abc import Sequence
from typing import NamedTuple

from hypothesis import strategies as st
from structlog.testing import capture_logs

from tests.harness.in_process.http_api import FakeTransport
from tests.simulated.fuzz.mutations import CUTS, TOKENS, Stream, edited, edits, in_pieces, mutated
from tests.simulated.fuzz.target import Target, Wire
from vard_http._peer import Handshake, HandshakeGuard, HandshakeRejected, PeerListener, check
from vard_http._peer.codec import FrameDecoder, FrameError, encode_frame
from vard_http._peer.handshake import encode_request, parse_request, parse_response
from vard_http.raft import CONFIGURATION, NORMAL, Change, ConfigurationData, encode_data
from vard_http.raft.messages import (
    NOOP,
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    CommitIndex,
    Configuration,
    Entry,
    InstallSnapshot,
    InstallSnapshotReply,
    Proposal,
    Propose,
    ReadIndex,
    ReadIndexReply,
    RequestVote,
    RequestVoteReply,
    SnapshotMeta,
    TimeoutNow,
)

CLUSTER = 0xC1
ME = 1
PEER = 2
MAX_HEAD_BYTES = 64 << 10

_number = st.integers(0, 2**62 - 1) | st.integers(0, 5)
_data = st.binary(max_size=20)
_members = st.lists(st.integers(1, 2**64 - 1) | st.integers(1, 4), min_size=1, max_size=3)
_configurations = st.builds(Configuration, _members.map(tuple))
_changes = st.builds(
    lambda configuration: encode_data(ConfigurationData(configuration, Change("update", 1))),
    _configurations,
)
_contents = st.tuples(st.sampled_from((NORMAL, NOOP)), _data) | st.tuples(
    st.just(CONFIGURATION), _changes
)


def _append_entries(
    terms: list[int], previous: int, contents: list[tuple[int, bytes]], commit: int, round: int
) -> AppendEntries:
    """Returns an AppendEntries that a leader could send: no index gaps and no decreasing terms."""
    terms = sorted(terms)
    first, *_, last = terms
    entries = tuple(
        Entry(previous + number, term, kind, data)
        for number, (term, (kind, data)) in enumerate(zip(terms[1:], contents, strict=False), 1)
    )
    return AppendEntries(last, previous, first, entries, commit, round)


_appends = st.builds(
    _append_entries,
    st.lists(_number, min_size=5, max_size=5),
    st.integers(0, 2**61) | st.integers(0, 5),
    st.lists(_contents, max_size=3),
    _number,
    _number,
)
_snapshots = st.builds(
    lambda terms, index, configuration, *rest: InstallSnapshot(
        max(terms), SnapshotMeta(index, min(terms), configuration), *rest
    ),
    st.tuples(_number, _number),
    st.integers(1, 2**61) | st.integers(1, 5),
    _configurations,
    _number,
    _data,
    st.booleans(),
)
MESSAGES: st.SearchStrategy[AnyMessage] = st.one_of(
    st.builds(RequestVote, _number, _number, _number, st.booleans(), st.booleans()),
    st.builds(RequestVoteReply, _number, st.booleans(), st.booleans()),
    _appends,
    st.builds(AppendEntriesReply, _number, st.booleans(), _number, _number, _number, _number),
    st.builds(CommitIndex, _number, _number),
    _snapshots,
    st.builds(InstallSnapshotReply, _number, _number, _number),
    st.builds(TimeoutNow, _number),
    st.builds(
        Propose, st.lists(st.builds(Proposal, st.integers(0, 2), _data), max_size=3).map(tuple)
    ),
    st.builds(ReadIndex, _number),
    st.builds(ReadIndexReply, _number, _number),
)
"""Generates well-formed Raft messages with arbitrary content."""

_BATCHES = st.lists(st.lists(MESSAGES, max_size=3), max_size=3)


class Frames(NamedTuple):
    """Holds batches of messages, the edits to their frames, and the offsets that split them."""

    batches: list[list[AnyMessage]]
    changes: list[tuple[str, int, int, bytes]]
    cuts: list[int]


def check_frames(frames: Frames) -> None:
    """Checks that valid frames decode however they are split, and others raise only FrameError."""
    valid = b"".join(map(encode_frame, frames.batches))
    data = edited(valid, frames.changes)
    decoder = FrameDecoder()
    decoded = []
    sent = 0
    with contextlib.suppress(FrameError):
        for piece in in_pieces(data, frames.cuts):
            decoded += list(decoder.feed(piece))
            sent += len(piece)
            assert len(decoder._buffer) <= sent
        assert data != valid or decoded == [
            message for batch in frames.batches for message in batch
        ]
        return
    assert data != valid, "a valid frame was rejected"


_HANDSHAKE = encode_request(Handshake(CLUSTER, PEER, ME, ("http://a:1",)), "h:1")
_HANDSHAKE_TOKENS = (
    *TOKENS,
    b"\r\n",
    b"\r\n\r\n",
    b":",
    b" ",
    b"9" * 5000,
    b"GET /vard/raft HTTP/1.1\r\n",
)
_RESPONSES = st.sampled_from(
    (
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: vard-raft/1\r\n\r\n",
        b"HTTP/1.1 410 Gone\r\nConnection: close\r\n\r\nremoved\n",
    )
)


def check_handshake(data: bytes) -> None:
    """Checks that both handshake parsers raise nothing but HandshakeRejected."""
    with contextlib.suppress(HandshakeRejected):
        handshake = parse_request(data)
        assert min(handshake.cluster_id, handshake.source, handshake.target) >= 0
        assert max(handshake.cluster_id, handshake.source, handshake.target) < 1 << 64
    with contextlib.suppress(HandshakeRejected):
        parse_response(data)


class _PeerTransport(FakeTransport):
    """Fakes the transport of a connection on the peer port."""

    def get_extra_info(self, name: str, default: object = None) -> object:
        return ("127.0.0.1", 1)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Ignores the protocol that takes over the connection."""


async def _connect(pieces: Sequence[bytes]) -> tuple[list[AnyMessage], bool]:
    """Returns the messages that were delivered, and whether the handshake was accepted."""
    received: list[AnyMessage] = []
    transport = _PeerTransport()
    taken_over = []

    def take_over() -> asyncio.Protocol:
        taken_over.append(transport)
        return asyncio.Protocol()

    listener = PeerListener(
        lambda source, message: received.append(message),
        lambda handshake, transport: check(
            handshake, cluster_id=CLUSTER, me=ME, removed=frozenset()
        ),
        take_over,
        HandshakeGuard(),
        lambda source, size: None,
    )
    listener.connection_made(transport)
    sent = 0
    for piece in pieces:
        if transport.closed or taken_over:
            break
        listener.data_received(piece)
        sent += len(piece)
        assert len(listener._head) <= min(sent, MAX_HEAD_BYTES) + len(piece)
    listener.connection_lost(None)
    return received, transport.take().startswith(b"HTTP/1.1 101 ")


_loop = asyncio.new_event_loop()


def check_connection(connection: Stream) -> None:
    """Checks that only complete messages are delivered, and only after a valid handshake."""
    with capture_logs() as logs:
        received, accepted = _loop.run_until_complete(_connect(in_pieces(*connection)))
    assert not [entry for entry in logs if entry["log_level"] == "error"]
    head, separator, rest = connection.data.partition(b"\r\n\r\n")
    if not received and not accepted:
        return
    handshake = parse_request(head + separator)
    check(handshake, cluster_id=CLUSTER, me=ME, removed=frozenset())
    expected: list[AnyMessage] = []
    with contextlib.suppress(FrameError):
        expected.extend(FrameDecoder().feed(rest))
    assert received == expected


_CONNECTIONS = st.builds(
    lambda batches, changes, cuts: Stream(
        edited(_HANDSHAKE + b"".join(map(encode_frame, batches)), changes), cuts
    ),
    _BATCHES,
    edits(_HANDSHAKE_TOKENS),
    CUTS,
)

_PARSER = (
    "vard_http._peer.codec",
    "vard_http._peer.handshake",
    "vard_http._peer.inbound",
)
TARGETS = (
    Target("frames", st.builds(Frames, _BATCHES, edits(), CUTS), check_frames, 500),
    Target(
        "handshake",
        mutated(st.just(_HANDSHAKE) | _RESPONSES, _HANDSHAKE_TOKENS) | st.binary(max_size=60),
        check_handshake,
        500,
    ),
    Target(
        "peer-port",
        _CONNECTIONS,
        check_connection,
        400,
        Wire(Stream.encode, Stream.decode, _PARSER),
    ),
)
