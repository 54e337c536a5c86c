"""This module enforces --quota-backend-bytes on the v3 store.

A member that exceeds its quota raises the NOSPACE alarm. The alarm goes through the Raft log, so it
stops writes on all members.
"""

import contextlib

from vard_http.replica import ServerReplica
from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.errors import StatusError
from vard_http.v3.mvcc.validation import added_bytes
from vard_http.v3.pb.messages import AlarmAction, AlarmRequest, AlarmType
from vard_http.v3.pb.protobuf import Message
from vard_http.v3.services.proposals import Proposer


class SpaceQuota:
    """Rejects writes that would exceed the quota, and raises the NOSPACE alarm."""

    def __init__(self, replica: ServerReplica, proposer: Proposer, quota_bytes: int) -> None:
        self._replica = replica
        self._proposer = proposer
        self._quota_bytes = quota_bytes
        self._alarm_in_flight = False
        self._last_size = replica.v3.store.size

    def check_request(self, request: Message) -> None:
        """Raises StatusError if there is no space for what `request` would add."""
        size = added_bytes(request)
        if not size:
            return
        if self._replica.quota.rejects(size):
            # The replica has its own limits, such as free disk space. They raise no alarm.
            raise errors.NO_SPACE.error()
        if self._replica.v3.store.size + size > self._quota_bytes:
            self._raise_alarm()
            raise errors.NO_SPACE.error()

    def check_growth(self) -> None:
        """Raises the alarm if the store is over the quota and has grown since the last call.

        This catches writes that entered the log through other members.
        """
        size = self._replica.v3.store.size
        has_grown = size > self._last_size
        self._last_size = size
        if has_grown and size > self._quota_bytes:
            self._raise_alarm()

    def _raise_alarm(self) -> None:
        if self._alarm_in_flight:
            return

        def done(_: object) -> None:
            self._alarm_in_flight = False

        request = AlarmRequest(
            action=AlarmAction.ACTIVATE, memberID=self._replica.me, alarm=AlarmType.NOSPACE
        )
        with contextlib.suppress(StatusError):  # An older member may not support alarms.
            self._proposer.propose(request, "", done)
            self._alarm_in_flight = True
