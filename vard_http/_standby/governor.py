"""Limits what the standby asks of its source. Falling behind is better than harming that.

| work | its harm | its limit |
| --- | --- | --- |
| a snapshot | fills the quota, blocks a defragmentation | `Governor.take_snapshot` |
| hashes, pages of keys, leases, roles | compete with the clients | `Governor.step` |
| a watch that is behind | is read again and again, under a lock | `backlog` |
"""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from contextlib import asynccontextmanager
from typing import Final

from vard_http._dial.grpc import CallFailed
from vard_http._standby.errors import Postponed
from vard_http._standby.headroom import Headroom, Size
from vard_http._standby.progress import Progress
from vard_http._standby.source import SourceConnection, header_of, is_unreachable
from vard_http._standby.tasks import cancel, first_of, now
from vard_http._util.backoff import Backoff
from vard_http._util.logger import Logger

log = Logger("standby")

POLL_SECONDS: Final = 0.05

REST_FACTOR: Final = 3
"""The source rests this much longer than it has worked, so a slow source gets less work."""

STALL_SECONDS: Final = 0.4
MAX_STALL_SECONDS: Final = 1.6
"""The tolerated stall doubles with each cancellation, since it may be the member's own."""

MIN_BACKOFF_SECONDS: Final = 1.0
MAX_BACKOFF_SECONDS: Final = 600.0

_MAX_STEP_REST_SECONDS: Final = 10.0
_MAX_DIALS: Final = 12


class Governor:
    """Paces the standby's work on the source, so that the source's clients do not suffer.

    Nothing waits while `is_urgent`: a fenced source is helped most by a quick takeover.
    """

    def __init__(
        self, progress: Progress, is_urgent: Callable[[], bool], *, is_enabled: bool = True
    ) -> None:
        """Starts without a backoff. Unless `is_enabled`, it only spaces out snapshots."""
        self._is_enabled = is_enabled
        self._progress = progress
        self._is_urgent = is_urgent
        self._snapshot_lock = asyncio.Lock()
        self._next_step_at = 0.0
        self._backoff = Backoff(MIN_BACKOFF_SECONDS, MAX_BACKOFF_SECONDS)
        self._stall_seconds = STALL_SECONDS

    @property
    def is_taking_snapshot(self) -> bool:
        return self._snapshot_lock.locked()

    def end_backoff(self) -> None:
        self._backoff.reset()
        self._progress.next_snapshot_at = 0.0

    @asynccontextmanager
    async def step(self, connection: SourceConnection) -> AsyncIterator[None]:
        """Paces a short piece of work. All kinds of work share one budget."""
        due = self._next_step_at
        await self._rest_until(lambda: due)
        started = now()
        yield
        worked = max(0.0, now() - started - connection.round_trip_seconds)
        rest = min(REST_FACTOR * worked, _MAX_STEP_REST_SECONDS) if self._is_enabled else 0.0
        self._next_step_at = 0.0 if self._is_urgent() else max(now(), self._next_step_at) + rest

    async def until_snapshot_is_due(self) -> None:
        await self._rest_until(lambda: self._progress.next_snapshot_at)

    async def _rest_until(self, due: Callable[[], float]) -> None:
        while (seconds := due() - now()) > 0 and not self._is_urgent():  # noqa: ASYNC110
            await asyncio.sleep(min(seconds, POLL_SECONDS))

    async def take_snapshot(
        self, connection: SourceConnection, receive: Callable[[], Coroutine[None, None, object]]
    ) -> None:
        """Runs `receive`, which uses `connection`, while that does no harm. Raises Postponed."""
        progress = self._progress
        async with self._snapshot_lock:
            await self.until_snapshot_is_due()
            progress.postponed = None
            started = now()
            self._backoff.increase()
            try:
                await (self._supervise(connection, receive) if self._is_enabled else receive())
            except Postponed as error:
                progress.postponed = Postponed(str(error), error.remedy)  # without the traceback
                log.warning("a snapshot is postponed", cause=str(error), remedy=error.remedy)
                raise
            else:
                self._backoff.reset()
                self._stall_seconds = STALL_SECONDS
            finally:
                rest = min(REST_FACTOR * (now() - started), MAX_BACKOFF_SECONDS)
                progress.next_snapshot_at = now() + max(self._backoff.seconds, rest)

    async def _supervise(
        self, connection: SourceConnection, receive: Callable[[], Coroutine[None, None, object]]
    ) -> None:
        try:
            async with _second_connection(connection) as monitor:
                check_space = _space_check(monitor, await monitor.alarm_bytes())
                await check_space()
                await first_of(receive(), _poll(check_space), self._fail_on_stall(monitor))
        except CallFailed as error:
            if not is_unreachable(error):
                raise
            raise Postponed(
                f"a snapshot of {connection.url} broke off ({error})",
                "check that member, and any limit on the duration of connections to it",
            ) from None

    async def _fail_on_stall(self, monitor: SourceConnection) -> None:
        while not await self.is_stalled(monitor):  # noqa: ASYNC110
            await asyncio.sleep(POLL_SECONDS)
        self._stall_seconds = min(2 * self._stall_seconds, MAX_STALL_SECONDS)
        raise Postponed(
            f"{monitor.url} stalled while it sent a snapshot",
            "let its defragmentation or its peak of load end",
        )

    async def is_stalled(self, connection: SourceConnection) -> bool:
        """Returns whether the member delays a read, which waits for its writes and its locks.

        A full link delays reads too, but there a later call cannot overtake them.
        """
        read = asyncio.create_task(connection.header())
        try:
            await asyncio.wait([read], timeout=self._stall_seconds)
            if not read.done():
                await connection.echo()
                await asyncio.wait([read], timeout=POLL_SECONDS)
            if not read.done():
                return True
            read.result()
            return False
        finally:
            await cancel(read)


@asynccontextmanager
async def _second_connection(first: SourceConnection) -> AsyncIterator[SourceConnection]:
    """Yields another connection to the same member, even through a load balancer."""
    member_id = header_of(await first.status()).member_id
    for _ in range(_MAX_DIALS):
        async with first.source.connect(first.url) as second:
            if header_of(await second.status()).member_id == member_id:
                yield second
                return
    raise Postponed(
        f"a snapshot cannot be supervised, because {first.url} leads to changing members",
        "list the members' own URLs in --standby-of",
    )


def _space_check(
    monitor: SourceConnection, quota_bytes: int | None
) -> Callable[[], Awaitable[None]]:
    headrooms: dict[int, Headroom] = {}  # A proxy may pass each call to another member.

    async def check() -> None:
        status = await monitor.status()
        size = Size(status.dbSize, status.dbSizeInUse or status.dbSize)
        headroom = headrooms.setdefault(header_of(status).member_id, Headroom(size, quota_bytes))
        if headroom.allows(now(), size):
            return
        if quota_bytes:
            raise Postponed(
                f"a snapshot would bring {monitor.url} too close to its quota",
                "raise the source's --quota-backend-bytes, compact and defragment it, or wait for"
                " fewer writes",
            )
        raise Postponed(
            f"a snapshot makes {monitor.url} grow, and its quota is unknown",
            "give the standby --standby-source-quota-bytes",
        )

    return check


async def _poll(check: Callable[[], Awaitable[None]]) -> None:
    while True:
        await asyncio.sleep(POLL_SECONDS)
        await check()
