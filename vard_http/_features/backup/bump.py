"""Raises the v3 revision of restored data, for `restore --bump-revision`.

A restore takes the revision back, which clients with a cache, such as Kubernetes' controllers, do
not notice. If the revision is instead higher than any that they have seen, and everything before it
is compacted, their watches fail and they read their keys again.
"""

from collections.abc import Iterator
from typing import Final

import msgspec

from vard_http._features.backup.archive import Chunks, Content, first_v3_chunk
from vard_http._features.backup.errors import TransferError
from vard_http._member.statemachine.appliers import chunk_kind, encode_chunk
from vard_http._member.statemachine.mvcc.log.apply import V3Applier
from vard_http._member.statemachine.mvcc.snapshot import (
    empty_snapshot,
    snapshot_revision,
    with_revision,
)

MAX_REVISION: Final = (1 << 63) - (1 << 48)
"""A revision is a signed 64-bit number, and later writes need some of that range too."""


class _WithV3Header:
    """Replaces or adds the first chunk of the v3 section, without holding the others in memory."""

    def __init__(self, chunks: Chunks, header: bytes) -> None:
        self._chunks = chunks
        self._header = header

    def __len__(self) -> int:
        return len(self._chunks) + (first_v3_chunk(self._chunks) is None)

    def __iter__(self) -> Iterator[bytes]:
        kind = V3Applier.kinds[0]
        chunks = iter(self._chunks)
        for chunk in chunks:
            if chunk_kind(chunk) == kind:
                break
            yield chunk
        yield encode_chunk(kind, self._header)
        yield from chunks


def bump_revision(content: Content, amount: int) -> Content:
    """Returns the content with a revision that is higher by `amount`, and compacted there.

    Keys keep their revisions. Raises TransferError if the revision would be too high.
    """
    header = first_v3_chunk(content.applier_chunks) or empty_snapshot()
    old = snapshot_revision(header)
    new = old + amount
    if new > MAX_REVISION:
        raise TransferError(
            f"--bump-revision is too large: the revision is {old}, and its limit is {MAX_REVISION}"
        )
    return msgspec.structs.replace(
        content,
        applier_chunks=_WithV3Header(content.applier_chunks, with_revision(header, new)),
        # Members with different bumps have different data, so they must not form one cluster.
        seed=f"{content.seed}+{amount}",
        notes=[*content.notes, f"raised the v3 revision from {old} to {new}, and compacted there"],
    )
