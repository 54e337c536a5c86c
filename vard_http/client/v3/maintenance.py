"""Builds the v3 calls for compaction, defragmentation, alarms and membership."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.cluster import checked_list
from vard_http.client.model import Member
from vard_http.client.requests import Call
from vard_http.client.v3.messages import rpc_call

_REWRITE_TIMEOUT_SECONDS = 600.0
"""Limits the calls that respond only after the member has worked through its whole database."""

_MEMBER_ID = re.compile(r"[0-9a-fA-F]{1,16}")


class Alarm(NamedTuple):
    """An Alarm has the ID of the member that raised it, and a kind: NOSPACE or CORRUPT."""

    member: int
    kind: str


class Status(NamedTuple):
    """A Status has a member's v3 revision, and the size of its database in bytes."""

    revision: int
    database_bytes: int


def compact(revision: int, *, physical: bool = False) -> Call[None]:
    """Discards the values that were overwritten or deleted up to `revision`.

    With `physical`, it returns only after the member has removed them from its database.
    """
    message = {"revision": revision, "physical": physical}
    call = rpc_call("kv/compaction", message, repeatable=False).returning(lambda _: None)
    return replace(call, timeout=_REWRITE_TIMEOUT_SECONDS) if physical else call


def defragment(endpoint: str) -> Call[None]:
    """Makes the member at `endpoint` return its database's free space to the file system."""
    call = rpc_call("maintenance/defragment", {}, repeatable=False).returning(lambda _: None)
    return replace(call, endpoint=endpoint, final=True, timeout=_REWRITE_TIMEOUT_SECONDS)


def status(endpoint: str | None = None) -> Call[Status]:
    """Returns the status of the member at `endpoint`, or of any member."""

    def read(response: Mapping[str, Any]) -> Status:
        return Status(int(response["header"].get("revision", 0)), int(response.get("dbSize", 0)))

    return replace(rpc_call("maintenance/status", {}).returning(read), endpoint=endpoint)


def alarms() -> Call[list[Alarm]]:
    """Returns the active alarms."""

    def read(response: Mapping[str, Any]) -> list[Alarm]:
        return [
            Alarm(int(alarm.get("memberID", 0)), alarm.get("alarm", "NONE"))
            for alarm in response.get("alarms", ())
        ]

    return rpc_call("maintenance/alarm", {"action": "GET"}).returning(read)


def disarm(alarm: Alarm) -> Call[None]:
    """Clears an alarm. The member raises it again if its cause persists."""
    message = {"action": "DEACTIVATE", "memberID": str(alarm.member), "alarm": alarm.kind}
    return rpc_call("maintenance/alarm", message).returning(lambda _: None)


def members(*, linearizable: bool = False) -> Call[list[Member]]:
    """Returns the members of the cluster. Only a `linearizable` list is certain to be current."""
    call = rpc_call("cluster/member/list", {"linearizable": True} if linearizable else {})
    return call.returning(lambda response: [_member(each) for each in response["members"]])


def leader_id() -> Call[str | None]:
    """Returns the ID of the leader that any member follows, or None during an election."""

    def read(response: Mapping[str, Any]) -> str | None:
        leader = int(response.get("leader", 0))
        return f"{leader:x}" if leader else None

    return rpc_call("maintenance/status", {}).returning(read)


def add_member(peer_urls: Sequence[str], *, learner: bool = False) -> Call[Member]:
    """Adds a member with these peer URLs, which can then be started."""
    message = {"peerURLs": checked_list(peer_urls, least=1), "isLearner": learner}
    call = _membership_change("add", message)
    return call.returning(lambda response: _member(response["member"]))


def promote_member(id: str) -> Call[None]:
    """Gives a learner its vote. The cluster rejects that until it has caught up."""
    return _membership_change("promote", {"ID": _decimal_id(id)}).returning(lambda _: None)


def update_member(id: str, peer_urls: Sequence[str]) -> Call[None]:
    """Changes a member's peer URLs. Raises ValueError if `id` is not a member ID."""
    message = {"ID": _decimal_id(id), "peerURLs": checked_list(peer_urls, least=1)}
    return _membership_change("update", message).returning(lambda _: None)


def remove_member(id: str) -> Call[None]:
    """Removes a member permanently. Raises ValueError if `id` is not a member ID."""
    return _membership_change("remove", {"ID": _decimal_id(id)}).returning(lambda _: None)


def _membership_change(verb: str, message: Mapping[str, Any]) -> Call[Mapping[str, Any]]:
    # A rejection for the quorum's sake has a status of 500 or more, but is the cluster's decision.
    return replace(rpc_call(f"cluster/member/{verb}", message, repeatable=False), final=True)


def _decimal_id(id: str) -> str:
    if not _MEMBER_ID.fullmatch(id):
        raise ValueError(f"not the id of a member: {id!r}")
    return str(int(id, 16))


def _member(message: Mapping[str, Any]) -> Member:
    return Member(
        id=f"{int(message['ID']):x}",
        name=message.get("name", ""),
        peer_urls=tuple(message.get("peerURLs", ())),
        client_urls=tuple(message.get("clientURLs", ())),
    )
