"""Logs and counts the failures of a member's backups, and reports their state."""

import math
from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from vard_http._api.http.metrics import family
from vard_http._backup.errors import TransferError
from vard_http._replica import ReplicaError
from vard_http._statemachine import UnsupportedByCluster
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._util.logger import Logger
from vard_http._util.units import NANOSECONDS_PER_SECOND

if TYPE_CHECKING:
    from prometheus_client import Metric

log = Logger("backup")

_EXPECTED_ERRORS: Final = (OSError, TransferError, ReplicaError, StatusError, UnsupportedByCluster)


class BackupStatus:
    """Records how the backups fare.

    It is the one source of the metrics, and through them of `vardctl check` and the web UI.
    """

    def __init__(self, address: str, interval_ns: int, *, continuous: bool) -> None:
        self.reasons: dict[str, str] = {}
        """Maps each activity whose last attempt failed to the cause."""
        self.limited_to = 0
        """The number of backups, if the disk allows fewer than --backup-keep."""
        self.foreign_files = 0
        self._address = address
        self._interval_seconds = interval_ns / NANOSECONDS_PER_SECOND
        self._is_continuous = continuous
        self._failures = 0

    def record_success(self, activity: str) -> None:
        if self.reasons.pop(activity, None):
            log.info(f"{activity} works again", directory=self._address)

    def forget_all_but(self, activity: str) -> None:
        self.reasons = {each: why for each, why in self.reasons.items() if each == activity}

    def record_failure(self, activity: str, error: Exception) -> None:
        self._failures += 1
        reason = _public_reason(error)
        # A continuous backup retries every few seconds, which would flood the log.
        if not self._is_continuous or self.reasons.get(activity) != reason:
            log.error(
                f"{activity} failed",
                directory=self._address,
                error=str(error) or reason,
                exc_info=not isinstance(error, _EXPECTED_ERRORS),
            )
        self.reasons[activity] = reason

    def metrics(self, age_ns: int | None, full_time_ns: int, full_bytes: int) -> Iterator[Metric]:
        """Yields the metrics of the backups.

        `age_ns` is that of the newest state that can be restored, if there is one.
        """
        age = math.inf if age_ns is None else max(0, age_ns) / NANOSECONDS_PER_SECOND
        full_time = full_time_ns / NANOSECONDS_PER_SECOND
        reason = next(iter(self.reasons.values()), "")
        yield family("vard_backup_age_seconds", age)
        yield family("vard_backup_continuous", self._is_continuous)
        yield family("vard_backup_last_success_timestamp_seconds", full_time)
        yield family("vard_backup_size_bytes", full_bytes)
        yield family("vard_backup_interval_seconds", self._interval_seconds)
        yield family("vard_backup_limited_to", self.limited_to)
        yield family("vard_backup_foreign_files", self.foreign_files)
        yield family("vard_backup_failures_total", self._failures)
        yield family("vard_backup_failing", {(reason,): int(bool(reason))}, "reason")


def _public_reason(error: Exception) -> str:
    """Returns the cause of a failure without any path, because /metrics needs no credentials."""
    if isinstance(error, TimeoutError):
        return "timed out"
    if isinstance(error, OSError) and error.strerror:
        return error.strerror
    return (
        (str(error) or type(error).__name__)
        if isinstance(error, _EXPECTED_ERRORS)
        else "internal error"
    )
