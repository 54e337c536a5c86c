"""The peer port: frames, both ends of the handshake, and a connection from its first byte on."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import Sequence
from typing import NamedTuple

from hypothesis import strategies as st

from tests.fuzz.mutations import CUTS, TOKENS, edited, edits, in_pieces, mutated
from tests.fuzz.target import Target
from tests.unit.httpapi.support import FakeTransport
from vard_http.peer import Handshake, HandshakeGuard, HandshakeRejected, PeerListener, check
from vard_http.peer.codec import FrameDecoder, FrameError, encode_frame
from vard_http.peer.handshake import encode_request, parse_request, parse_response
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

CLUSTER, ME, PEER = 0xC1, 1, 2
OVERHEAD = 64 << 10

_number = st.integers(0, 2**62 - 1) | st.integers(0, 5)
_data = st.binary(max_size=20)
_nodes = st.lists(st.integers(1, 2**64 - 1) | st.integers(1, 4), min_size=1, max_size=3)
_configurations = st.builds(Configuration, _nodes.map(tuple))
_changes = st.builds(
    lambda configuration: encode_data(ConfigurationData(configuration, Change("update", 1))),
    _configurations,
)
_contents = st.tuples(st.sampled_from((NORMAL, NOOP)), _data) | st.tuples(
    st.just(CONFIGURATION), _changes
)


def _appended(
    terms: list[int], previous: int, contents: list[tuple[int, bytes]], commit: int, round: int
) -> AppendEntries:
    """Entries as a leader could have them: indexes without a gap, terms that do not fall."""
    first, *_, last = terms = sorted(terms)
    entries = tuple(
        Entry(previous + number, term, kind, data)
        for number, (term, (kind, data)) in enumerate(zip(terms[1:], contents, strict=False), 1)
    )
    return AppendEntries(last, previous, first, entries, commit, round)


_appends = st.builds(
    _appended,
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
"""Whatever passes for a message, true or not."""

_BATCHES = st.lists(st.lists(MESSAGES, max_size=3), max_size=3)


class Frames(NamedTuple):
    """Batches of messages, what was done to their frames, and where the packets end."""

    batches: list[list[AnyMessage]]
    changes: list[tuple[str, int, int, bytes]]
    cuts: list[int]


def check_frames(frames: Frames) -> None:
    """Sound frames come back as they were, wherever they are cut; others raise FrameError."""
    sound = b"".join(map(encode_frame, frames.batches))
    data = edited(sound, frames.changes)
    decoder, found = FrameDecoder(), []
    sent = 0
    with contextlib.suppress(FrameError):
        for piece in in_pieces(data, frames.cuts):
            found += list(decoder.feed(piece))
            sent += len(piece)
            assert len(decoder._buffer) <= sent
        assert data != sound or found == [each for batch in frames.batches for each in batch]
        return
    assert data != sound, "a sound frame was refused"


_HELLO = encode_request(Handshake(CLUSTER, PEER, ME, ("http://a:1",)), "h:1")
_WORDS = (*TOKENS, b"\r\n", b"\r\n\r\n", b":", b" ", b"9" * 5000, b"GET /vard/raft HTTP/1.1\r\n")
_ANSWERS = st.sampled_from(
    (
        b"HTTP/1.1 101 Switching Protocols\r\nUpgrade: vard-raft/1\r\n\r\n",
        b"HTTP/1.1 410 Gone\r\nConnection: close\r\n\r\nremoved\n",
    )
)


def check_words(data: bytes) -> None:
    """What is no handshake and no answer to one is refused as such."""
    with contextlib.suppress(HandshakeRejected):
        said = parse_request(data)
        assert min(said.cluster_id, said.source, said.target) >= 0
        assert max(said.cluster_id, said.source, said.target) < 1 << 64
    with contextlib.suppress(HandshakeRejected):
        parse_response(data)


class _Caller(FakeTransport):
    """The transport of a connection on the peer port."""

    def get_extra_info(self, name: str, default: object = None) -> object:
        return ("127.0.0.1", 1)

    def set_protocol(self, protocol: asyncio.BaseProtocol) -> None:
        """Who takes over is not asked anything."""


class Call(NamedTuple):
    """What a caller says, and where its packets end."""

    data: bytes
    cuts: list[int]


async def _call(pieces: Sequence[bytes]) -> tuple[list[AnyMessage], bool]:
    """The messages that a caller got through, and whether it was taken for a peer."""
    received: list[AnyMessage] = []
    line, taken_over = _Caller(), []

    def take_over() -> asyncio.Protocol:
        taken_over.append(line)
        return asyncio.Protocol()

    listener = PeerListener(
        lambda source, message: received.append(message),
        lambda handshake, line: check(handshake, cluster_id=CLUSTER, me=ME, removed=frozenset()),
        take_over,
        HandshakeGuard(),
        lambda source, size: None,
    )
    listener.connection_made(line)
    sent = 0
    for piece in pieces:
        if line.closed or taken_over:
            break
        listener.data_received(piece)
        sent += len(piece)
        assert len(listener._head) <= min(sent, OVERHEAD) + len(piece)
    listener.connection_lost(None)
    return received, line.take().startswith(b"HTTP/1.1 101 ")


_loop = asyncio.new_event_loop()


def check_call(call: Call) -> None:
    """Only who shakes hands as a member of the cluster is heard, and only in whole messages."""
    received, accepted = _loop.run_until_complete(_call(in_pieces(call.data, call.cuts)))
    head, found, rest = call.data.partition(b"\r\n\r\n")
    if not received and not accepted:
        return
    said = parse_request(head + found)
    check(said, cluster_id=CLUSTER, me=ME, removed=frozenset())
    expected: list[AnyMessage] = []
    with contextlib.suppress(FrameError):
        expected.extend(FrameDecoder().feed(rest))
    assert received == expected


_CALLS = st.builds(
    lambda batches, changes, cuts: Call(
        edited(_HELLO + b"".join(map(encode_frame, batches)), changes), cuts
    ),
    _BATCHES,
    edits(_WORDS),
    CUTS,
)

TARGETS = (
    Target("frames", st.builds(Frames, _BATCHES, edits(), CUTS), check_frames, 500),
    Target(
        "handshake",
        mutated(st.just(_HELLO) | _ANSWERS, _WORDS) | st.binary(max_size=60),
        check_words,
        500,
    ),
    Target("peer-port", _CALLS, check_call, 400),
)
