"""Reads the state and the log of a stopped member, a running member or a backup.

No file of a member is opened as a database. A stopped member is read through a copy, and a running
one sends a backup.
"""

from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from vard_http._backup import archive
from vard_http._backup.contents.log import LogHeader, LogRecord, NoLog, describe_log, read_log
from vard_http._backup.download import LOG_QUERY, download_backup
from vard_http._backup.errors import TransferError
from vard_http._backup.incarnation_tag import tag_of
from vard_http._backup.locations.encryption import Identities
from vard_http._backup.locations.local import LocalDirectory
from vard_http._backup.locations.location import StoredFile
from vard_http._backup.locations.transfer import Source
from vard_http._backup.recovery.inspection import Report, count_state, inspect_file
from vard_http._backup.recovery.replay import temporary_replay
from vard_http._backup.recovery.restore import read_file, read_location
from vard_http._backup.recovery.target import Target
from vard_http._backup.status import print_status
from vard_http._backup.stopped_member import replay_member
from vard_http._config.identity import format_id
from vard_http._statemachine import ServerMachine
from vard_http._statemachine.key_history import KeyHistory
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._storage import Durable, Identity, StorageError
from vard_http._storage.commit_record import read_record
from vard_http._storage.history.store import SqliteKeyHistory
from vard_http._storage.lock import locked_for_reading
from vard_http._storage.notes import read_notes
from vard_http._storage.reading import open_copy
from vard_http._util.data_directory import DATABASE
from vard_http._util.files import scratch_directory
from vard_http.client import Client

_NO_LIMIT: Final = 1 << 62


class State(NamedTuple):
    """Holds one moment of a cluster. `machine` has v2's keys and the members."""

    machine: ServerMachine
    v3: MvccStore
    history: KeyHistory
    log: Iterable[LogRecord] = ()


class Backup(NamedTuple):
    """Is the file `file` of a location, or without one the location's newest state."""

    source: Source
    file: StoredFile | None
    cluster: str = ""

    def log(self) -> Iterable[LogRecord]:
        raise NoLog("a backup has no log; give a data directory, or connect to a running member")

    @contextmanager
    def state(self) -> Iterator[State]:
        with scratch_directory(None) as directory, temporary_replay(None, Target()) as replay:
            if self.file is None:
                content = read_location(self.source, Target(), self.cluster, directory)
            else:
                content = read_file(self.source, self.file, directory)
            for note in content.notes:
                print_status(note)
            if content.lacks_v2:
                print_status("the snapshot lacks v2's keys, because v2's root has not saved it")
            _keep_all(replay.history)
            replay.machine.restore(content.applier_chunks)
            yield State(content.machine, replay.v3.store, replay.history)


class StoppedMember(NamedTuple):
    data_dir: Path

    def report(self) -> Report:
        files = list(self.data_dir.glob(f"{DATABASE}*"))
        size = sum(file.stat().st_size for file in files)
        report = Report(kind="data directory", files=len(files), size=size)
        with open_copy(self.data_dir, None) as storage:
            replayed = replay_member(storage, self.data_dir)
            while storage.verify_slice():
                pass
            report.cluster = format_id(storage.identity.cluster_id)
            count_state(report, replayed.machine.store, replayed.v3.store)
        return report

    def log(self) -> Iterable[LogRecord]:
        with open_copy(self.data_dir, None) as storage:
            return self._describe_log(storage.recover(), storage.identity)

    @contextmanager
    def state(self) -> Iterator[State]:
        with open_copy(self.data_dir, None) as storage:
            _keep_all(storage.history)
            replayed = replay_member(storage, self.data_dir)
            while not storage.request_history_flush():
                storage.write_slice()
            log = self._describe_log(replayed.durable, storage.identity)
            yield State(replayed.machine, replayed.v3.store, storage.history, log)

    def _describe_log(self, durable: Durable, identity: Identity) -> Iterator[LogRecord]:
        # Each of these lags behind the commit index that the member had in memory.
        known = [durable.hard_state.commit, durable.snapshot.index if durable.snapshot else 0]
        record = read_record(self.data_dir)
        if record and record.is_about(identity.cluster_id, identity.node_id):
            known.append(record.position.entry_index)
        return describe_log(durable.entries, max(known))


class RunningMember(NamedTuple):
    """Is the first working endpoint of a client, which must be of the cluster in `data_dir`."""

    client: Client
    data_dir: Path | None = None

    def report(self) -> Report:
        with self._download() as (backup, _):
            assert backup.file is not None
            report = inspect_file(backup.source, backup.file)
        return replace(report, kind="running member", restorable=[])

    def log(self) -> Iterable[LogRecord]:
        header, records = download_backup(self.client, read_log, LOG_QUERY)
        self._require_own_cluster(header)
        return records

    @contextmanager
    def state(self) -> Iterator[State]:
        with self._download() as (backup, header):
            try:
                # It is read later than the backup, so it may go further.
                log = [record for record in self.log() if record.index <= header.raft_index]
            except NoLog as error:
                print_status(f"the table log is empty, because {error}")
                log = []
            with backup.state() as state:
                yield state._replace(log=log)

    @contextmanager
    def _download(self) -> Iterator[tuple[Backup, archive.Header]]:
        with scratch_directory(None) as directory:
            path = directory / f"received{archive.SUFFIX}"
            save = partial(archive.save_verified, path, progress=lambda size: None)
            header = download_backup(self.client, save)
            self._require_own_cluster(header)
            location = LocalDirectory(directory)
            yield Backup(Source(location, Identities(())), location.stat(path.name)), header

    def _require_own_cluster(self, header: archive.Header | LogHeader) -> None:
        if self.data_dir is None:
            return
        record = read_record(self.data_dir)
        # Two clusters can have one ID. A member with self-repair also notes its incarnation.
        incarnation = read_notes(self.data_dir).incarnation
        is_other = incarnation is not None and tag_of(incarnation) != header.incarnation_tag
        if is_other or record is None or record.cluster_id != header.cluster_id:
            raise TransferError(
                f"{self.data_dir} is in use, but {','.join(self.client.endpoints)} is another"
                " cluster; give its member's client URL as --endpoints"
            )


def member_in(data_dir: Path, connect: Callable[[], Client]) -> StoppedMember | RunningMember:
    """Returns the member whose directory this is. `connect` is called only if that runs."""
    try:
        with locked_for_reading(data_dir):
            return StoppedMember(data_dir)
    except StorageError:
        client = connect()
    print_status(f"{data_dir} is in use, so it is read through {','.join(client.endpoints)}")
    return RunningMember(client, data_dir)


def _keep_all(history: SqliteKeyHistory) -> None:
    """Lifts the default limits of the history, which its member may have raised."""
    history.set_limits(_NO_LIMIT, _NO_LIMIT)
