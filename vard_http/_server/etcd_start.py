"""Starts a member on etcd's data directory, which it only reads until the first write.

Each member ends up with a database that appears in one step, after the record of its origin. A kill
therefore leaves either a member that starts over, or an ordinary one.
"""

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import ExitStack, closing
from pathlib import Path
from typing import Final

from msgspec.structs import replace

from vard_http._backup.errors import EtcdRuns, TransferError
from vard_http._backup.etcd.directory import EtcdDirectory, open_directory
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._backup.new_cluster import ClusterPlan, import_directory
from vard_http._backup.target_directory import staged_database
from vard_http._config import Config
from vard_http._listener import BoundSocket
from vard_http._listener.tls import TlsContexts
from vard_http._rejoin.etcd_comparison import compare_logs, find_moved_members
from vard_http._rejoin.etcd_messages import explain_two_stores
from vard_http._rejoin.reading import read_flags
from vard_http._rejoin.report import EtcdLog, Report
from vard_http._rejoin.start.facts import EtcdData
from vard_http._rejoin.start.outcomes import AwaitCopy, ImportEtcd
from vard_http._rejoin.wait_log import WaitLog
from vard_http._rejoin.waiting_port import WaitingPort
from vard_http._replica import StartError
from vard_http._replica.start import JOINING_STATE
from vard_http._server.etcd_logs import DirectoryComparer
from vard_http._storage import Identity, create_storage, exists, set_aside
from vard_http._storage.etcd_origin import read_origin, write_origin
from vard_http._storage.lock import DirectoryLock
from vard_http._util import threads
from vard_http._util.files import create_directory
from vard_http._util.logger import Logger

log = Logger("start")

RETRY_SECONDS: Final = 0.25

ETCD_EXIT_SECONDS: Final = 2.0
"""etcd releases its files first, and then gives its peers a second before it closes their port."""


class EtcdStart:
    """Deals with the files of etcd that a member has found in its data directory."""

    def __init__(self, config: Config) -> None:
        """Checks that the member may use them. Raises StartError and StorageError."""
        self._config = config
        self._data_dir = Path(config.data_dir)
        self._files = EtcdFiles(self._data_dir, Path(config.wal_dir) if config.wal_dir else None)
        origin = read_origin(self._data_dir)
        is_in_repair = config.auto_rejoin and origin and set_aside.has_had_data(self._data_dir)
        self.is_due = not (exists(self._data_dir) or is_in_repair or self._files.are_unused())
        """The member has never had data of its own, and has to `run`."""
        if self.is_due:
            self._require_vacant()
        elif self._files.differs_from(origin):
            raise StartError(explain_two_stores(config.data_dir))

    def _require_vacant(self) -> None:
        if self._config.standby_of:
            raise StartError(
                f"{self._data_dir} is etcd's data directory; give a standby one of its own"
            )
        if remains := set_aside.own_files(self._data_dir):
            raise StartError(
                f"{remains[0]} shows that this member has had data of its own, which is newer than"
                " etcd's; put its vard.db back, or move vard.db* away on all members to start on"
                " etcd's data again"
            )

    async def wait_for_etcd(self) -> None:
        """Returns once no etcd runs on the files, and so on the ports. Raises StartError."""
        if not self._is_in_use():
            return
        wait_log = WaitLog("waiting to start on etcd's data")
        while self._is_in_use():
            wait_log.explain(
                f"etcd still runs on {self._files.data_dir}; stop it, or give this member another"
                " --data-dir to start an empty store"
            )
            await asyncio.sleep(RETRY_SECONDS)
        await asyncio.sleep(ETCD_EXIT_SECONDS)

    def _is_in_use(self) -> bool:
        try:
            with self._files.locked():
                return False
        except EtcdRuns:
            return True
        except TransferError as error:
            raise self._failure(error) from error

    async def run(self, sockets: Sequence[BoundSocket], tls: TlsContexts) -> None:
        """Creates the member's database. Raises StartError, StorageError and OSError."""
        await self.wait_for_etcd()
        try:
            with ExitStack() as locks:
                etcd, comparer = await threads.in_thread(self._read_log, locks)
                own = comparer.log
                port = WaitingPort(Report(own.cluster_id, is_pristine=False, etcd_log=own))

                async def compare(others: Iterable[EtcdLog]) -> EtcdLog:
                    compared = await threads.in_thread(comparer.compare, others)
                    port.report = replace(port.report, etcd_log=compared)
                    return compared

                local = EtcdData(log=own, directory=str(self._files.data_dir))
                flags = read_flags(self._config)
                async with port.listening(sockets, tls):
                    task = await compare_logs(local, flags, tls.client_context, compare)
                    moved = {}
                    if isinstance(task, ImportEtcd):
                        moved = await find_moved_members(own, flags, tls.client_context)
                    plan = self._plan(etcd, moved)
                    await threads.in_thread(self._create_database, etcd, task, plan)
        except TransferError as error:
            raise self._failure(error) from error

    def _failure(self, error: TransferError) -> StartError:
        return StartError(
            f"cannot start on etcd's data: {error} (docs/guides/migration.md#the-offline-import)"
        )

    def _read_log(self, locks: ExitStack) -> tuple[EtcdDirectory, DirectoryComparer]:
        etcd = locks.enter_context(open_directory(self._files))
        comparer = DirectoryComparer(etcd, self._config.name)
        log.info(
            "found etcd's data",
            directory=str(self._files.data_dir),
            term=etcd.last.term,
            index=etcd.last.index,
        )
        return etcd, comparer

    def _create_database(
        self, etcd: EtcdDirectory, task: ImportEtcd | AwaitCopy, plan: ClusterPlan
    ) -> None:
        create_directory(self._data_dir)
        with ExitStack() as stack:
            stack.callback(DirectoryLock(self._data_dir).release)
            if exists(self._data_dir):
                raise StartError(f"another process has started on {self._data_dir}")
            write_origin(self._data_dir, task.origin)
            staging = stack.enter_context(staged_database(self._data_dir))
            if isinstance(task, ImportEtcd):
                _import(etcd, task, plan, staging)
            else:
                log.info("another member has imported etcd's data, and will send it")
                with closing(create_storage(staging, plan.identity)) as storage:
                    storage.recover()
                    storage.append((), JOINING_STATE)

    def _plan(self, etcd: EtcdDirectory, moved: Mapping[str, Sequence[str]]) -> ClusterPlan:
        identity = Identity(etcd.cluster_id, etcd.member_id, self._config.name)
        if etcd.is_copy:
            return ClusterPlan(identity, {etcd.member_id: self._config.initial_advertise_peer_urls})
        members: dict[int, Sequence[str]] = {
            id: member.peer_urls for id, member in etcd.cluster.members.items()
        }
        for id, urls in moved.items():
            log.warning(
                "a member gets its peer URLs from --initial-cluster", id=id, urls=",".join(urls)
            )
            members[int(id, 16)] = urls
        return ClusterPlan(identity, members, frozenset(members.keys() - etcd.voters))


def _import(etcd: EtcdDirectory, task: ImportEtcd, plan: ClusterPlan, staging: Path) -> None:
    for name, doubt in task.left_out.items():
        log.warning(f"the directory of {name} is left out, because {doubt}")
    log.info("importing etcd's data, because this member has the latest log")
    imported = import_directory(etcd, staging, plan, is_in_place=True)
    for warning in imported.notes:
        log.warning(warning.removeprefix("warning: "))
    log.info("imported etcd's data", revision=imported.revision, v2_index=imported.v2_index)
