"""Reads a stopped etcd's data directory.

It recovers the state as etcd would at startup: it loads the newest v2 snapshot and the v3 database,
then replays the write-ahead log.
"""

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final

from vard_http._backup.archive_content import Content
from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import ApplyRules, Release, possible_releases
from vard_http._backup.etcd.database import (
    Flaws,
    alarm_notes,
    digest_keys,
    open_database,
    read_database,
    read_summary,
)
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._backup.etcd.log import NOT_EMPTY, Topic
from vard_http._backup.etcd.losses import is_migrated, lacks_last_put
from vard_http._backup.etcd.membership import Membership
from vard_http._backup.etcd.messages import EtcdEntry, Position
from vard_http._backup.etcd.requests import replay_v2, replay_v3
from vard_http._backup.etcd.resumption import find_resumption
from vard_http._backup.etcd.snapshot import restore_members, restore_snapshot
from vard_http._backup.etcd.v2_bucket import is_v2_withheld, restore_v2
from vard_http._backup.etcd.v3_replay import V3Replay
from vard_http._backup.etcd.wal import files_from, read_wal
from vard_http._config.identity import format_id
from vard_http._protobuf.messages import AlarmType
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.members import read_cluster
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.protocol import Cluster
from vard_http._statemachine.v2 import Store
from vard_http._util.formatting import pluralize, summarize_paths

_SNAPSHOT_NAME: Final = re.compile(r"([0-9a-f]{16})-([0-9a-f]{16})\.snap")
_BEGINNING: Final = Position(0, 0)
_BOOTSTRAP_TERM: Final = 1
"""A new or restored directory has this term, and etcd's first election ends it."""

_V2_TOPICS: Final = (Topic.MEMBERSHIP, Topic.ATTRIBUTES, Topic.SYNC, Topic.V2, Topic.OTHER)
_V3_TOPICS: Final = (Topic.KEYS, Topic.LEASE, Topic.ALARM, Topic.ATTRIBUTES, Topic.OTHER)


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
            self._stored = read_summary(self._database)
            wal = read_wal(files_from(wal_files, start.index))
            if start in wal.snapshots and start.index <= wal.state.commit:
                break
        if 0 < self._stored.index < start.index:
            raise TransferError(
                f"{self._database} ends at entry {self._stored.index}, before etcd's snapshot at"
                f" {start.index}; use another member's data directory"
            )
        self._start = start
        self.log = log = wal.log
        log.continue_from(start, wal.snapshots)
        self._state = wal.state
        self.cluster_id = wal.member.cluster
        self.member_id = wal.member.node
        self.revision = self._stored.revision
        """The last revision in the database. The log may have later ones."""
        self.compacted = self._stored.compacted
        self.last = self._position(log.last)
        if self.last.index < wal.state.commit:
            raise TransferError(
                f"etcd's log ends at entry {self.last.index}, but {wal.state.commit} were"
                " committed; use another member's directory"
            )
        self.committed = self._position(wal.state.commit)
        """The last entry that this member knew to be committed."""
        self._membership = self._read_membership()
        # A restored directory and a copy by `etcdctl backup` have data from before their log.
        is_whole = next(log.indexes([Topic.MEMBERSHIP]), 0) == 1 and not any(
            snapshot.term == _BOOTSTRAP_TERM for snapshot in wal.snapshots
        )
        self._resumption = find_resumption(log, self._stored, self.member_id, is_whole=is_whole)
        self.doubt = self._find_doubt(wal.doubt)
        """Says why the replay may differ from what this member has served, if it may."""

    def _position(self, index: int) -> Position:
        if index <= self._start.index:
            return self._start
        return Position(index, self.log.term_at(index) or 0)

    def _read(self, *topics: Topic) -> Iterator[EtcdEntry]:
        """Yields the entries after the snapshot that are about one of `topics`."""
        return self.log.read(self.log.indexes(topics, self._start.index))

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
        is_outdated = received.exists() and read_summary(database).index < start.index
        return received if is_outdated else database

    def _find_doubt(self, about_wal: str) -> str:
        """A crash of etcd can leave each of these signs, but so can damage that has lost writes."""
        if about_wal:
            return f"its log cannot be read beyond entry {self.last.index}, because {about_wal}"
        # `etcdctl backup` drops entries, but keeps the database's index.
        if self._stored.index > self.last.index and not self.is_copy:
            return (
                f"its database has entry {self._stored.index}, but its log ends at"
                f" {self.last.index}"
            )
        return self._membership.doubt or self._resumption.doubt

    def _read_membership(self) -> Membership:
        """Returns the members at the end of the log, without reading any key."""
        store = Store()
        start = self._start
        learners = restore_members(store, self._snapshot_path(), start) if start.index else ()
        membership = Membership(store, learners, self._stored)
        replay_v2(store, membership, self._read(Topic.MEMBERSHIP, Topic.ATTRIBUTES))
        return membership

    @property
    def cluster(self) -> Cluster:
        """Returns the members at the end of the log."""
        return self._membership.cluster

    @property
    def voters(self) -> set[int]:
        return self.cluster.members.keys() - self._membership.learners

    @property
    def is_copy(self) -> bool:
        """Returns whether `etcdctl backup` has written the directory, and no etcd has run on it.

        It removes the members from the log and the database. 3.5 stores a placeholder instead.
        """
        has_entries = self.last.index > 0 and not any(self.log.indexes([Topic.MEMBERSHIP]))
        has_database = self._stored.transaction is not None
        has_members = len(self._stored.member_ids) > 1
        is_listed = self.member_id in self.cluster.members
        return has_entries and has_database and not (has_members or is_listed)

    @property
    def is_marked_corrupt(self) -> bool:
        """Returns whether etcd has found that this member's keys differ from another's."""
        has_alarm = (AlarmType.CORRUPT, self.member_id) in self._stored.alarms
        return has_alarm and len(self.cluster.members) > 1

    def last_committed_request(self) -> int:
        """Returns the index of the last committed entry that is not empty, or 0.

        Its request has a unique ID, so no other history has an equal entry.
        """
        indexes = self.log.indexes(NOT_EMPTY)
        return max((index for index in indexes if index <= self.committed.index), default=0)

    def digest_keys(self, compacted: int, revision: int) -> int:
        """Returns a checksum of the stored v3 keys. Raises TransferError and OSError."""
        return digest_keys(self._database, compacted, revision)

    def replay(
        self, applier: V3Applier, release: Release | None = None, *, allow_loss: bool = False
    ) -> Content:
        """Fills the empty `applier` with the v3 data to be saved, and returns the other state.

        Raises TransferError if the result may lack something, unless the caller has to
        `allow_loss`. Raises OSError.
        """
        notes = self._risk(self.doubt, allow_loss)
        machine = ServerMachine()
        self._replay_v2(machine.store)
        version = read_cluster(machine.store).version or self._stored.version
        later = [*self.log.indexes(_V3_TOPICS, max(self._resumption.index, self._start.index))]
        flaws = Flaws(0, {})
        if self._stored.transaction is not None:
            flaws = read_database(self._database, applier, with_index=bool(later))
        releases = [release] if release else possible_releases(version)
        rules = [ApplyRules(each, applier.store) for each in releases]
        if lacks_last_put(self.log, self._resumption.index, self._stored, rules):
            notes += self._risk("its database lacks a put that its log has", allow_loss)
        v3 = V3Replay(applier.store, releases, self.member_id)
        if self._resumption.last_switch is not None:
            v3.switch_alarm(self._resumption.last_switch)
        replay_v3(v3, self.log.read(later))
        notes += v3.notes()
        notes += self._risk(self._describe_gap(flaws.missing_revision, machine.store), allow_loss)
        if keys := summarize_paths(sorted(flaws.orphans)):
            notes += self._risk(f"its database lacks the leases of {keys}", allow_loss)
        # Only etcd 2.x has no database.
        is_v2 = version.startswith("2.")
        if self._start.index and not (self._stored.index or is_v2):
            notes += self._risk(f"{self._database} is missing or new", allow_loss)
        has_run = self._state.term > _BOOTSTRAP_TERM or self._stored.version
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

    def _replay_v2(self, store: Store) -> None:
        if self._start.index:
            restore_snapshot(store, self._snapshot_path(), self._start)
        membership = Membership(store, (), self._stored)
        replay_v2(store, membership, self._read(*_V2_TOPICS), self._read(Topic.SYNC))

    def _describe_gap(self, revision: int, v2: Store) -> str:
        """Returns the doubt about a `Flaws.missing_revision`, if there is one."""
        if not revision or is_migrated(self._database, v2, self.compacted, revision + 1):
            return ""
        return (
            f"its database lacks revision {revision} (if `etcdctl migrate` has left that gap, let"
            " etcd compact to its current revision)"
        )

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
        if uncommitted and len(self.cluster.members) > 1:
            entries = pluralize(uncommitted, "entry is", "entries are")
            notes.append(
                f"at the end of the log, {entries} kept although not known to be committed"
            )
        return notes
