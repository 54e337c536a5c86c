"""`OwnKey`, the key with a TTL that a lock, an election or `keep` writes, refreshes and deletes."""

import asyncio
import contextlib
import math
from collections.abc import Callable, Sequence
from functools import partial
from typing import Final

from vard_http._util import system
from vard_http.client import errors
from vard_http.client._error_texts import ErrorText
from vard_http.client.key_api import KeyApi, Lease
from vard_http.client.transport.exchange import Operation, Pause, Runner, awaiting
from vard_http.client.transport.scheduling import REFRESHES_PER_TTL, Timing

RETRY_SECONDS: Final = 0.2

_IN_FLIGHT_SECONDS: Final = 1.0
"""A member that works has put a write into its log this long after it was sent."""


def now() -> float:
    """Returns the seconds on a clock that, like the server's TTLs, runs during a suspend."""
    return system.seconds_since_boot()


def is_temporary(error: errors.ClientError) -> bool:
    """Returns whether no member has responded, or the cluster is overloaded."""
    return isinstance(error, errors.ClusterUnavailable) or ErrorText.OVERLOADED.matches(error)


class OwnKey:
    """Sends the requests about one key of this client, and knows how long the key will exist.

    `timeout` is the client's timeout for one request.
    """

    def __init__(
        self,
        key_api: KeyApi,
        name: str,
        lease: Lease,
        timeout: float,
        clock: Callable[[], float] = now,
    ) -> None:
        self.name = name
        self.lease = lease
        self.refreshed_at = clock()
        """The key's TTL began at this time or later."""
        self.is_removed = False
        self._key_api = key_api
        self._timeout = timeout
        self._clock = clock
        self._priority = clock()
        """Older keys go first, so that a client with many finishes what it has begun."""
        self._was_written = False
        self._writes_in_flight = 0
        self._in_flight_until = -math.inf
        """Until then, a write that got no response may still create the key."""

    @property
    def valid_until(self) -> float:
        """Returns the time until which the key exists, unless another client deletes it.

        We count the TTL from sending a request and the server from receiving it, so this is safe.
        """
        return self.refreshed_at + self.lease.ttl

    @property
    def refresh_due(self) -> float:
        return self.refreshed_at + self.lease.ttl / REFRESHES_PER_TTL

    @property
    def timing(self) -> Timing:
        return self._key_api.scheduler.timing(self.lease.ttl, self._timeout)

    def ask[T](self, start: Callable[[], Operation[T]]) -> Operation[T]:
        """Runs the operation that `start` makes, at further members too if the first is slow."""
        scheduler = self._key_api.scheduler
        return awaiting(lambda run: scheduler.request(run, start, self.timing, self._priority))

    def write[T](self, start: Callable[[], Operation[T]]) -> Operation[T]:
        """Works like `ask` for an operation that may create the key."""
        return self.ask(partial(self._write, start))

    def refresh(self, within: float | None = None) -> Operation[int]:
        """Resets the TTL, and returns the index at which the key was created.

        It waits for `within` seconds, or else for a TTL. Raises KeyNotFound and other ClientErrors.
        """
        sent_at, result = yield from awaiting(partial(self._send_refresh, within))
        if isinstance(result, errors.ClientError):
            raise result
        self.refreshed_at = sent_at
        return result

    def remove(self) -> Operation[None]:
        """Deletes the key if it was written. If that fails, the key expires with its TTL.

        Others are waiting for the deletion, so it is repeated once if it is interrupted.
        """
        self.is_removed = True
        if not self._was_written:
            return
        if self._writes_in_flight:
            self._expect_late_write()
        with contextlib.suppress(errors.ClientError):
            try:
                yield from self._delete()
            except GeneratorExit, errors.ClientError:
                raise
            except BaseException:  # Ctrl-C or a cancellation
                with contextlib.suppress(errors.ClientError):
                    yield from self._delete()
                raise

    def _delete(self) -> Operation[None]:
        """Deletes the key, and tries again while a write that is in flight may yet create it.

        The deletion takes another connection, so it can arrive before that write. This concerns
        only v2: in v3, a write fails once its lease is revoked.
        """
        while True:
            is_last_attempt = self._clock() >= self._in_flight_until
            try:
                return (yield from self.ask(partial(self._key_api.remove, self.name, self.lease)))
            except errors.KeyNotFound:
                if is_last_attempt:
                    return
            yield Pause(RETRY_SECONDS)

    def _write[T](self, start: Callable[[], Operation[T]]) -> Operation[T]:
        if not self._was_written:
            self._was_written = True
            self.refreshed_at = self._clock()  # A later write may find an older key or lease.
        self._writes_in_flight += 1
        try:
            return (yield from start())
        except errors.ClusterUnavailable, asyncio.CancelledError:
            self._expect_late_write()
            raise
        finally:
            self._writes_in_flight -= 1

    def _expect_late_write(self) -> None:
        self._in_flight_until = self._clock() + _IN_FLIGHT_SECONDS

    async def _send_refresh(
        self, within: float | None, run: Runner
    ) -> tuple[float, int | errors.ClientError]:
        ttl = self.lease.ttl
        timing = Timing(self.timing.delay, ttl)
        try:
            async with asyncio.timeout(within):
                return await self._key_api.scheduler.refresh(
                    run, self._refresh_all, self, timing, ttl
                )
        except TimeoutError:
            endpoint = self._key_api.endpoints.order()[0]
            raise errors.ClusterUnavailable({endpoint: "timed out"}) from None

    def _refresh_all(
        self, keys: Sequence[OwnKey]
    ) -> Operation[Sequence[tuple[float, int | errors.ClientError]]]:
        """Refreshes a batch, and returns each key's result with the time of sending."""
        sent_at = self._clock()
        results = yield from self._key_api.refresh([(key.name, key.lease) for key in keys])
        return [(sent_at, result) for result in results]
