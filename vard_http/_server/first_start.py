"""What only a new cluster does: looking for etcd's data or its backups, and enabling auth."""

import asyncio
import contextlib
import os
import shlex
import sys
from collections.abc import Callable
from functools import partial
from http import HTTPStatus
from pathlib import Path
from typing import TYPE_CHECKING, Final

import orjson

from vard_http._api.v3.assembly import V3Api
from vard_http._config import Config
from vard_http._config.setting import verification_error
from vard_http._rejoin.reading import read_flags
from vard_http._rejoin.start.facts import Backups
from vard_http._replica import ServerReplica, StartError
from vard_http._statemachine.mvcc.auth.auth_store import ROOT
from vard_http._storage import exists
from vard_http._storage.etcd_origin import has_etcd_files
from vard_http._util.logger import Logger
from vard_http._util.user_text import read_password_file

if TYPE_CHECKING:
    from vard_http._server.etcd_start import EtcdStart

log = Logger("start")

RETRY_SECONDS: Final = 1.0


def find_etcd_files(config: Config) -> EtcdStart | None:
    """Looks for etcd's files in the data directory. Raises StartError and StorageError."""
    if not has_etcd_files(Path(config.data_dir)):
        return None
    # The import is late, because it loads the backup commands.
    from vard_http._server.etcd_start import EtcdStart

    return EtcdStart(config)


def backup_search(config: Config) -> Callable[[str], Backups] | None:
    """Returns the function that looks in --backup-dir for a newer state of the cluster.

    Returns None unless this member would decide with which data a new cluster begins.
    """
    is_joiner = read_flags(config).restorer not in ("", config.name)
    if not config.backup_dir or config.standby_of or is_joiner:
        return None
    # The import is late, because it loads the backup commands.
    from vard_http._server.own_backups import find_newer_backup

    return partial(find_newer_backup, config)


async def restore_as_only_member(config: Config) -> None:
    """Runs `vard-http restore` for the empty data directory. Raises StartError.

    The others then join this member, so they cannot restore different states of a place that is
    still written. Unlike a thread, a child process can be stopped, and returns its memory.
    """
    log.info("no member has data; restoring a backup", arguments=config.initial_restore)
    child = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "vard_http", "restore"),
        *shlex.split(config.initial_restore),
        f"--data-dir={config.data_dir}",
        f"--name={config.name}",
        f"--initial-advertise-peer-urls={','.join(config.initial_advertise_peer_urls)}",
        stdin=asyncio.subprocess.DEVNULL,
        stdout=asyncio.subprocess.PIPE,
        stderr=asyncio.subprocess.STDOUT,
    )
    try:
        output, _ = await child.communicate()
    finally:
        with contextlib.suppress(ProcessLookupError):
            child.terminate()
        await child.wait()
    report = "; ".join(os.fsdecode(output).splitlines())
    if child.returncode or not exists(Path(config.data_dir)):
        raise StartError(f"--initial-restore has failed with status {child.returncode}: {report}")
    log.info("restored", report=report)


def read_root_password(config: Config) -> str:
    """Returns the password in --initial-root-password-file, or "" without that flag.

    Raises ConfigError.
    """
    path = config.initial_root_password_file
    if not path:
        return ""
    try:
        password = read_password_file(Path(path))
    except (OSError, ValueError) as error:
        raise verification_error(f"--initial-root-password-file: {error}") from None
    if not password:
        raise verification_error(f"--initial-root-password-file: {path} is empty")
    return password


async def enable_auth(replica: ServerReplica, v3: V3Api, password: str) -> None:
    """Creates the user root and enables v3 auth, and returns once that is on.

    An existing root keeps its password, and a standby its users. All members do this at once, and
    any may crash, so a step that fails is usually already done.
    """
    steps: dict[str, dict[str, str]] = {
        "auth/user/add": {"name": ROOT, "password": password},
        "auth/role/add": {"name": ROOT},
        "auth/user/grant": {"user": ROOT, "role": ROOT},
        "auth/enable": {},
    }
    while not (replica.mvcc.auth.enabled or replica.is_standby):
        failures = []
        for path, request in steps.items():
            response = await v3.call_in_process(path, orjson.dumps(request), "")
            if response.status != HTTPStatus.OK:
                failures.append(orjson.loads(response.body)["message"])
        if not replica.mvcc.auth.enabled:
            log.warning("auth could not be enabled yet", cause="; ".join(failures))
            await asyncio.sleep(RETRY_SECONDS)


async def enable_auth_after_takeover(replica: ServerReplica, v3: V3Api, password: str) -> None:
    """Enables v3 auth once this standby has been promoted.

    A copy of a cluster without auth would otherwise stay open until some member restarts.
    """
    while replica.is_standby:
        await asyncio.sleep(RETRY_SECONDS)
        await enable_auth(replica, v3, password)
