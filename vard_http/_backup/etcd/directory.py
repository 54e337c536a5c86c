"""Reads a stopped etcd's data directory.

It recovers the state as etcd would at startup: it loads the newest v2 snapshot and the v3 database,
then replays the write-ahead log.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from vard_http._backup.archive import Content
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import Release
from vard_http._backup.etcd.database import (
    Flaws,
    alarm_notes,
    open_database,
    read_database,
    read_position,
)
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._backup.etcd.messages import Position
from vard_http._backup.etcd.requests import last_v3_write, replay_log, replay_members
from vard_http._backup.etcd.snapshot import restore_members, restore_snapshot
from vard_http._backup.etcd.v2_bucket import is_v2_withheld, restore_v2
from vard_http._backup.etcd.wal import entries_after, files_from, read_wal
from vard_http._config.identity import format_id
from vard_http._protobuf.messages import PutRequest
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.protocol import Cluster
from vard_http._statemachine.v2 import Store
from vard_http._util.formatting import pluralize, summarize_paths

_SNAPSHOT_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.snap")
_BEGINNING: Final = Position(0, 0)


@contextmanager
def open_directory(files: EtcdFiles) -> Iterator[EtcdDirectory]:
    """Reads the log, and keeps etcd from starting during the block.

    Raises TransferError and OSError.
    """
    with files.locked() as wal_files:
        yield EtcdDirectory(files, wal_files)


class EtcdDirectory:
    """Holds the verified log of one member of etcd, from its newest snapshot on.

    Entries at the end of the log count even if they are not known to be committed, because any of
    them may have been acknowledged.
    """

    def __init__(self, files: EtcdFiles, wal_files: Sequence[Path]) -> None:
        self.files = files
        # etcd writes a snapshot file before its WAL record, so one without that may be incomplete.
        for start in (*self._snapshots(), _BEGINNING):
            self._database = self._find_database(start)
            self._stored = read_position(self._database)
            wal = read_wal(files_from(wal_files, start.index), self._stored.index)
            if start in wal.snapshots and start.index <= wal.state.commit:
                break
        if 0 < self._stored.index < start.index:
            raise TransferError(
                f"{self._database} ends at entry {self._stored.index}, before etcd's snapshot at"
                f" {start.index}; use another member's data directory"
            )
        self._start = start
        self._log = entries_after(wal.entries, start)
        self._state = wal.state
        self.cluster_id = wal.member.cluster
        self.member_id = wal.member.node
        self.revision = self._stored.revision
        """The last revision in the database. The log may have later ones."""
        self.last = Position(self._log[-1].index, self._log[-1].term) if self._log else start
        if self.last.index < wal.state.commit:
            raise TransferError(
                f"etcd's log ends at entry {self.last.index}, but {wal.state.commit} were"
                " committed; use another member's directory"
            )
        self.doubt = self._find_doubt(wal.doubt)
        """Says why the log may lack entries that this member has acknowledged, if it may."""

    def _snapshots(self) -> list[Position]:
        """Returns the positions of the snapshot files, the newest first."""
        names = (_SNAPSHOT_NAME.fullmatch(path.name) for path in self.files.snap.glob("*.snap"))
        positions = (Position(int(name[2], 16), int(name[1], 16)) for name in names if name)
        return sorted(positions, reverse=True)

    def _snapshot_path(self) -> Path:
        return self.files.snap / f"{self._start.term:016x}-{self._start.index:016x}.snap"

    def _find_database(self, start: Position) -> Path:
        """Returns the database that the log continues after `start`."""
        database = self.files.database
        # A follower that was killed while it installed the leader's snapshot has not renamed it.
        received = self.files.snap / f"{start.index:016x}.snap.db"
        is_outdated = received.exists() and read_position(database).index < start.index
        return received if is_outdated else database

    def _find_doubt(self, about_wal: str) -> str:
        """A crash of etcd can leave each of these signs, but so can damage that has lost writes."""
        if about_wal:
            return f"its log cannot be read beyond entry {self.last.index}, because {about_wal}"
        if self._stored.index > self.last.index:
            return (
                f"its database has entry {self._stored.index}, but its log ends at"
                f" {self.last.index}"
            )
        return ""

    def read_cluster(self) -> Cluster:
        """Returns the members at the end of the log, without reading any key."""
        store = Store()
        if self._start.index:
            restore_members(store, self._snapshot_path(), self._start)
        replay_members(store, self._log)
        return read_cluster(store)

    def replay(
        self, applier: V3Applier, release: Release | None = None, *, allow_loss: bool = False
    ) -> Content:
        """Fills the empty `applier` with the v3 data to be saved, and returns the other state.

        Raises TransferError if the result may lack something, unless the caller has to
        `allow_loss`. Raises OSError.
        """
        notes = self._risk(self.doubt, allow_loss)
        machine = ServerMachine()
        if self._start.index:
            restore_snapshot(machine.store, self._snapshot_path(), self._start)
        flaws = Flaws(0, {})
        if self._stored.transaction is not None:
            is_behind = any(entry.data for entry in self._log if entry.index > self._stored.index)
            flaws = read_database(self._database, applier, with_index=is_behind)
        if self._lacks_last_put(applier.store):
            notes += self._risk("its database lacks a put that its log has", allow_loss)
        notes += replay_log(machine.store, applier, self._log, release, self._stored.version)
        # `etcdctl migrate` uses v2's indexes as revisions, which leaves gaps.
        if (revision := flaws.missing_revision) > machine.store.index:
            notes += self._risk(f"its database lacks revision {revision}", allow_loss)
        if keys := summarize_paths(sorted(flaws.orphans)):
            notes += self._risk(f"its database lacks the leases of {keys}", allow_loss)
        # Only etcd 2.x has no database.
        is_v2 = (read_cluster(machine.store).version or "").startswith("2.")
        if self._start.index and not (self._stored.index or is_v2):
            notes += self._risk(f"{self._database} is missing or new", allow_loss)
        # `etcdutl snapshot restore` leaves the term 1, and etcd's first election ends it.
        has_run = self._state.term > 1 or self._stored.version
        if not has_run and self._stored.transaction is not None:
            with open_database(self._database) as database:
                if is_v2_withheld(database):
                    notes += self._risk("v2's data was withheld from its snapshot", allow_loss)
                restore_v2(machine, database, self._database)
        notes += alarm_notes(applier.store)
        index = max(self.last.index, applier.store.applied)
        # A store at index 0 would count as empty.
        applier.store.applied = index
        term = max(self._state.term, self.last.term)
        return Content(machine, self.cluster_id, index, term, self.seed, (), notes)

    def _lacks_last_put(self, store: MvccStore) -> bool:
        """Returns whether the database ends before the last put that it claims to have.

        If a disk has lost the write of a page, an older page may take its place in a valid tree.
        That leaves no gap if it holds the last revisions. Only a put that etcd cannot have rejected
        shows this, because the outcome of any other request depends on the earlier state.
        """
        change = self._stored.last_change
        if change is None or store.auth.enabled or store.alarms.raised:
            return False
        put = last_v3_write([entry for entry in self._log if entry.index <= self._stored.index])
        if not isinstance(put, PutRequest) or put.lease or put.ignore_value or put.ignore_lease:
            return False
        return (put.key, put.value) != (change.key, change.value)

    @property
    def seed(self) -> str:
        """Returns the `Content.seed` of what `replay` returns."""
        return f"{self.last.index:x}"

    def _risk(self, doubt: str, allow_loss: bool) -> list[str]:
        """Returns the note about a `doubt`, if there is one. Raises TransferError."""
        if not doubt:
            return []
        text = f"{self.files.data_dir} may lack acknowledged writes: {doubt}"
        if not allow_loss:
            raise TransferError(
                f"{text}; use another member's directory, or take that risk with `vard-http import"
                " --allow-loss`"
            )
        return [f"warning: {text}"]

    def describe(self) -> list[str]:
        """Returns notes for the operator on where the log ends."""
        last = self.last
        notes = [
            f"member {format_id(self.member_id)} of etcd, whose log ends at entry {last.index} of"
            f" term {last.term}"
        ]
        uncommitted = last.index - self._state.commit
        if uncommitted and len(self.read_cluster().members) > 1:
            entries = pluralize(uncommitted, "entry is", "entries are")
            notes.append(
                f"at the end of the log, {entries} kept although not known to be committed"
            )
        return notes
