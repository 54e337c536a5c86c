"""Raises the v3 revision of restored data, for `restore --bump-revision`.

A restore takes the revision back, which clients with a cache, such as Kubernetes' controllers, do
not notice. If the revision is instead higher than any that they have seen, and everything before it
is compacted, their watches fail and they read their keys again.

Clients may have seen the revisions of a cluster that was itself restored with a bump. So the bump
is repeated until the result is above those too, as far as the backup location shows them.
"""

import re
from collections.abc import Iterator
from typing import Final

import msgspec

from vard_http._backup.archive import Chunks, Content, first_v3_chunk
from vard_http._backup.errors import TransferError
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import STAMP_PATTERN
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import read_catalog
from vard_http._statemachine.appliers import chunk_kind, encode_chunk
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import (
    empty_snapshot,
    snapshot_revision,
    with_revision,
)

MAX_REVISION: Final = (1 << 63) - (1 << 48)
"""A revision is a signed 64-bit number, and later writes need some of that range too."""

MAX_MARGIN: Final = 500_000_000
"""Half of the usual --bump-revision. A cluster at full speed needs hours for this many writes."""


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


def total_bump(revision: int, amount: int, highest: int) -> int:
    """Returns the least multiple of `amount` that takes `revision` a margin above `highest`.

    The margin is for the writes that no backup has. Adding `amount` to `highest` would not do: the
    members restore at different times, and a cluster that still runs raises `highest` meanwhile.
    """
    margin = min(amount // 2, MAX_MARGIN)
    return amount * max(1, (highest + margin - revision) // amount + 1)


def sufficient_amount(revision: int, amount: int, highest: int) -> int:
    """Returns a multiple of `amount` that needs to be added only once."""
    while (total := total_bump(revision, amount, highest)) > amount:
        amount = total
    return amount


def bump_above_location(
    content: Content, amount: int, source: Source, file: StoredFile | None
) -> Content:
    """Works like `bump_revision`, but the result is above every revision in the source's location.

    `file` is the single file that the content is from, if any. Other members may read a copy of it
    from another directory, so there the operator has to give all of them the larger amount.
    """
    if file is not None and not re.search(STAMP_PATTERN, file.name):
        return bump_revision(content, amount)  # The operator has named it, so it is in no location.
    highest, notes = _highest_revision(source, is_optional=file is not None)
    total = total_bump(content.revision, amount, highest)
    if total > amount:
        found = f"{source.location.path()} has a backup of revision {highest}"
        if file is not None:
            total = sufficient_amount(content.revision, amount, highest)
            raise TransferError(
                f"{found}, so clients may have seen later revisions than this restore would begin"
                f" with; give --bump-revision {total} on every member"
            )
        notes.append(f"{found}, so --bump-revision is added {total // amount} times")
    return bump_revision(msgspec.structs.replace(content, notes=[*content.notes, *notes]), total)


def _highest_revision(source: Source, *, is_optional: bool) -> tuple[int, list[str]]:
    """Returns the highest revision of any cluster in a location, and notes on what is unknown."""
    unknown = "--bump-revision cannot take {} into account"
    try:
        catalog = read_catalog(source)
    except (TransferError, OSError) as error:
        if not is_optional:
            raise
        # The permission to read one file need not include its neighbours.
        return 0, [f"{unknown.format('the other backups beside this file')}: {error}"]
    pieces = (piece for timeline in catalog.timelines for piece in timeline.pieces)
    revisions = [*(piece.revision for piece in pieces), *(one.revision for one in catalog.singles)]
    notes = [unknown.format(f"the unreadable {each.file.name}") for each in catalog.unreadable]
    return max(revisions, default=0), notes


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
