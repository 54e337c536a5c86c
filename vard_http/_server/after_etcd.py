"""Keeps etcd off a member's directory, and deals with the files and clients that etcd has left."""

import asyncio
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd import old_files
from vard_http._backup.etcd.files import EtcdFiles
from vard_http._config import Config
from vard_http._replica import ServerReplica
from vard_http._statemachine.first_write import has_had_write
from vard_http._statemachine.protection import Protection
from vard_http._statemachine.v2.auth_model import GUEST
from vard_http._storage import StorageError
from vard_http._storage.etcd_origin import block_etcd, has_etcd_files, read_origin
from vard_http._util.futures import shielded
from vard_http._util.logger import Logger

log = Logger("start")

RETRY_SECONDS: Final = 10.0


class AfterEtcd:
    """Leaves etcd's files in place only as long as a return to etcd would lose no write.

    Until then, each start also says which clients of etcd are now locked out.
    """

    def __init__(self, replica: ServerReplica, config: Config) -> None:
        self._replica = replica
        self._config = config
        self.origin = read_origin(Path(config.data_dir))
        """It is empty unless the member has started on etcd's data."""
        self._had_files = has_etcd_files(Path(config.data_dir))
        self._files = EtcdFiles(
            Path(config.data_dir), Path(config.wal_dir) if config.wal_dir else None
        )
        self._has_failed = asyncio.Event()

    def block_etcd(self) -> None:
        """Makes an etcd exit that would start empty here. A full disk must not stop the start."""
        try:
            block_etcd(self._files.data_dir)
        except OSError as error:
            log.warning(
                f"{self._files.member}, which stops an etcd that is started by mistake, cannot be"
                " written; the next start tries again",
                cause=str(error),
            )

    async def warn_of_closed_apis(self) -> None:
        if self._had_files:
            await shielded(self._replica.published)
            for warning in closed_apis(self._replica.protection, self._config):
                log.warning(warning)

    async def move_files(self) -> None:
        """Moves the files aside once the state has a write, and before that is acknowledged."""
        self._replica.ready_handler.before_outcome = self._move_after_write
        self._move_after_write()
        await self._has_failed.wait()
        while True:
            await asyncio.sleep(RETRY_SECONDS)
            if self._try_to_move():
                return

    def _move_after_write(self) -> None:
        replica = self._replica
        if has_had_write(replica.store, replica.mvcc, replica.cluster):
            replica.ready_handler.before_outcome = None
            if not self._try_to_move():
                self._has_failed.set()

    async def erase_files(self) -> None:
        """Erases the files for a purge. Raises StorageError and OSError."""
        if not self.origin:
            return
        try:
            self._move()
            await asyncio.to_thread(old_files.erase, self._files)
        except TransferError as error:
            raise StorageError(f"etcd's old files cannot be erased: {error}") from error

    def _try_to_move(self) -> bool:
        try:
            self._move()
        except (TransferError, OSError) as error:
            log.warning(
                f"etcd would serve outdated data from {self._files.member}; move that away",
                cause=str(error),
            )
            return False
        return True

    def _move(self) -> None:
        """Blocks the event loop once, while it reads the last file of etcd's log."""
        if target := old_files.move_aside(self._files, self.origin):
            log.info("etcd's files are outdated now, and may be deleted", moved_to=str(target))


def closed_apis(protection: Protection, config: Config) -> Iterator[str]:
    """Yields a warning for each API that etcd would have left open to clients without a login."""
    if protection.v3_needs_v2_root():
        yield (
            "etcd left v3 open, but it now admits only v2's root, because v2 has authentication;"
            " give v3 its own users with `vardctl auth setup`, or set --unauthenticated-api=v3, or"
            " --enable-v2=false if etcd ran without v2"
        )
    accounts = protection.v2_accounts
    guest = accounts.role(GUEST) if accounts.enabled else None
    is_guest_limited = guest is not None and guest not in protection.guest_rights(guest).roles
    if config.enable_v2 and (protection.v2_needs_v3_root() or is_guest_limited):
        yield (
            "v2 now rejects clients without a login, because v3 has authentication; if etcd served"
            " v2 to such clients, set --unauthenticated-api=v2"
        )
