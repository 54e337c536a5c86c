"""Chooses a member of the source, and follows it. All work follows from the stored state."""

import asyncio
import contextlib
import ssl
from typing import Final

from vard_http._dial.grpc import CallFailed, Code
from vard_http._protobuf.messages import AlarmType
from vard_http._replica import ReplicaError
from vard_http._standby import supervision
from vard_http._standby.errors import (
    Diverged,
    Interrupted,
    OtherCluster,
    Postponed,
    Replaced,
    SnapshotNeeded,
    WatchRevoked,
)
from vard_http._standby.fence import abort, is_fence_of
from vard_http._standby.local import TRANSIENT_ERRORS, LocalCopy
from vard_http._standby.messages import ACCOUNTS_CHANGED
from vard_http._standby.probing import probe
from vard_http._standby.session import StandbySession
from vard_http._standby.sightings import watch_members
from vard_http._standby.source import Source, is_denial, is_unreachable
from vard_http._standby.tasks import all_of, first_of, now
from vard_http._standby.verification import MAX_NAMED_KEYS
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase, StandbyState
from vard_http._util.backoff import Backoff
from vard_http._util.logger import Logger

log = Logger("standby")

RETRY_SECONDS: Final = 0.25

# The pause doubles up to these limits while attempts cost the source a login, or a snapshot.
MAX_LOGIN_RETRY_SECONDS: Final = 5.0
MAX_SNAPSHOT_RETRY_SECONDS: Final = 300.0

_STABLE_SECONDS: Final = 10.0
"""A session that ends sooner counts as a failure, even if it has followed."""

_CHOICE_SECONDS: Final = 1.0
_MAX_NAMED_KEY_BYTES: Final = 1024
_LOG_INTERVAL_SECONDS: Final = 60.0


class Follower:
    def __init__(self, local: LocalCopy, source: Source) -> None:
        self._local = local
        self._source = source
        self._needs_snapshot = False
        self._failures: dict[str, bool] = {}
        """The URLs that have failed in this round, and whether each was unreachable."""
        self._logged: dict[str, tuple[str, float]] = {}

    async def run(self) -> None:
        """Follows the source and supervises takeovers until cancelled."""
        local = self._local
        if not self._source.urls:
            local.progress.problem = "the leader was started without --standby-of"
            await asyncio.Event().wait()
        await first_of(
            self._follow(),
            supervision.enforce_deadline(local, self._source),
            watch_members(local, self._source),
            supervision.remove_fences(local, self._source),
            supervision.detect_stopped_source(local, self._source),
            supervision.detect_old_source(local, self._source),
        )

    async def _follow(self) -> None:
        local = self._local
        progress = local.progress
        pause = Backoff(2 * RETRY_SECONDS)
        while True:
            await local.until(self._has_work)
            url = progress.url = await self._choose_url()
            started = now()
            try:
                await first_of(self._attempt(url), local.until(lambda: not self._has_work()))
            except Postponed:
                progress.problem = "the standby waits before it takes a snapshot"
                self._failures[url] = False  # Another member may have more room.
            except Exception as error:
                self._needs_snapshot = isinstance(error, SnapshotNeeded)
                was_stable = not progress.problem and now() - started > _STABLE_SECONDS
                if was_stable and not isinstance(error, OSError):
                    self._failures.clear()
                    pause.reset()
                else:
                    pause.increase(_longest_pause(error))
                self._failures[url] = is_unreachable(error)
                self._report(url, error)
            else:
                self._needs_snapshot = False
                self._failures.clear()
                progress.problem = "the standby is connecting to the source"
                pause.reset()
            await asyncio.sleep(RETRY_SECONDS)
            rest = max(0, pause.seconds - RETRY_SECONDS)
            await first_of(asyncio.sleep(rest), local.until(lambda: local.is_in_takeover))

    def _has_work(self) -> bool:
        state = self._local.state
        if state.phase is Phase.PROMOTED:
            return self._local.store.alarms.has(AlarmType.CORRUPT)
        return not (state.stop_reason or state.is_paused)

    async def _choose_url(self) -> str:
        """Tries each URL once in a round, the best one first."""
        local = self._local
        urls = self._source.urls_in(local.state)
        if all(url in self._failures for url in urls):
            local.progress.is_source_unreachable = all(self._failures.values())
            self._failures.clear()
        untried = [url for url in urls if url not in self._failures]
        if len(untried) == 1 or local.is_in_takeover:
            return untried[0]
        ranks = await all_of(map(self._rank, untried))
        return untried[ranks.index(min(ranks))]

    async def _rank(self, url: str) -> tuple[bool, bool, bool]:
        """Returns a sort key for how well the member at `url` suits being followed.

        Lower is better. Work on a follower delays fewer clients than work on the leader.
        """
        is_learned = url not in self._source.urls
        with contextlib.suppress(*TRANSIENT_ERRORS):
            async with asyncio.timeout(_CHOICE_SECONDS):
                found = await probe(self._source, url)
            is_source = found.cluster_id and self._local.state.source_id in (0, found.cluster_id)
            if is_source and not found.is_learner:
                return False, found.is_leader, is_learned
        return True, True, is_learned

    async def _attempt(self, url: str) -> None:
        local = self._local
        if not local.store.is_standby:
            await self._become_standby(url)
        try:
            async with self._source.connect(url) as connection:
                await StandbySession(local, connection).run(needs_snapshot=self._needs_snapshot)
        except WatchRevoked:
            pass  # The next attempt logs in, and reports it if that fails.
        except Diverged as error:
            if isinstance(error, Replaced) and await self._may_be_intact_elsewhere(url, error):
                raise Interrupted("this member of the source has lost data") from None
            await stop_following(local, error)
        except CallFailed as error:
            if is_denial(error):
                # The fence can no longer be checked.
                await abort(local, f"{ACCOUNTS_CHANGED}: the standby's own login fails ({error})")
            raise

    async def _may_be_intact_elsewhere(self, url: str, error: Replaced) -> bool:
        """Returns whether another member than the one at `url` may still have the source's data.

        One reinstalled member is no reason to stop. Members that cannot be reached are waited for
        only if this one has another cluster ID. With the same ID, it might pass the copy's revision
        meanwhile.
        """
        for other in self._source.urls_in(self._local.state):
            if other == url:
                continue
            try:
                async with self._source.connect(other) as connection:
                    await self._local.observe(connection)
            except Replaced:
                continue
            except CallFailed:
                if not (isinstance(error, OtherCluster) and other in self._source.urls):
                    continue
            return True
        return False

    async def _become_standby(self, url: str) -> None:
        """Turns this cluster into a standby of the source at `url`.

        A cluster with data follows only the one that has fenced it, once that serves.
        """
        local = self._local
        fences = local.store.alarms.members(AlarmType.CORRUPT)
        if not fences:
            await local.propose(commands.SetState(StandbyState(serial=1)))
            return
        async with self._source.connect(url) as connection:
            source_id = (await connection.header()).cluster_id
        fence = next(
            (raised_fence for raised_fence in fences if is_fence_of(source_id, raised_fence)), None
        )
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
        if reason != previous or now() - logged_at > _LOG_INTERVAL_SECONDS:
            self._logged[url] = reason, now()
            log.warning("cannot follow", source=url, cause=reason, exc_info=not is_expected)


def _longest_pause(error: Exception) -> float:
    cause = error.__cause__ if isinstance(error, CallFailed) else None
    if isinstance(cause, OSError) and not isinstance(cause, ssl.SSLError):
        return RETRY_SECONDS  # No connection was made, so the attempt cost the source nothing.
    if isinstance(error, CallFailed | Interrupted | ReplicaError):
        return MAX_LOGIN_RETRY_SECONDS
    return MAX_SNAPSHOT_RETRY_SECONDS


async def stop_following(local: LocalCopy, error: Diverged) -> None:
    keys = tuple(key[:_MAX_NAMED_KEY_BYTES] for key in error.keys[:MAX_NAMED_KEYS])
    log.error("the standby stops following, and keeps its data", cause=str(error), keys=repr(keys))
    await abort(local, str(error))
    await local.update(stop_reason=str(error), different_keys=keys)


def describe(error: Exception) -> str:
    if isinstance(error, OSError):
        return error.strerror or str(error) or "timed out"
    text = str(error)
    if isinstance(error, CallFailed) and error.code == Code.UNIMPLEMENTED:
        return f"{text}; the source must be etcd 3.4 or later, or vard_http"
    if is_denial(error):
        return f"{text}; --standby-user or --standby-cert must name a user with the root role"
    return text
