"""Raises v3's revision and v2's index in restored data, for `restore --bump-revision`.

A restore takes both back. Fencing tokens would be used again, and clients with a cache, such as
Kubernetes' controllers, would miss changes. If the counters are instead higher than any that
clients have seen, and no earlier event is kept, their watches fail and they read their keys again.

This step gives the same data on every machine, and at every restore of a file. The restored cluster
then raises the counters by its clock (`_server/restored_counters.py`).
"""

from collections.abc import Iterator

import msgspec

from vard_http._backup.alarms import alarms_in
from vard_http._backup.archive_content import Chunks, Content, first_v3_chunk
from vard_http._backup.errors import TransferError
from vard_http._protobuf.messages import AlarmType
from vard_http._statemachine.appliers import chunk_kind, encode_chunk
from vard_http._statemachine.bump import (
    CLOCK_COUNTS_PER_SECOND,
    DEFAULT_BUMP,
    FIRST_CLOCK_COUNTER,
    MAX_COUNTER,
    clock_counter,
)
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import (
    empty_snapshot,
    snapshot_revision,
    with_revision,
)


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


def _default_amount(content: Content) -> int:
    """Returns DEFAULT_BUMP, or less if that would put counters from the clock ahead of the clock.

    The cluster could then not raise them to its clock's value. 0.14 raises them no further, so they
    rise halfway to the value at the time of the backup, whose clock may have been ahead. A CORRUPT
    alarm keeps the cluster from raising the revision until it is disarmed.
    """
    counters = (content.revision, content.store.index)
    is_frozen = AlarmType.CORRUPT.name in alarms_in(content.applier_chunks)
    if min(counters) < FIRST_CLOCK_COUNTER or is_frozen:
        return DEFAULT_BUMP
    room = (clock_counter(content.time_ns) - max(counters)) // 2
    return min(max(room, CLOCK_COUNTS_PER_SECOND), DEFAULT_BUMP)


def bump_revision(content: Content, amount: int) -> Content:
    """Returns the content with both counters higher by `amount`, and without earlier events.

    Keys keep their revisions and indexes. The v2 store of `content` is changed in place. Raises
    TransferError if a counter would be too high.
    """
    later = "; the cluster's first start raises both further" if amount >= DEFAULT_BUMP else ""
    if amount == DEFAULT_BUMP:
        amount = _default_amount(content)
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
        f" {content.store.index}{later}; watchers must read their keys again"
    )
    return msgspec.structs.replace(
        content,
        applier_chunks=_WithV3Header(content.applier_chunks, with_revision(header, new)),
        # Members with different bumps have different data, so they must not form one cluster.
        # That includes a member restored by 0.14, whose cluster does not raise them further.
        seed=f"{content.seed}+{amount}+clock",
        notes=[*content.notes, note],
    )
