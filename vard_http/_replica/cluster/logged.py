"""Reads the members and the incarnation from the whole log, including its unapplied end.

After a restart, that end is not applied until there is a leader. Whether there may be one depends
on what it says.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from itertools import groupby
from typing import Final

from msgspec.structs import replace

from vard_http._replica.replica import Replica
from vard_http._statemachine import (
    REQUEST_NUMBER_BYTES,
    MemberRecord,
    ServerMachine,
    appliers,
    decode_change_context,
    incarnation,
)
from vard_http._statemachine.members import MEMBERS, attributes_path, with_attributes
from vard_http._statemachine.v2.command import CommandError, Set, decode
from vard_http._storage import Durable, Storage
from vard_http.raft import CONFIGURATION, NORMAL, Entry, decode_data
from vard_http.raft.incarnation import Incarnation

_INCARNATION_PREFIX: Final = appliers.encode(incarnation.KIND, b"")

_HEAD_BYTES: Final = 64
"""The path of a v2 command begins well within this many bytes of its entry."""


@dataclass
class LoggedState:
    members: dict[int, MemberRecord]
    """A member stays until its removal is committed."""
    incarnation: Incarnation | None
    """Is set only if it is known to be committed."""
    has_proposed_incarnation: bool = False
    has_old_version: bool = False
    """In the unapplied log, a member has published a version that has no incarnation IDs."""
    last_entry: tuple[int, int] = (0, 0)
    """The term and the index at which the stored log ends. Only `read_stored` sets it."""


def read_logged(replica: Replica[ServerMachine]) -> LoggedState:
    entries = replica.entries_after(max(replica.applied, replica.raft.state.log.offset))
    return _read(replica.machine, entries, replica.commit_index)


def read_stored(storage: Storage, recovered: Durable) -> LoggedState:
    """Works like `read_logged` before a replica exists, and does not load the v3 store."""
    machine = ServerMachine()
    entries = recovered.entries
    if (snapshot := recovered.snapshot) is not None:
        for kind, chunks in groupby(storage.read_snapshot(snapshot), appliers.chunk_kind):
            if not kind:
                machine.restore(chunks)
            elif kind == incarnation.KIND:
                machine.incarnation_applier.restore(map(appliers.decode_chunk, chunks))
        entries = [entry for entry in entries if entry.index > snapshot.index]
    logged = _read(machine, entries, recovered.hard_state.commit)
    if (last := entries[-1] if entries else snapshot) is not None:
        logged.last_entry = (last.term, last.index)
    return logged


def _read(machine: ServerMachine, entries: Iterable[Entry], commit_index: int) -> LoggedState:
    logged = LoggedState(dict(machine.cluster.members), machine.incarnation_applier.incarnation)
    for entry in entries:
        data = entry.data
        if entry.kind == CONFIGURATION:
            _read_change(logged.members, entry, commit_index)
        elif data.startswith(_INCARNATION_PREFIX, REQUEST_NUMBER_BYTES):
            logged.has_proposed_incarnation = True
            logged_incarnation = incarnation.decode(
                data[REQUEST_NUMBER_BYTES + len(_INCARNATION_PREFIX) :]
            )
            if logged_incarnation.index:
                logged.incarnation = logged_incarnation
        elif entry.kind == NORMAL and MEMBERS in data[:_HEAD_BYTES]:
            _read_attributes(logged, data[REQUEST_NUMBER_BYTES:])
    return logged


def _read_change(members: dict[int, MemberRecord], entry: Entry, commit_index: int) -> None:
    change = decode_data(entry.data).change
    if change.operation == "remove":
        if entry.index <= commit_index:
            members.pop(change.node, None)
    elif change.context:
        context = decode_change_context(change.context)
        member = members.get(change.node, MemberRecord(change.node, ()))
        members[change.node] = replace(member, peer_urls=context.peer_urls, learner=context.learner)


def _read_attributes(logged: LoggedState, data: bytes) -> None:
    try:
        command = decode(data)
    except CommandError:
        return  # A client's key may contain the path too, in a command of any kind.
    for member in logged.members.values():
        if isinstance(command, Set) and command.path == attributes_path(member.id):
            published = logged.members[member.id] = with_attributes(member, command.value)
            logged.has_old_version |= incarnation.KIND not in published.commands
