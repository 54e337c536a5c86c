"""Frames between peers: split anywhere, and refused as FrameError if they are no frames."""

from __future__ import annotations

import pytest

from vard_http.peer.codec import MAX_FRAME_BYTES, FrameDecoder, FrameError, encode_frame
from vard_http.raft import CONFIGURATION, NORMAL, Configuration, SnapshotMeta
from vard_http.raft.messages import (
    AnyMessage,
    AppendEntries,
    AppendEntriesReply,
    Entry,
    InstallSnapshot,
    RequestVote,
    TimeoutNow,
)

DEEP = b"\x91" * 100_000


def frame(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "big") + payload


def test_frames_are_the_same_wherever_they_are_split() -> None:
    sent = [TimeoutNow(1), TimeoutNow(2)]
    data = encode_frame(sent[:1]) + encode_frame([]) + encode_frame(sent[1:])
    for split in range(len(data) + 1):
        decoder = FrameDecoder()
        assert [*decoder.feed(data[:split]), *decoder.feed(data[split:])] == sent


@pytest.mark.parametrize(
    "data",
    [
        (MAX_FRAME_BYTES + 1).to_bytes(4, "big"),
        frame(b""),
        frame(b"\x91\x92\xa1?\x01"),
        frame(b"\x91\x92\xa1\xff\x01"),
        frame(b"\xdd\xff\xff\xff\xff"),
        frame(b"\x91\x93\xa1T\x01" + DEEP),
    ],
    ids=["too large", "empty", "unknown tag", "tag not UTF-8", "cut short", "deeply nested"],
)
def test_what_no_peer_sends_is_refused(data: bytes) -> None:
    with pytest.raises(FrameError):
        list(FrameDecoder().feed(data))


def of(*entries: Entry) -> AppendEntries:
    return AppendEntries(3, 5, 2, entries, 0)


@pytest.mark.parametrize(
    "message",
    [
        pytest.param(AppendEntries(2**64 - 1, 0, 0, (), 0), id="term"),
        pytest.param(RequestVote(1 << 62, 0, 0), id="term of a vote"),
        pytest.param(AppendEntriesReply(1, True, -1), id="negative index"),
        pytest.param(of(Entry(7, 3, NORMAL, b"")), id="gap"),
        pytest.param(of(Entry(6, 3, NORMAL, b""), Entry(6, 3, NORMAL, b"")), id="twice"),
        pytest.param(of(Entry(6, 1, NORMAL, b"")), id="terms fall"),
        pytest.param(of(Entry(6, 4, NORMAL, b"")), id="later than its leader"),
        pytest.param(of(Entry(6, 3, 9, b"")), id="kind"),
        pytest.param(of(Entry(6, 3, CONFIGURATION, b"x")), id="no configuration"),
        pytest.param(
            InstallSnapshot(3, SnapshotMeta(5, 2, Configuration(())), 0, b"", False),
            id="snapshot without voters",
        ),
        pytest.param(
            InstallSnapshot(3, SnapshotMeta(5, 2, Configuration((0,))), 0, b"", False),
            id="nobody votes",
        ),
    ],
)
def test_a_message_that_nobody_could_mean_is_refused(message: AnyMessage) -> None:
    with pytest.raises(FrameError):
        list(FrameDecoder().feed(encode_frame([message])))
