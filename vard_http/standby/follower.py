"""Tries the source's members in turn during one term. All work follows from the stored state."""

import asyncio
import time
from itertools import cycle
from typing import Final

from vard_http.backup.errors import TransferError
from vard_http.dial.grpc import CallFailed, Code
from vard_http.pb.messages import AlarmType
from vard_http.replica import ReplicaError
from vard_http.standby.errors import Diverged, Interrupted, SnapshotNeeded
from vard_http.standby.fence import abort, is_fence_of
from vard_http.standby.local import LocalCopy
from vard_http.standby.session import Session
from vard_http.standby.source import Source
from vard_http.standby.tasks import first_of
from vard_http.standby.verification import MAX_NAMED_KEYS
from vard_http.statemachine.mvcc.errors import StatusError
from vard_http.statemachine.mvcc.standby import commands
from vard_http.statemachine.mvcc.standby.state import Phase, StandbyState
from vard_http.util.logger import Logger

log = Logger("standby")

RETRY_SECONDS: Final = 0.25

# The pause doubles up to these limits while attempts cost the source a login, or a snapshot.
MAX_LOGIN_RETRY_SECONDS: Final = 5.0
MAX_SNAPSHOT_RETRY_SECONDS: Final = 300.0

TRANSIENT_ERRORS: Final = (
    CallFailed,
    Interrupted,
    OSError,
    ReplicaError,
    StatusError,
    TransferError,
    ValueError,
)

_MAX_NAMED_KEY_BYTES: Final = 1024
_LOG_INTERVAL_SECONDS: Final = 60.0


class Follower:
    def __init__(self, local: LocalCopy, source: Source) -> None:
        self._local = local
        self._source = source
        self._needs_snapshot = False
        self._logged: dict[str, tuple[str, float]] = {}

    async def run(self) -> None:
        """Runs until cancelled."""
        local = self._local
        if not self._source.urls:
            local.progress.problem = "the leader was started without --standby-of"
            await asyncio.Event().wait()
        pause = RETRY_SECONDS
        for url in cycle(self._source.urls):
            await local.until(self._has_work)
            local.progress.url = url
            try:
                await first_of(self._attempt(url), local.until(lambda: not self._has_work()))
            except Exception as error:
                self._needs_snapshot = isinstance(error, SnapshotNeeded)
                is_new = not (local.progress.problem or isinstance(error, OSError))
                pause = RETRY_SECONDS if is_new else min(2 * pause, _longest_pause(error))
                self._report(url, error)
            else:
                self._needs_snapshot = False
                pause = RETRY_SECONDS
            await first_of(asyncio.sleep(pause), self._until_aborting())

    async def _until_aborting(self) -> None:
        await asyncio.sleep(RETRY_SECONDS)
        await self._local.until(lambda: self._local.state.phase is Phase.ABORTING)

    def _has_work(self) -> bool:
        state = self._local.state
        if state.phase is Phase.PROMOTED:
            return self._local.store.alarms.has(AlarmType.CORRUPT)
        return state.phase is Phase.ABORTING or not state.stop_reason

    async def _attempt(self, url: str) -> None:
        local = self._local
        if not local.store.is_standby:
            await self._become_standby(url)
        try:
            async with self._source.connect(url) as connection:
                await Session(local, connection).run(needs_snapshot=self._needs_snapshot)
        except Diverged as error:
            await stop_following(local, error)
        except CallFailed as error:
            if _is_denial(error):
                # The source's accounts have changed, and the fence can no longer be checked.
                await abort(local, describe(error))
            raise

    async def _become_standby(self, url: str) -> None:
        """A cluster with data follows only the one that has fenced it, once that serves."""
        local = self._local
        fences = local.store.alarms.members(AlarmType.CORRUPT)
        if not fences:
            await local.propose(commands.SetState(StandbyState(serial=1)))
            return
        async with self._source.connect(url) as connection:
            source_id = (await connection.header()).cluster_id
        fence = next((each for each in fences if is_fence_of(source_id, each)), None)
        if fence is None:
            raise Interrupted("this cluster has data, and the source has not taken over from it")
        old = local.state
        new = StandbyState(
            serial=old.serial + 1, attempt=old.attempt, source_id=source_id, is_seeded=True
        )
        await local.propose(commands.SetState(new, fence))
        local.progress.forget_samples()

    def _report(self, url: str, error: Exception) -> None:
        is_expected = isinstance(error, TRANSIENT_ERRORS)
        reason = describe(error) if is_expected else "internal error"
        self._local.progress.problem = f"cannot follow {url}: {reason}"
        previous, logged_at = self._logged.get(url, ("", 0.0))
        if reason != previous or time.monotonic() - logged_at > _LOG_INTERVAL_SECONDS:
            self._logged[url] = reason, time.monotonic()
            log.warning("cannot follow", source=url, cause=reason, exc_info=not is_expected)


def _longest_pause(error: Exception) -> float:
    if isinstance(error, CallFailed) and error.code in (Code.UNAVAILABLE, Code.DEADLINE_EXCEEDED):
        return RETRY_SECONDS
    if isinstance(error, CallFailed | Interrupted | ReplicaError):
        return MAX_LOGIN_RETRY_SECONDS
    return MAX_SNAPSHOT_RETRY_SECONDS


async def stop_following(local: LocalCopy, error: Diverged) -> None:
    keys = tuple(key[:_MAX_NAMED_KEY_BYTES] for key in error.keys[:MAX_NAMED_KEYS])
    log.error("the standby stops following, and keeps its data", cause=str(error), keys=repr(keys))
    await abort(local, str(error))
    await local.update(stop_reason=str(error), different_keys=keys)


def _is_denial(error: Exception) -> bool:
    denials = ("permission denied", "user name", "authentication failed")
    return any(words in str(error) for words in denials)


def describe(error: Exception) -> str:
    if isinstance(error, OSError):
        return error.strerror or str(error) or "timed out"
    text = str(error)
    if isinstance(error, CallFailed) and error.code == Code.UNIMPLEMENTED:
        return f"{text}; the source must be etcd 3.4 or later, or vard_http"
    if _is_denial(error):
        return f"{text}; --standby-user or --standby-cert must name a user with the root role"
    return text
