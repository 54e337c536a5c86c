"""Checks that peer frames may be split anywhere, and that invalid ones are rejected."""

import pytest

from vard_http._peer.codec import MAX_FRAME_BYTES, FrameDecoder, FrameError, encode_frame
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

# In msgpack, 0x9N starts an array of N items, 0xA1 a one-byte string, and 0xDD an array with a
# 32-bit length.
DEEPLY_NESTED_ARRAYS = b"\x91" * 100_000


def frame(payload: bytes) -> bytes:
    return len(payload).to_bytes(4, "big") + payload


def test_frames_decode_the_same_wherever_they_are_split() -> None:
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
        frame(b"\x91\x93\xa1T\x01" + DEEPLY_NESTED_ARRAYS),
    ],
    ids=["too large", "empty", "unknown tag", "tag not UTF-8", "truncated", "deeply nested"],
)
def test_malformed_frames_are_rejected(data: bytes) -> None:
    with pytest.raises(FrameError):
        list(FrameDecoder().feed(data))


def append_of(*entries: Entry) -> AppendEntries:
    return AppendEntries(3, 5, 2, entries, 0)


@pytest.mark.parametrize(
    "message",
    [
        pytest.param(AppendEntries(2**64 - 1, 0, 0, (), 0), id="term"),
        pytest.param(RequestVote(1 << 62, 0, 0), id="term of a vote"),
        pytest.param(AppendEntriesReply(1, True, -1), id="negative index"),
        pytest.param(append_of(Entry(7, 3, NORMAL, b"")), id="gap"),
        pytest.param(append_of(Entry(6, 3, NORMAL, b""), Entry(6, 3, NORMAL, b"")), id="twice"),
        pytest.param(append_of(Entry(6, 1, NORMAL, b"")), id="terms fall"),
        pytest.param(append_of(Entry(6, 4, NORMAL, b"")), id="later than its leader"),
        pytest.param(append_of(Entry(6, 3, 9, b"")), id="kind"),
        pytest.param(append_of(Entry(6, 3, CONFIGURATION, b"x")), id="no configuration"),
        pytest.param(
            InstallSnapshot(3, SnapshotMeta(5, 2, Configuration(())), 0, b"", False),
            id="snapshot without voters",
        ),
        pytest.param(
            InstallSnapshot(3, SnapshotMeta(5, 2, Configuration((0,))), 0, b"", False),
            id="voter id is zero",
        ),
    ],
)
def test_inconsistent_messages_are_rejected(message: AnyMessage) -> None:
    with pytest.raises(FrameError):
        list(FrameDecoder().feed(encode_frame([message])))
