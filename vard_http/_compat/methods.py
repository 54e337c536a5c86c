"""Methods and properties of earlier releases, which old_methods.py adds to their classes.

This module is loaded together with those classes, so it imports the others only when it is used.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import wraps
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from vard_http._apis.web.request import Response
    from vard_http._compat.legacy.demand import Demand
    from vard_http._features.monitoring.reports.peers import PartCollector
    from vard_http._member.replica.cluster.admission import Admission
    from vard_http._member.statemachine.mvcc.keys.revisions import Revisions
    from vard_http._member.statemachine.mvcc.keys.rows import Row
    from vard_http._member.statemachine.mvcc.log.apply import V3Applier
    from vard_http._programs.ctl.apis.keyspace import Keyspace, Moment
    from vard_http._server.member import Member
    from vard_http.raft import Change


async def close_nothing(self: object) -> None:
    """Does nothing, because the replica closes the connections to peers."""


async def confirm_part(self: PartCollector, body: bytes) -> Response:
    """Serves CONFIRM_PATH, as `PeerHandler` does."""
    from vard_http._apis.httpapi.peers import confirm

    return await confirm(self._service.replica, body)


def set_exclusive(self: object, is_exclusive: bool) -> None:
    """Does nothing, because the scheduler decides by itself."""


def value_before(self: Revisions, row: Row) -> bytes | None:
    """Returns the KeyValue of `Revisions.previous`, if any."""
    from vard_http._member.statemachine.mvcc.keys.stamps import is_deletion

    if row.revision <= self.compacted:
        return None
    stamp = self.previous(row)
    return None if is_deletion(stamp) else self.kv(stamp)


def values_at(self: Keyspace, key: str, moment: Moment) -> dict[bytes, bytes | None]:
    """Returns only the values of `Keyspace.past`."""
    return self.past(key, moment).values()


def _is_sweep_blocked(self: V3Applier) -> bool:
    """Returns whether a snapshot, a hash or a long read still needs compacted rows."""
    revisions = self.store.revisions
    compacted = revisions.compacted
    return bool(self._sweep_holds) or revisions.readers.oldest(compacted) < compacted


def _grpc_urls(self: Member) -> list[str]:
    """Returns the URLs that serve nothing but gRPC, or else `client_urls`."""
    from vard_http._member.net.listeners import bound_urls

    return bound_urls(self.sockets["grpc"] or self.sockets["client"])


def _demand(self: object) -> Demand:
    """Returns a demand that says nothing, because members now exchange their usage."""
    from vard_http._compat.legacy.demand import Demand

    return Demand()


demand = property(_demand)
grpc_urls = property(_grpc_urls)
is_sweep_blocked = property(_is_sweep_blocked)


def check_disks(self: Admission, change: Change) -> None:
    """Raises MembershipError if the leader knows already that `change` would cost the quorum."""
    from vard_http._member.replica.cluster.quorum_rule import request_of
    from vard_http._member.replica.errors import MembershipError

    verdict = self.quorum_check.judge(request_of(change, is_strict=self._is_strict))
    if verdict is not None and verdict.rejection:
        raise MembershipError(verdict.rejection)


def accept_progress_of_0_10(construct: Callable[..., None]) -> Callable[..., None]:
    """Wraps the constructor of Progress, whose arguments 0.10.0 ordered differently from the 13th.

    Their types tell the two orders apart: there a status and a flag, otherwise a snapshot and a
    number.
    """
    from vard_http.raft.messages import FollowerStatus

    common = 12
    names = (
        *("status", "needs_heartbeat", "hint_term", "snapshot", "chunk", "chunk_end"),
        *("last_chunk_sent", "sent_at", "chunks_sent"),
    )

    @wraps(construct)
    def accept_both(self: object, *arguments: object, **named: object) -> None:
        later = arguments[common:]
        is_old = any(isinstance(each, FollowerStatus | bool) for each in later[:2])
        if is_old or (later == (None,) and "snapshot" in named):
            construct(self, *arguments[:common], **dict(zip(names, later, strict=False)), **named)
        else:
            construct(self, *arguments, **named)

    return accept_both
