"""Replicates how far the continuous backup has come, so that the next leader can continue it."""

from collections.abc import Iterable, Iterator
from hashlib import sha256
from typing import Final, NamedTuple

import msgspec

KIND: Final = "backup progress 0.8.0"


class Origin(NamedTuple):
    """The state with which a cluster started, after it was restored or had lost writes."""

    revision: int
    time_ns: int


class BackupProgress(msgspec.Struct, frozen=True, kw_only=True):
    """The body of the command. _backup/continuous/pieces.py explains timelines and chains."""

    cluster_id: int = 0
    """A restored cluster finds another ID than its own here, and starts a new timeline."""
    timeline: int = 0
    parent: int = 0
    origin: Origin | None = None
    chain: int = 0
    index: int = 0
    checksum: int = 0
    """The next segment continues after the entry with this index and checksum."""
    time_ns: int = 0
    fingerprint: int = 0
    """The newest state that can be restored has this time and fingerprint, or both are 0."""
    revision: int = 0
    """The highest v3 revision that was shipped."""
    full_time_ns: int = 0
    full_bytes: int = 0


encode: Final = msgspec.msgpack.Encoder().encode
_decode: Final = msgspec.msgpack.Decoder(BackupProgress).decode


class BackupProgressApplier:
    """Keeps the latest progress. It implements `appliers.Applier`."""

    is_persistent = False
    kinds = (KIND,)

    def __init__(self) -> None:
        self.progress = BackupProgress()

    @property
    def size(self) -> int:
        return len(encode(self.progress)) if self.progress.timeline else 0

    def check(self, kind: str, body: bytes) -> None:
        try:
            _decode(body)
        except (msgspec.DecodeError, RecursionError) as error:
            raise ValueError(f"not the progress of a backup: {error}") from error

    def apply(self, index: int, kind: str, body: bytes) -> int:
        self.progress = _decode(body)
        return index

    def freeze(self) -> Iterator[bytes]:
        """Returns the progress as one chunk of a snapshot.

        There is no chunk while the feature is unused.
        """
        return iter([encode(self.progress)] if self.progress.timeline else [])

    def restore(self, chunks: Iterable[bytes]) -> None:
        self.progress = next(map(_decode, chunks), BackupProgress())

    def digest(self) -> Iterator[str]:
        yield "".join(sha256(chunk).hexdigest() for chunk in self.freeze())
