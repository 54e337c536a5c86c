"""Builds a backup's content from a damaged data directory, and says what it may lack.

There are two kinds of loss. If only the latest writes are lost, each API is in a state that it
really had. A *gap* is a loss in the middle: the result never existed, so it needs consent.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Final

import msgspec

from vard_http._backup.archive_content import Content
from vard_http._backup.errors import TransferError
from vard_http._statemachine import ServerMachine, UnknownCommand, replay
from vard_http._statemachine.appliers import chunk_kind, decode_chunk
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.snapshot import snapshot_applied_index
from vard_http._statemachine.mvcc.store import state_metadata, uncompacted_revisions
from vard_http._statemachine.v2 import encode_store_snapshot
from vard_http._statemachine.v2.salvage import salvage_store_snapshot
from vard_http._statemachine.v2_history import KeyHistoryApplier
from vard_http._storage.salvage.remains import Remains, SnapshotRemains, open_remains
from vard_http._util.files import scratch_directory
from vard_http._util.formatting import printable_path

_V3_KIND: Final = V3Applier.kinds[0]
_EFFECT: Final = "may be missing, have an older value, or be back after a deletion"


def salvage_member(data_dir: Path, workspace: Path, *, allow_gaps: bool) -> Content:
    """Returns the state that can be rebuilt from a damaged data directory.

    Only reads `data_dir`, and needs space for a copy of it in the directory `workspace`. Raises
    TransferError, StorageError and OSError.
    """
    with (
        scratch_directory(workspace) as scratch,
        open_remains(data_dir, scratch, past_damage=allow_gaps) as remains,
    ):
        snapshot, gaps = _choose_base(remains)
        if gaps and not allow_gaps:
            raise _no_consistent_state([*remains.notes, *gaps])
        try:
            return _replay(remains, snapshot, [*remains.notes, *gaps], allow_gaps)
        except UnknownCommand as error:
            raise TransferError(str(error)) from error


def _no_consistent_state(notes: list[str]) -> TransferError:
    advice = "no consistent state is left; --allow-gaps saves the rest with these losses"
    return TransferError(f"{advice}: {'. '.join(notes)}")


def _choose_base(remains: Remains) -> tuple[SnapshotRemains, list[str]]:
    """Prepares the v3 rows for the replay. Returns the snapshot to start from, and their gaps."""
    snapshot = remains.snapshot
    gaps = list(_v3_gaps(remains))
    if not snapshot.is_whole:
        gaps.append(
            "the snapshot is damaged: v2 keys, users and roles may be missing or outdated, v2's"
            " auth may be disabled, and keys whose directory is lost are below /lost+found; after a"
            " recent restore or transfer from the leader, v3 keys may be missing too"
        )
    if not gaps:
        return snapshot, []
    if _has_log_after(remains, 0):
        remains.revisions.clear()
        return SnapshotRemains(0, 1, [], is_whole=True), []
    has_all_data = snapshot.is_whole and _has_v3_section(snapshot)
    if has_all_data and _has_log_after(remains, snapshot.last_index):
        remains.revisions.clear()
        return snapshot, []
    _replace_lost_state(remains)
    return snapshot, gaps


def _has_log_after(remains: Remains, index: int) -> bool:
    indexes = [entry.index for entry in remains.entries if entry.index > index]
    last = max([remains.snapshot.last_index, *indexes])
    return remains.has_log_end and len(indexes) == last - index


def _has_v3_section(snapshot: SnapshotRemains) -> bool:
    """Returns whether the snapshot has v3 data, including the first chunk of that."""
    for chunk in snapshot.chunks:
        if chunk_kind(chunk) == _V3_KIND:
            try:
                return snapshot_applied_index(decode_chunk(chunk)) > 0
            except msgspec.DecodeError:
                break
    return False


def _v3_gaps(remains: Remains) -> Iterator[str]:
    if not remains.has_all_metadata:
        yield (
            "v3's metadata is damaged: leases, users, roles and alarms may be missing, auth may be"
            " disabled, and the latest writes may be applied twice"
        )
    for key, revision in remains.lost_values:
        yield f"the v3 key {printable_path(key)} has lost its value of revision {revision}"
    for span in _damaged_revisions(remains):
        yield f"v3 keys that were changed in the revisions {span} {_EFFECT}"


def _damaged_revisions(remains: Remains) -> Iterator[str]:
    """Yields the spans between intact rows that enclose a known gap, or a revision without rows."""
    expected = uncompacted_revisions(remains.revisions.metadata())
    reported = {revision for _, revision in remains.lost_values}

    def lacks_any(first: int, end: int) -> bool:
        return not reported.issuperset(range(max(first, expected.start), min(end, expected.stop)))

    gaps = remains.row_gaps
    previous = 1
    for row in remains.revisions.summaries(0):
        if (gaps and gaps[0] < row.number) or lacks_any(previous + 1, row.revision):
            yield f"from {previous} to {row.revision}"
            gaps = [gap for gap in gaps if gap >= row.number]
        previous = row.revision
    if gaps or lacks_any(previous + 1, expected.stop):
        yield f"from {previous} on"


def _replace_lost_state(remains: Remains) -> None:
    """Keeps the store from discarding all rows because its record of their number is lost."""
    rows = remains.revisions
    last = max(rows.summaries(0), key=lambda row: row.number, default=None)
    if remains.has_all_metadata or last is None:
        return
    # The rows cover the log at least up to the snapshot.
    applied = max(1, remains.snapshot.last_index)
    state = state_metadata(applied, last.revision, last.revision, last.number + 1)
    for name in state.keys() - rows.metadata().keys():
        rows.set_metadata(name, state[name])


def _usable_chunks(snapshot: SnapshotRemains) -> Iterator[bytes]:
    if snapshot.is_whole:
        yield from snapshot.chunks
        return
    v2_chunks = (chunk for chunk in snapshot.chunks if not chunk_kind(chunk))
    yield from encode_store_snapshot(salvage_store_snapshot(v2_chunks))
    omitted = {"", *KeyHistoryApplier.kinds}
    if not _has_v3_section(snapshot):
        omitted.add(_V3_KIND)
    yield from (chunk for chunk in snapshot.chunks if chunk_kind(chunk) not in omitted)


def _replay(
    remains: Remains, snapshot: SnapshotRemains, notes: list[str], allow_gaps: bool
) -> Content:
    v3 = V3Applier(remains.revisions, remains.history)
    machine = ServerMachine((v3, KeyHistoryApplier(remains.history)))
    machine.restore(_usable_chunks(snapshot))
    index = snapshot.last_index
    term = snapshot.term
    for entry in remains.entries:
        if entry.index > index + 1:
            lost = f"the log entries {index + 1} to {entry.index - 1} are lost"
            if not allow_gaps:
                notes.append(
                    f"{lost}: their writes and all later ones may be missing; --allow-gaps applies"
                    f" the later entries, up to {remains.entries[-1].index}"
                )
                break
            notes.append(f"{lost}: keys, leases and users that they changed {_EFFECT}")
        if entry.index > index:
            replay(machine, entry)
            index = entry.index
            term = entry.term
    if not remains.has_log_end:
        notes.append("the end of the log is damaged: the latest writes may be missing")
    elif not remains.entries:
        # The commit index is stored lazily, so it cannot tell the two cases apart.
        notes.append(
            "the log is empty, as it can be right after a restore or a snapshot; if the member has"
            " taken writes since, they may be missing"
        )
    if not (index or v3.store.applied):
        raise TransferError(". ".join(["nothing was salvaged", *notes]))
    if not notes:
        notes.append("no loss was found")
    notes.append(f"the backup ends at v3 revision {v3.store.revisions.revision}")
    chunks = list(machine.freeze_appliers())
    return Content(machine, remains.cluster_id, index, term, f"{index:x}", chunks, notes)
