"""Defines appliers, the pluggable components of the state machine, and their encoding.

The commands of version 0.1 are stored in the log as plain msgpack. Every later command belongs to
an applier. It starts with a byte that msgpack never uses, followed by its kind. A kind consists of
a name and the version that introduced it, for example `leases 0.4.0`.

| offset | length | content |
| --- | --- | --- |
| 0 | 1 | COMMAND_MARKER |
| 1 | 1 | n, the length of the kind |
| 2 | n | the kind, in ASCII |
| 2 + n | the rest | the body, in the applier's own format |

An applier's snapshot chunks use the same encoding, each preceded by its CRC-32.
"""

from collections.abc import Collection, Iterable, Iterator
from typing import Any, Final, Protocol, final
from zlib import crc32

import msgspec

from vard_http._statemachine.protocol import UnknownCommand

COMMAND_MARKER: Final = b"\xc1"
"""0xC1 is the one byte value that the msgpack specification leaves unused."""

_HEADER_BYTES: Final = 2
"""The header consists of the marker and the length of the kind."""

_MAX_KIND_BYTES: Final = 255

_CHECKSUM_BYTES: Final = 4


@final
class ApplierCommand(msgspec.Struct, frozen=True):
    """An ApplierCommand is addressed to the applier of its `kind`, which interprets the `body`."""

    kind: str
    body: bytes
    decoded: Any = None
    """The proposer of a v3 batch keeps it here, so that it need not decode the `body`."""


class Applier(Protocol):
    """Owns a separate piece of the replicated state, and applies the commands for it.

    A command that a later version introduces needs a new kind, even within an existing applier.
    """

    @property
    def is_persistent(self) -> bool:
        """Returns whether the state is stored outside snapshots.

        See `Machine.freeze_persistent`.
        """

    @property
    def kinds(self) -> Collection[str]:
        """Returns the supported command kinds. The first one labels the snapshot chunks."""

    @property
    def size(self) -> int:
        """Returns the approximate size of the applier's snapshot chunks, in bytes."""

    def check(self, kind: str, body: bytes) -> None:
        """Raises ValueError if the command could not be applied, to keep it out of the log."""

    def apply(self, index: int, kind: str, body: bytes) -> object:
        """Applies the command of entry `index`, and returns the outcome for its proposer.

        Returns None if the command is unfinished. The next call then continues it.
        """

    def freeze(self) -> Iterator[bytes]:
        """Returns snapshot chunks like `Machine.freeze`, or none if nothing was ever written."""

    def restore(self, chunks: Iterable[bytes]) -> None:
        """Replaces the state with the one in `chunks`. No chunks stand for the empty state."""

    def digest(self) -> Iterator[str]:
        """Yields a hash of the current state as its last item, which is empty for an empty state.

        It yields empty strings before that, so that the caller can pause a long computation.
        """


def encode(kind: str, body: bytes) -> bytes:
    """Returns the encoding of a command, as described in the module's docstring."""
    name = kind.encode("ascii")
    return b"%b%c%b%b" % (COMMAND_MARKER, len(name), name, body)


def decode(data: bytes | memoryview) -> ApplierCommand:
    """Decodes `data`, which must start with COMMAND_MARKER. Raises ValueError."""
    kind_length = data[1] if len(data) >= _HEADER_BYTES else 0
    end = _HEADER_BYTES + kind_length
    if not kind_length or end > len(data):
        raise ValueError("the command is truncated")
    return ApplierCommand(str(data[_HEADER_BYTES:end], "ascii"), bytes(data[end:]))


def encode_chunk(kind: str, data: bytes) -> bytes:
    """Returns a snapshot chunk that holds `data`, its kind and a checksum."""
    header = encode(kind, b"")
    return crc32(data, crc32(header)).to_bytes(_CHECKSUM_BYTES, "big") + header + data


def chunk_kind(chunk: bytes) -> str:
    """Returns the kind of the applier that owns a snapshot chunk, or "" for the v2 store."""
    body = chunk[_CHECKSUM_BYTES : _CHECKSUM_BYTES + _HEADER_BYTES + _MAX_KIND_BYTES]
    return decode(body).kind if body[:1] == COMMAND_MARKER else ""


def decode_chunk(chunk: bytes) -> bytes:
    """Returns the data that `encode_chunk` was given. Raises ValueError if the chunk is damaged."""
    body = memoryview(chunk)[_CHECKSUM_BYTES:]
    if chunk[:_CHECKSUM_BYTES] != crc32(body).to_bytes(_CHECKSUM_BYTES, "big"):
        raise ValueError("a snapshot is damaged: a checksum does not match")
    return decode(body).body


def unknown_kind_error(kind: str) -> UnknownCommand:
    """Returns the error for an unknown `kind`, which names the version that supports it."""
    name, _, version = kind.rpartition(" ")
    return UnknownCommand(
        f"the cluster uses {name!r}, which this version does not know:"
        f" install vard_http {version} or later on this member"
    )
