"""Applies the v3 entries of etcd's log that its database lacks.

They go straight to the store, so none of the limits and checks of our own commands apply to them.
"""

import contextlib
import hashlib
from base64 import b64decode
from collections.abc import Sequence
from typing import Final

import bcrypt

from vard_http._backup.errors import TransferError
from vard_http._backup.etcd.apply_rules import (
    OPEN_RPCS_WARNING,
    AlarmSwitch,
    ApplyRules,
    Release,
    has_open_rpcs,
)
from vard_http._backup.etcd.messages import EtcdEntry, Header, InternalRequest
from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import AuthUserAddRequest, AuthUserChangePasswordRequest
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.mvcc import validation
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.mvcc.lease.checkpoints import Checkpoint
from vard_http._statemachine.mvcc.log import commands
from vard_http._statemachine.mvcc.store import MvccStore

_MIN_LEASE_SECONDS: Final = 2
"""With its default election timeout, etcd raises a shorter TTL to this."""

_FIRST_TO_LOG_HASHES: Final = (3, 5, 0)

_BCRYPT_COST: Final = 10

_MAX_PASSWORD_BYTES: Final = 72
"""The bcrypt of etcd 3.4 ignores further bytes, but Python's rejects them."""

_FIRST_TO_REPLAY_RANGES: Final = (3, 7, 0)
"""Earlier releases drop the Ranges of a Txn, except on the member that has its client.

The others then apply a Txn whose client was told that a Range is forbidden or compacted.
"""

_MEMBER_SHIFT: Final = 48
_MEMBER_MASK: Final = 0xFFFF
"""The ID of a request begins with the last two bytes of the ID of the member that proposed it."""

_SALT_FORMAT: Final = "$2a${cost}${digits:.21}."
"""A salt has 22 characters. Most bits of the last one must be zero, as they are in a dot."""


class V3Replay:
    """Replays the log of the member `member_id`, which one of `releases` has written."""

    def __init__(self, store: MvccStore, releases: Sequence[Release], member_id: int) -> None:
        self._store = store
        self.member_id = member_id
        self._rules = [ApplyRules(release, store) for release in sorted(releases)]
        self._may_log_hashes = max(releases) >= _FIRST_TO_LOG_HASHES
        self._drops_ranges = min(releases) < _FIRST_TO_REPLAY_RANGES

    def apply(self, entry: EtcdEntry, request: InternalRequest) -> None:
        """Applies a logged request to the v3 store, unless the store already reflects it.

        Raises ValueError for a request that etcd would not have proposed, and TransferError if the
        releases differ in whether they reject it.
        """
        store = self._store
        if entry.index <= store.applied:
            return
        if request.lease_checkpoint is not None:
            logged = request.lease_checkpoint.checkpoints
            store.checkpoint(
                [Checkpoint(checkpoint.lease, max(0, checkpoint.seconds)) for checkpoint in logged]
            )
        elif (write := request.write()) is not None:
            header = request.header or Header()
            is_own = header.id >> _MEMBER_SHIFT == self.member_id & _MEMBER_MASK
            if isinstance(write, pb.TxnRequest) and self._drops_ranges and not is_own:
                write.success = [op for op in write.success if op.request_range is None]
                write.failure = [op for op in write.failure if op.request_range is None]
            if self._is_accepted(entry, header, write):
                self._prepare(entry, header, write)
                store.revisions.by = author_of(header.username.encode(errors="surrogateescape"), "")
                # Such an error is one that etcd has too, such as that for an unknown lease.
                with contextlib.suppress(StatusError):
                    self._execute(write)
        else:
            return
        store.applied = entry.index
        store.revisions.rows.flush_excess()

    def restart(self) -> None:
        """Follows a start of etcd."""
        for rules in self._rules:
            rules.restart()

    def switch_alarm(self, switch: AlarmSwitch) -> None:
        for rules in self._rules:
            rules.switch_alarm(switch)

    def notes(self) -> list[str]:
        was_open = self._store.auth.enabled and has_open_rpcs(self._rules[0].release)
        return [f"warning: {OPEN_RPCS_WARNING}"] if was_open else []

    def _is_accepted(self, entry: EtcdEntry, header: Header, write: Message) -> bool:
        oldest, *later = self._rules
        is_accepted = oldest.accepts(header, write)
        for rules in later:
            if rules.accepts(header, write) != is_accepted:
                version = ".".join(map(str, rules.release))
                raise TransferError(
                    f"etcd {version} changed whether entry {entry.index} of the log is rejected,"
                    " and the directory does not name its release; give that to `vard-http import"
                    " --etcd-version`"
                )
        return is_accepted

    def _prepare(self, entry: EtcdEntry, header: Header, write: Message) -> None:
        """Does what our services do before they propose, and etcd only when it applies."""
        if isinstance(write, pb.TxnRequest):
            try:
                validation.check_txn_fields(write, limit=len(entry.data))
            except StatusError as error:
                raise ValueError(error.text) from error
            return
        if isinstance(write, pb.LeaseGrantRequest):
            write.TTL = max(write.TTL, _MIN_LEASE_SECONDS)
        elif isinstance(write, AuthUserAddRequest | AuthUserChangePasswordRequest):
            write.hashedPassword = self._hash_of(write, f"{header.id} {entry.index}").decode()
        commands.check_request(write)

    def _hash_of(
        self, write: AuthUserAddRequest | AuthUserChangePasswordRequest, seed: str
    ) -> bytes:
        """Returns the password hash to store for a request.

        The salt follows from `seed`, because each member's import must store the same hash.
        """
        users = self._store.auth.users
        user = write if isinstance(write, AuthUserAddRequest) else users.get(write.name)
        if user is not None and user.options is not None and user.options.no_password:
            return b""
        if self._may_log_hashes and (write.hashedPassword or not write.password):
            return b64decode(write.hashedPassword, validate=True)
        salt = _SALT_FORMAT.format(
            cost=_BCRYPT_COST, digits=hashlib.sha256(seed.encode()).hexdigest()
        )
        password = write.password.encode("utf-8", "surrogateescape")
        return bcrypt.hashpw(password[:_MAX_PASSWORD_BYTES], salt.encode())

    def _execute(self, write: Message) -> None:
        if isinstance(write, pb.AlarmRequest):
            self._change_alarm(write)
        elif isinstance(write, pb.TxnRequest):
            self._store.txn(write)
        else:
            while commands.BY_REQUEST[type(write)].apply(self._store, write) is None:
                pass  # A large deletion takes several slices.

    def _change_alarm(self, request: pb.AlarmRequest) -> None:
        raised = self._store.alarms.raised
        was_active = any(kind == request.alarm for kind, _ in raised)
        if request.action == pb.AlarmAction.ACTIVATE:
            raised.add((request.alarm, request.memberID))
        elif request.action == pb.AlarmAction.DEACTIVATE:
            raised.discard((request.alarm, request.memberID))
        if any(kind == request.alarm for kind, _ in raised) != was_active:
            self.switch_alarm(AlarmSwitch(request.alarm, not was_active))
