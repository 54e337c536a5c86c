"""Parts of the server's machine that came after version 0.1, and the form of their commands.

What every version knows is in the log as msgpack. What came later begins with a byte that begins no
msgpack, then says its kind: a name and the version that brought it, such as `leases 0.4.0`.

| byte | length | what |
| --- | --- | --- |
| 0 | 1 | MARK |
| 1 | 1 | bytes of the kind, n |
| 2 | n | the kind, ASCII |
| 2 + n | | the part's own bytes |

A snapshot has a part's share in the same form, a chunk at a time, each after its CRC-32.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Final, Protocol, final
from zlib import crc32

import msgspec

from vard_http.statemachine.protocol import UnknownCommand

COMMAND_MARKER: Final = b"\xc1"
_CHECKSUM_BYTES: Final = 4


@final
class ApplierCommand(msgspec.Struct, frozen=True):
    """A command of a part: `body` is whatever the part understands under this `kind`."""

    kind: str
    body: bytes


class Applier(Protocol):
    """A state of its own, replicated beside the others.

    A command that a later version brings needs a new kind, also within a part.
    """

    @property
    def is_persistent(self) -> bool:
        """Whether it is on disk by itself: see Machine.freeze_kept."""

    @property
    def kinds(self) -> Collection[str]:
        """The kinds of commands it knows; the first one marks its share of a snapshot."""

    @property
    def size(self) -> int:
        """About how many bytes its share of a snapshot takes."""

    def check(self, kind: str, body: bytes) -> None:
        """Raises ValueError for what could not be applied: it must not get into the log."""

    def apply(self, index: int, kind: str, body: bytes) -> object:
        """Carry out the command of entry `index`; what comes back is told to its proposer.

        None: there is more to do, at the next call.
        """

    def freeze(self) -> Iterator[bytes]:
        """Its share of a snapshot, as Machine.freeze; none if nothing was ever written to it."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Take the frozen state; no chunks mean the empty one."""

    def digest(self) -> Iterator[str]:
        """A fingerprint of the state as it is now, last of all; empty for the empty one.

        Before it come empty texts, where others may have their turn.
        """


def encode(kind: str, body: bytes) -> bytes:
    name = kind.encode("ascii")
    return b"%b%c%b%b" % (COMMAND_MARKER, len(name), name, body)


def decode(data: bytes) -> ApplierCommand:
    """What `data`, which begins with MARK, holds. Raises ValueError."""
    end = 2 + data[1] if len(data) > 1 else 0
    if not 2 < end <= len(data):
        raise ValueError("a command that is cut short")
    return ApplierCommand(data[2:end].decode("ascii"), data[end:])


def encode_chunk(kind: str, data: bytes) -> bytes:
    """A chunk of a part's share of a snapshot."""
    body = encode(kind, data)
    return crc32(body).to_bytes(_CHECKSUM_BYTES, "big") + body


def chunk_kind(chunk: bytes) -> str:
    """The kind of the part to which a chunk of a snapshot belongs; empty for v2's."""
    body = chunk[_CHECKSUM_BYTES:]
    return decode(body).kind if body[:1] == COMMAND_MARKER else ""


def decode_chunk(chunk: bytes) -> bytes:
    """What `seal` was given. Raises ValueError if the chunk is damaged."""
    body = chunk[_CHECKSUM_BYTES:]
    if chunk[:_CHECKSUM_BYTES] != crc32(body).to_bytes(_CHECKSUM_BYTES, "big"):
        raise ValueError("a snapshot is damaged: a checksum does not match")
    return decode(body).body


def unknown_kind_error(kind: str) -> UnknownCommand:
    """What a member says that meets `kind` and does not know it."""
    name, _, version = kind.rpartition(" ")
    return UnknownCommand(
        f"the cluster uses {name!r}, which this version does not know:"
        f" install vard_http {version} or later on this member"
    )
