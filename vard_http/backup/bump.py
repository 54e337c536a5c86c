"""Raises the v3 revision of restored data, for `restore --bump-revision`.

A restore takes the revision back, which clients with a cache, such as Kubernetes' controllers, do
not notice. If the revision is instead higher than any that they have seen, and everything before it
is compacted, their watches fail and they read their keys again.
"""

from typing import Final

import msgspec

from vard_http.backup.archive import Content
from vard_http.backup.errors import TransferError
from vard_http.statemachine.appliers import chunk_kind, decode_chunk, encode_chunk
from vard_http.statemachine.mvcc.log.apply import V3Applier
from vard_http.statemachine.mvcc.snapshot import empty_snapshot, snapshot_revision, with_revision

MAX_REVISION: Final = (1 << 63) - (1 << 48)
"""A revision is a signed 64-bit number, and later writes need some of that range too."""


def bump_revision(content: Content, amount: int) -> Content:
    """Returns the content with a revision that is higher by `amount`, and compacted there.

    Keys keep their revisions. Raises TransferError if the revision would be too high.
    """
    kind = V3Applier.kinds[0]
    chunks = list(content.applier_chunks)
    if not content.v3_index:
        chunks.append(encode_chunk(kind, empty_snapshot()))
    position = [chunk_kind(chunk) for chunk in chunks].index(kind)
    header = decode_chunk(chunks[position])
    old = snapshot_revision(header)
    new = old + amount
    if new > MAX_REVISION:
        raise TransferError(
            f"--bump-revision is too large: the revision is {old}, and its limit is {MAX_REVISION}"
        )
    chunks[position] = encode_chunk(kind, with_revision(header, new))
    return msgspec.structs.replace(
        content,
        applier_chunks=chunks,
        # Members with different bumps have different data, so they must not form one cluster.
        seed=f"{content.seed}+{amount}",
        notes=[*content.notes, f"raised the v3 revision from {old} to {new}, and compacted there"],
    )
