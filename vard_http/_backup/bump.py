"""Raises v3's revision and v2's index in restored data, for `restore --bump-revision`.

A restore takes both back. Fencing tokens would be used again, and clients with a cache, such as
Kubernetes' controllers, would miss changes. If the counters are instead higher than any that
clients have seen, and no earlier event is kept, their watches fail and they read their keys again.

Clients may have seen the revisions of a cluster that was itself restored with a bump. So the bump
is repeated until the result is above those too, as far as backups show them.
"""

import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

import msgspec

from vard_http._backup.archive import SUFFIX, Chunks, Content, first_v3_chunk
from vard_http._backup.errors import NoBackups, TransferError
from vard_http._backup.locations.address import open_location
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.times import STAMP_PATTERN
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.catalog import read_catalog
from vard_http._statemachine.appliers import chunk_kind, encode_chunk
from vard_http._statemachine.bump import MAX_COUNTER
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import (
    empty_snapshot,
    snapshot_revision,
    with_revision,
)

DEFAULT_BUMP: Final = 1_000_000_000

MAX_MARGIN: Final = DEFAULT_BUMP // 2
"""A cluster at full speed needs hours for this many writes."""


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


class Witness(NamedTuple):
    """Names a location whose backups show how far clients may have seen the counters rise."""

    source: Source
    is_shared: bool
    """All members of the new cluster see the same files there, and so find the same bump."""


def find_witnesses(
    source: Source, file: StoredFile | None, backup_dir: str, *, is_alone: bool
) -> list[Witness]:
    """Returns the location that is restored or has the `file`, and the member's own `backup_dir`.

    Other members may have a copy of the file elsewhere, and directories of their own, unless this
    member `is_alone`. Raises TransferError.
    """
    witnesses = {}
    if backup_dir:
        own = open_location(backup_dir)
        witnesses[own.path()] = Witness(source._replace(location=own), is_alone)
    # A file that the operator has named is in no location.
    if file is None or re.search(STAMP_PATTERN, file.name):
        witnesses[source.location.path()] = Witness(source, is_alone or file is None)
    return list(witnesses.values())


def bump_above(
    content: Content, amount: int, witnesses: Sequence[Witness], *, is_explicit: bool
) -> Content:
    """Works like `bump_revision`, but the result is above every state that the witnesses have.

    Raises TransferError if that needs an amount which the other members might not find. Also raises
    it if a later cluster's backup may be unreadable, unless the operator's amount `is_explicit`.
    """
    found = [(witness, _survey(witness.source, content)) for witness in witnesses]
    unknown = [text for _, survey in found for text in survey.unknown]
    if unknown and not is_explicit:
        raise TransferError(
            "cannot tell whether clients have seen later revisions than this restore would begin"
            f" with: {unknown[-1]}. Make that readable, as with --identity. Or give every member"
            f" --bump-revision {amount}, plus that of the last restore if there was one since this"
            " backup"
        )
    notes = [f"--bump-revision cannot take this into account: {text}" for text in unknown]
    total = amount
    for witness, survey in sorted(found, key=lambda pair: not pair[0].is_shared):
        highest = content.revision + survey.lead.distance
        needed = total_bump(content.revision, amount, highest)
        if needed <= total:
            continue
        reason = f"{witness.source.location.path()} has a backup of {survey.lead.position}"
        if not witness.is_shared:
            furthest = content.revision + max(each.lead.distance for _, each in found)
            enough = sufficient_amount(content.revision, amount, furthest)
            raise TransferError(
                f"{reason}, so clients may have seen later revisions than this restore would begin"
                f" with; give --bump-revision {enough} on every member"
            )
        total = needed
        notes.append(f"{reason}, so --bump-revision is added {total // amount} times")
    return bump_revision(msgspec.structs.replace(content, notes=[*content.notes, *notes]), total)


class _Lead(NamedTuple):
    """Says by how much a counter in a location is ahead of the restored one, and its value."""

    distance: int = 0
    position: str = ""


class _Survey(NamedTuple):
    lead: _Lead = _Lead()
    unknown: Sequence[str] = ()
    """Has the errors behind which there may be a greater lead."""


def _survey(source: Source, content: Content) -> _Survey:
    """Returns the greatest lead of any cluster in a location.

    The names of a continuous backup lack v2's index. It rises with the log's, and with the revision
    at a restore.
    """
    try:
        catalog = read_catalog(source)
    except NoBackups:
        return _Survey()
    except (TransferError, OSError) as error:
        return _Survey(unknown=[f"cannot list {source.location.path()} ({error})"])
    pieces = [piece for timeline in catalog.timelines for piece in timeline.pieces]
    revisions = [*(piece.revision for piece in pieces), *(one.revision for one in catalog.singles)]
    counters = (
        ("revision", content.revision, revisions),
        ("v2 index", content.store.index, [single.v2_index for single in catalog.singles]),
        ("log index", content.index, [piece.index for piece in pieces]),
    )
    leads = [
        _Lead(max(found) - own, f"{name} {max(found)}") for name, own, found in counters if found
    ]
    # Only a cluster that was restored later can be ahead by more than the margin.
    own_tag = f"-h{content.header.incarnation_tag:x}{SUFFIX}"
    unknown = [
        str(each.error)
        for each in catalog.unreadable
        if each.time_ns >= content.time_ns and own_tag not in each.file.name
    ]
    return _Survey(max(leads, default=_Lead()), unknown)


def bump_revision(content: Content, amount: int) -> Content:
    """Returns the content with both counters higher by `amount`, and without earlier events.

    Keys keep their revisions and indexes. The v2 store of `content` is changed in place. Raises
    TransferError if a counter would be too high.
    """
    header = first_v3_chunk(content.applier_chunks) or empty_snapshot()
    old = snapshot_revision(header)
    new = old + amount
    old_index = content.store.index
    if max(new, old_index + amount) > MAX_COUNTER:
        raise TransferError(
            f"--bump-revision is too large: the revision is {old}, and its limit is {MAX_COUNTER}"
        )
    content.store.skip_to(old_index + amount)
    note = (
        f"raised the v3 revision from {old} to {new}, and v2's index from {old_index} to"
        f" {content.store.index}; watchers must read their keys again"
    )
    return msgspec.structs.replace(
        content,
        applier_chunks=_WithV3Header(content.applier_chunks, with_revision(header, new)),
        # Members with different bumps have different data, so they must not form one cluster.
        # That includes a member restored by 0.13, which raises only v3's revision.
        seed=f"{content.seed}+{amount}+v2",
        notes=[*content.notes, note],
    )
