"""This module builds the v3 calls for compaction, defragmentation, alarms and the member list."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.model import Member
from vard_http.client.requests import Call
from vard_http.client.v3.messages import rpc_call

_REWRITE_TIMEOUT_SECONDS = 600.0
"""Limits the calls that respond only after the member has worked through its whole database."""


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


def members() -> Call[list[Member]]:
    """Returns the members of the cluster."""

    def read(response: Mapping[str, Any]) -> list[Member]:
        return [
            Member(
                id=f"{int(member['ID']):x}",
                name=member.get("name", ""),
                peer_urls=tuple(member.get("peerURLs", ())),
                client_urls=tuple(member.get("clientURLs", ())),
            )
            for member in response["members"]
        ]

    return rpc_call("cluster/member/list", {}).returning(read)
