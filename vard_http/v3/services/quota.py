"""This module enforces --quota-backend-bytes on the v3 store.

A member that exceeds its quota raises the NOSPACE alarm. The alarm goes through the Raft log, so it
stops writes on all members. With --auto-disarm-nospace, it also disarms the alarm again.

The alarm stays until it is disarmed, so only an up-to-date size may raise it or reject a write. A
member's size is outdated while it lags behind the leader, and until it has subtracted what a
compaction has freed.
"""

import contextlib
from collections.abc import Callable
from functools import partial
from typing import Final

from vard_http.replica import ReplicaError, ServerReplica
from vard_http.replica.callbacks import run_callback
from vard_http.replica.reads import ReadCallback
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.apply import SWEEP_SLICE_ROWS
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.validation import added_bytes
from vard_http.v3.pb.messages import AlarmAction, AlarmRequest, AlarmType
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.services.proposals import Proposer
from vard_http.v3.services.write_errors import status_of_failed_write

DISARM_BELOW_FRACTION: Final = 0.9
"""The alarm is disarmed only below this share of the quota, so that it does not flap."""


class SpaceQuota:
    """Rejects writes that would exceed the quota, and raises the NOSPACE alarm."""

    def __init__(self, replica: ServerReplica, proposer: Proposer, quota_bytes: int) -> None:
        self._replica = replica
        self._proposer = proposer
        self._quota_bytes = quota_bytes
        self._alarm_in_flight = False
        self._last_size = replica.v3.store.size
        self._has_grown = False
        """This is true from when the store grows beyond the quota until that has been checked."""
        self._is_checking_growth = False
        self._rejected_bytes = 0
        """The alarm stays until a write of this size, like the one that raised it, would fit."""

    def has_space(self, request: Message) -> bool:
        """Returns whether `request` fits by the local size. If not, `confirm_space` must decide.

        Raises StatusError if it exceeds the replica's own limits, such as free disk space. These
        raise no alarm.
        """
        size = added_bytes(request)
        if not size:
            return True
        if self._replica.quota.rejects(size):
            raise errors.NO_SPACE.error()
        return self._replica.v3.store.size + size <= self._quota_bytes

    def confirm_space(self, request: Message, done: Callable[[StatusError | None], None]) -> None:
        """Calls `done` with None if `request` fits by the up-to-date size, or else with an error.

        A request that does not fit raises the alarm.
        """

        def decide(error: ReplicaError | None) -> None:
            size = added_bytes(request)
            if error is not None:
                done(status_of_failed_write(self._replica, error))
            elif self._replica.v3.store.size + size <= self._quota_bytes:
                done(None)
            else:
                # A write that can never fit must not keep the alarm raised forever.
                self._rejected_bytes = min(size, self._quota_bytes // 2)
                self._raise_alarm()
                done(errors.NO_SPACE.error())

        self._update_size(decide)

    def check_growth(self) -> None:
        """Raises the alarm if the store has grown beyond the quota, by the up-to-date size.

        This catches writes that entered the log through other members.
        """
        size = self._replica.v3.store.size
        self._has_grown = size > self._quota_bytes and (self._has_grown or size > self._last_size)
        self._last_size = size
        if self._has_grown and not self._is_checking_growth:
            self._is_checking_growth = True
            self._update_size(self._finish_growth_check)

    def _finish_growth_check(self, error: ReplicaError | None) -> None:
        self._is_checking_growth = False
        if error is not None:
            return  # The next `check_growth` tries again.
        self._has_grown = False
        if self._replica.v3.store.size > self._quota_bytes:
            self._raise_alarm()

    def _update_size(self, done: ReadCallback) -> None:
        """Calls `done` with None once the store's size is up to date, or with an error."""
        self._replica.read(partial(self._subtract_compacted, done))

    def _subtract_compacted(self, done: ReadCallback, error: ReplicaError | None) -> None:
        """Subtracts compacted rows in slices, because the compactor may be busy deleting others."""
        replica = self._replica
        revisions = replica.v3.store.revisions
        if error is None and revisions.size_includes_compacted:
            if not replica.is_writing:
                revisions.release_compacted(SWEEP_SLICE_ROWS)
            replica.when_free(partial(self._subtract_compacted, done))
        else:
            run_callback(done, error)

    def disarm_if_possible(self) -> None:
        """With --auto-disarm-nospace, disarms this member's alarm once it has space again.

        The leader also disarms alarms that name no member, as after a removal or a restore.
        """
        replica = self._replica
        store = replica.v3.store
        if not (store.alarms.raised and replica.settings.auto_disarm_nospace):
            return
        if store.size > self._quota_bytes * DISARM_BELOW_FRACTION:
            return
        if store.size + self._rejected_bytes > self._quota_bytes:
            return
        for member in sorted(store.alarms.members(AlarmType.NOSPACE)):
            if member == replica.me or (
                replica.is_leader and member not in replica.cluster.members
            ):
                self._propose_alarm(AlarmAction.DEACTIVATE, member)

    def _raise_alarm(self) -> None:
        self._propose_alarm(AlarmAction.ACTIVATE, self._replica.me)

    def _propose_alarm(self, action: AlarmAction, member: int) -> None:
        if self._alarm_in_flight:
            return

        def done(_: object) -> None:
            self._alarm_in_flight = False

        request = AlarmRequest(action=action, memberID=member, alarm=AlarmType.NOSPACE)
        with contextlib.suppress(StatusError):  # An older member may not support alarms.
            self._proposer.propose(request, "", done)
            self._alarm_in_flight = True
