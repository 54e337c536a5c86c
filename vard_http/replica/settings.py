"""What a replica goes by: its settings, its clock, and when the next turn is due by itself."""

import asyncio
from collections.abc import Callable
from typing import Protocol

import msgspec

from vard_http import ETCD_VERSION
from vard_http.replica.snapshotter import CATCH_UP_ENTRIES


class Clock(Protocol):
    """The time a replica goes by: what the module `time` has.

    Seconds that only grow, and nanoseconds since 1970.
    """

    def monotonic(self) -> float: ...
    def time_ns(self) -> int: ...


class ReplicaSettings(msgspec.Struct, frozen=True):
    """The settings of one replica; times are seconds."""

    name: str
    client_urls: tuple[str, ...]
    snapshot_count: int
    election_timeout: float
    strict_reconfig_check: bool = True
    quota_bytes: int = 0
    data_dir: str = "."
    claimed_version: str = ETCD_VERSION
    """The etcd that clients are told."""
    catch_up_entries: int = CATCH_UP_ENTRIES

    @property
    def request_timeout(self) -> float:
        """How long a proposal or a linearizable read may take (contract 11)."""
        return 5.0 + 2 * self.election_timeout


class DeadlineTimer:
    """Calls `wake` at a deadline that moves with almost every turn.

    One that moves further away leaves the timer as it is: it wakes in vain, then is set again.
    """

    def __init__(self, clock: Clock, wake: Callable[[], None]) -> None:
        self._loop = asyncio.get_running_loop()
        self._clock = clock
        self._wake = wake
        self._timer: asyncio.TimerHandle | None = None
        self._deadline = 0.0

    def set(self, deadline: float) -> None:
        """Wake no later than at `deadline`, in monotonic() seconds."""
        if self._timer is None or deadline < self._deadline:
            self.cancel()
            self.set_if_idle(max(0.001, deadline - self._clock.monotonic()))
            self._deadline = deadline

    def set_if_idle(self, seconds: float) -> None:
        """Wake in so long, unless it is set already."""
        if self._timer is None:
            self._deadline = self._clock.monotonic() + seconds
            self._timer = self._loop.call_later(seconds, self._fire)

    def cancel(self) -> None:
        if self._timer is not None:
            self._timer.cancel()
            self._timer = None

    def _fire(self) -> None:
        self._timer = None
        self._wake()
