"""Enforces --quota-backend-bytes on the v3 store, also for the writes that are in flight.

A member that exceeds its quota raises the NOSPACE alarm. The alarm goes through the Raft log, so it
stops writes on all members. With --auto-disarm-nospace, it also disarms the alarm again.
`quota_recovery` has the other --quota-mode.

A member sees neither the writes that others have accepted nor, while it lags, the current size. So
the writes that it has in flight may take only a small share of the remaining space, and further
ones wait. Close to the quota, each member therefore writes one at a time.

The alarm stays until it is disarmed, so only an up-to-date size may raise it or reject a write. A
member's size is outdated while it lags behind the leader, and until it has subtracted what a
compaction has freed.
"""

import asyncio
import contextlib
from collections import deque
from collections.abc import Callable, Iterable
from functools import partial
from typing import Final, NamedTuple

from vard_http._api.v3.backend.proposals import Proposer, ResponseCallback
from vard_http._api.v3.backend.quota_recovery.measuring import puts_of
from vard_http._api.v3.backend.write_errors import status_of_failed_write
from vard_http._api.v3.rpc.calls import Call
from vard_http._protobuf.messages import (
    AlarmAction,
    AlarmRequest,
    AlarmType,
    LeaseGrantRequest,
    TxnRequest,
)
from vard_http._protobuf.protobuf import Message, encode
from vard_http._replica import ReplicaError, ServerReplica
from vard_http._replica.callbacks import run_callback
from vard_http._replica.write_limits import DISARM_LEVEL, FULL_LEVEL, Verdict, judge_write
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.bulk_writes import BulkWrite, Fit
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.growth import (
    ACCOUNT_ADDITIONS,
    account_bytes,
    copied_bytes,
    copied_keys,
)
from vard_http._statemachine.mvcc.log.apply import SWEEP_SLICE_ROWS
from vard_http._statemachine.mvcc.log.commands import Outcome
from vard_http._statemachine.mvcc.validation import added_bytes
from vard_http._util import gateway_keys
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import index_bytes
from vard_http._util.sizes import MAX_ACCOUNT_BYTES

log = Logger("quota")

IN_FLIGHT_DIVISOR: Final = 16
"""One member's writes in flight may take 1/16 of the remaining space, or be a single write."""

_ACCOUNT_TOO_LARGE: Final = errors.Status(
    errors.INVALID_ARGUMENT, f"etcdserver: a user or role may have {MAX_ACCOUNT_BYTES >> 20} MiB"
)

DecisionCallback = Callable[[StatusError | None], None]


class _WaitingWrite(NamedTuple):
    number: int
    deadline: float
    request: Message
    done: DecisionCallback


class SpaceQuota:
    """Delays or rejects writes that could exceed the quota, and raises the NOSPACE alarm."""

    _UNPACED_BYTES = 0
    """A write up to this size does not count as in flight, and waits for none that does."""

    def __init__(
        self, replica: ServerReplica, proposer: Proposer, quota_bytes: int, max_value_bytes: int
    ) -> None:
        self._replica = replica
        self._proposer = proposer
        self._quota_bytes = quota_bytes
        self._max_value_bytes = max_value_bytes
        settings = replica.settings
        self._checks_memory = replica.key_memory.is_enforced and not settings.recovers_from_quota
        """The other quota mode has a finer policy for the same limit."""
        self._in_flight_bytes = 0
        self._waiting: deque[_WaitingWrite] = deque()
        self._has_waiting = False
        self._last_number = 0
        self._confirmation: asyncio.Task[None] | None = None
        self._admitted: Message | None = None
        """`has_space` accepts this request while its callback runs, although others wait."""
        self._alarm_in_flight = False
        self._rejected_before_alarm: list[DecisionCallback] = []
        """These wait for the alarm's entry, so that a client which is rejected finds the alarm."""
        self._last_size = replica.mvcc.size
        self._has_grown = False
        """True from when the store grows beyond the quota until that has been checked."""
        self._growth_check: asyncio.Task[None] | None = None
        self._rejected_bytes = 0
        """The alarm stays until a write of this size, like the one that raised it, would fit."""

    def close(self) -> None:
        for task in (self._confirmation, self._growth_check):
            if task is not None:
                task.cancel()

    def tick(self) -> None:
        """Raises or disarms the alarm, as the store's size requires.

        It must be called a few times a second.
        """
        self.check_growth()
        self.disarm_if_possible()

    def has_space(self, request: Message) -> bool:
        """Returns whether `request` may be proposed at once. If not, `confirm_space` must decide.

        Raises StatusError if the disk lacks the space, or the memory for a new key. Neither raises
        an alarm.
        """
        size = added_bytes(request)
        if not size:
            return True
        if self._checks_memory and not self._replica.key_memory.admits(size):
            self._reject_new_keys(request)
        if not self._allows(request, size):
            return False
        copies = len(copied_keys(request))
        disk = self._replica.quota
        max_size = size + copies * self._max_value_bytes
        must_wait = max_size > self._UNPACED_BYTES and (
            self._has_waiting or not self._fits_in_flight(max_size)
        )
        if must_wait and request is not self._admitted and not disk.disk_full:
            return False
        if copies:
            size = self._current_growth(request)
        if disk.rejects_for_disk(size):
            raise errors.NO_SPACE.error()
        return True

    def confirm_space(self, request: Message, done: DecisionCallback) -> None:
        """Calls `done` with None when it is this request's turn and it fits, or else with an error.

        `done` has to propose the request before it returns. One that does not fit raises the alarm.
        """
        replica = self._replica
        deadline = replica.clock.monotonic() + replica.settings.request_timeout
        self._last_number += 1
        self._waiting.append(_WaitingWrite(self._last_number, deadline, request, done))
        self._has_waiting = True
        self._decide_waiting()

    def propose(
        self,
        request: Message,
        peer: str,
        done: ResponseCallback,
        user: str = "",
        call: Call | None = None,
    ) -> None:
        """Works like `Proposer.propose`, and counts the write as in flight until its outcome."""
        if type(request) in ACCOUNT_ADDITIONS:
            self._check_account(request)
        size = self._max_growth(request)
        if size > self._UNPACED_BYTES:
            self._proposer.propose(request, peer, partial(self._end_write, size, done), user, call)
            self._in_flight_bytes += size
        else:
            self._proposer.propose(request, peer, done, user, call)

    async def fit(self, prefix: bytes, writes: BulkWrite) -> Fit:
        """Predicts whether many writes below `prefix` would all be accepted."""
        await self._update_size()  # Without a leader, the first of them fails anyway.
        new_keys = index_bytes(writes.new_keys, writes.new_key_bytes, leases=0)
        if self._checks_memory and not self._replica.key_memory.has_room_for(new_keys):
            return Fit.EXCEEDS_MEMORY
        store = self._replica.mvcc
        excess = store.size + writes.added - self._quota_bytes
        if excess <= 0:
            return Fit.FITS
        obsolete = store.revisions.obsolete
        freed = obsolete.readable_bytes - obsolete.bytes_after(store.revisions.revision)
        return Fit.NEEDS_COMPACTION if excess <= freed else Fit.EXCEEDS_QUOTA

    def _reject_new_keys(self, request: Message) -> None:
        """Raises StatusError if a write creates a key, unless it is a Txn that also deletes.

        Leases are granted for longer, because an update of an existing key may need a new one.
        """
        if isinstance(request, LeaseGrantRequest) and not self._replica.key_memory.admits_updates:
            raise errors.NO_SPACE.error()
        if isinstance(request, TxnRequest) and any(
            operation.request_delete_range for operation in request.success
        ):
            return
        puts = puts_of(self._replica.mvcc.revisions, request)
        if not all(put.old_size or put.key.endswith(gateway_keys.OWN_KEYS) for put in puts):
            raise errors.NO_SPACE.error()

    def _check_account(self, request: Message) -> None:
        """Raises StatusError if a change makes an account too large, or does not fit on the disk.

        As in etcd, the quota stops no change of users and roles. But they must be storable.
        """
        size = len(encode(request))
        if account_bytes(self._replica.mvcc.auth, request) + size > MAX_ACCOUNT_BYTES:
            raise _ACCOUNT_TOO_LARGE.error()
        if self._replica.quota.rejects_for_disk(size):
            raise errors.NO_SPACE.error()

    def _end_write(self, size: int, done: ResponseCallback, outcome: Outcome) -> None:
        self._in_flight_bytes -= size
        if self._has_waiting:
            self._decide_waiting()
        done(outcome)

    def _max_growth(self, request: Message) -> int:
        """Returns the most bytes that `request` can add to the store.

        It allows for copied values of any size, since an earlier write may still replace them.
        """
        return added_bytes(request) + len(copied_keys(request)) * self._max_value_bytes

    def _current_growth(self, request: Message) -> int:
        return added_bytes(request) + copied_bytes(self._replica.mvcc.revisions, request)

    def _allows(self, request: Message, size: int) -> bool:
        """Returns whether the quota mode allows a write, regardless of what is in flight."""
        return True

    def _remaining_bytes(self) -> int:
        return self._quota_bytes - self._replica.mvcc.size

    def _fits_in_flight(self, size: int) -> bool:
        remaining = min(self._remaining_bytes(), self._replica.quota.disk_room_bytes)
        return (self._in_flight_bytes + size) * IN_FLIGHT_DIVISOR <= remaining

    def _decide_waiting(self) -> None:
        self._decide_in_order(0, None)

    def _decide_in_order(self, confirmed: int, error: ReplicaError | None) -> None:
        """Decides on waiting writes in order, as far as that is possible now.

        For those up to the number `confirmed`, the size is up to date, or `error` says why not.
        """
        replica = self._replica
        while self._waiting:
            write = self._waiting[0]
            if error is not None and write.number <= confirmed:
                rejection: StatusError | None = status_of_failed_write(replica, error)
            elif replica.clock.monotonic() > write.deadline:
                rejection = errors.TIMED_OUT.error()
            elif self._fits_in_flight(self._max_growth(write.request)):
                rejection = None
            elif self._in_flight_bytes or self._confirmation is not None:
                return
            elif write.number <= confirmed:
                rejection = self._check_alone(write.request)
            else:
                self._confirmation = asyncio.create_task(self._confirm_size(self._last_number))
                return
            self._waiting.popleft()
            self._has_waiting = bool(self._waiting)
            self._conclude(write.request, write.done, rejection)

    def _conclude(
        self, request: Message, done: DecisionCallback, rejection: StatusError | None
    ) -> None:
        is_raising = self._alarm_in_flight and not self._replica.mvcc.alarms.has(AlarmType.NOSPACE)
        if rejection is not None and rejection.status == errors.NO_SPACE and is_raising:
            self._rejected_before_alarm.append(done)
            return
        self._admitted = request
        run_callback(done, rejection)
        self._admitted = None

    async def _confirm_size(self, confirmed: int) -> None:
        error = await self._update_size()
        self._confirmation = None
        self._decide_in_order(confirmed, error)

    def _check_alone(self, request: Message) -> StatusError | None:
        """Decides by the up-to-date size, while this member has no write in flight."""
        size = self._current_growth(request)
        if self._fits(size):
            return None
        # A write that can never fit must not keep the alarm raised forever.
        self._rejected_bytes = min(size, self._quota_bytes // 2)
        self._raise_alarm()
        return errors.NO_SPACE.error()

    def _fits(self, growth: int = 0, level: float = FULL_LEVEL) -> bool:
        size = self._replica.mvcc.size
        return judge_write(self._quota_bytes, size, growth=growth, live_level=level) is Verdict.FITS

    def check_growth(self) -> None:
        """Raises the alarm if the store has grown beyond the quota, by the up-to-date size.

        This catches writes that entered the log through other members.
        """
        size = self._replica.mvcc.size
        self._has_grown = (self._has_grown or size > self._last_size) and not self._fits()
        self._last_size = size
        if self._has_grown and self._growth_check is None:
            self._growth_check = asyncio.create_task(self._confirm_growth())

    async def _confirm_growth(self) -> None:
        error = await self._update_size()
        self._growth_check = None
        if error is not None:
            return  # The next `check_growth` tries again.
        self._has_grown = False
        if not self._fits():
            self._raise_alarm()

    async def _update_size(self) -> ReplicaError | None:
        """Brings the store's size up to date, or returns why that has failed."""
        replica = self._replica
        try:
            await replica.requests.read_barrier()
        except ReplicaError as error:
            return error.with_traceback(None)
        # The compactor would subtract these rows too, but it may be busy deleting others.
        while replica.mvcc.revisions.release_compacted(SWEEP_SLICE_ROWS):  # noqa: ASYNC110
            await asyncio.sleep(0)
        return None

    def disarm_if_possible(self) -> None:
        """With --auto-disarm-nospace, disarms this member's alarm once it has space again."""
        replica = self._replica
        store = replica.mvcc
        if not (store.alarms.raised and replica.settings.auto_disarm_nospace):
            return
        if self._fits(level=DISARM_LEVEL) and self._fits(self._rejected_bytes):
            self._disarm(store.alarms.members(AlarmType.NOSPACE))

    def _disarm(self, alarmed_members: Iterable[int]) -> None:
        """Proposes to disarm this member's NOSPACE alarm, if it is among those.

        The leader also disarms alarms that name no member, as after a removal or a restore.
        """
        replica = self._replica
        for member in sorted(alarmed_members):
            if member == replica.me or (
                replica.is_leader and member not in replica.cluster.members
            ):
                self._propose_alarm(AlarmAction.DEACTIVATE, member)

    def _raise_alarm(self) -> None:
        store = self._replica.mvcc
        if not (self._alarm_in_flight or store.alarms.has(AlarmType.NOSPACE)):
            log.warning(
                "raising the NOSPACE alarm, which stops all v3 writes until it is disarmed;"
                " with --quota-mode=recover, only the prefix that fills the store is stopped",
                stored=store.size,
                quota=self._quota_bytes,
            )
        self._propose_alarm(AlarmAction.ACTIVATE, self._replica.me)

    def _propose_alarm(self, action: AlarmAction, member: int) -> None:
        if self._alarm_in_flight:
            return

        def done(_: object) -> None:
            self._alarm_in_flight = False
            while self._rejected_before_alarm:
                run_callback(self._rejected_before_alarm.pop(0), errors.NO_SPACE.error())

        request = AlarmRequest(action=action, memberID=member, alarm=AlarmType.NOSPACE)
        with contextlib.suppress(StatusError):  # An old member record may lack alarms.
            self._proposer.propose(request, "", done)
            self._alarm_in_flight = True
