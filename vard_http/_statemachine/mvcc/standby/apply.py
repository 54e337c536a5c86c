"""Applies a standby's commands. They bypass alarms, auth and the quota: the source has decided.

The store's metadata may be written between two slices, with the index of the entry before. So all
that a slice other than the last does to it must be harmless to repeat.
"""

from collections.abc import Callable
from functools import partial
from itertools import groupby
from operator import attrgetter
from typing import Final

from msgspec.structs import replace

from vard_http._protobuf import messages as pb
from vard_http._protobuf.administration import Role, User
from vard_http._protobuf.protobuf import decode
from vard_http._statemachine.mvcc.keys.copying import (
    commit_staged,
    discard_staged_slice,
    stage_rows,
)
from vard_http._statemachine.mvcc.keys.rows import Row
from vard_http._statemachine.mvcc.lease.checkpoints import Checkpoint
from vard_http._statemachine.mvcc.slice_budget import Sliced
from vard_http._statemachine.mvcc.standby import commands
from vard_http._statemachine.mvcc.standby.state import Phase
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._undo.moments import STANDBY_AUTHOR, standby_author

# These two decide what an entry does, so they are part of the log format.
PLACEHOLDER_TTL_SECONDS: Final = 60
"""A lease that had ended on the source before its keys arrived gets this TTL."""
AUTHOR: Final = STANDBY_AUTHOR


def apply_standby_command(
    store: MvccStore, command: commands.Command, publish: Callable[[], None]
) -> Sliced[bool]:
    """Returns whether the command's condition held. `publish` sends `store.changes` to watchers."""
    if isinstance(command, commands.SetState):
        return _set_state(store, command)
    state = store.standby
    if state is None or not store.is_standby:
        return False
    revisions = store.revisions
    position = (revisions.revision, revisions.staged)
    match command:
        case commands.Append() if position == (command.after, 0):
            _append(store, command, publish)
        case commands.Stage() if position == (command.after, command.offset):
            _stage(store, command)
        case commands.Commit() if position == (command.after, command.count):
            yield from _commit(store, command)
        case commands.Discard():
            yield from _discard(store)
        case commands.Compact() if command.revision <= revisions.revision:
            _compact(store, command.revision)
        case commands.SetLeases():
            _set_leases(store, command)
        case commands.SetAccounts():
            users = [decode(User, user) for user in command.users]
            roles = [decode(Role, role) for role in command.roles]
            store.auth.replace(users, roles, command.revision, enabled=command.enabled)
        case commands.Promote(revisions.revision, state.serial):
            yield from _discard(store)
            if command.bump_to > revisions.revision:
                store.skip_to(command.bump_to)
            store.checkpoint([Checkpoint(each.id, 0) for each in store.leases if each.checkpoint])
            store.set_standby(replace(state, serial=state.serial + 1, phase=Phase.PROMOTED))
        case _:
            return False
    return True


def _set_state(store: MvccStore, command: commands.SetState) -> bool:
    serial = 0 if store.standby is None else store.standby.serial
    if command.state.serial != serial + 1 or command.state.phase is Phase.PROMOTED:
        return False
    if not store.is_standby:
        corrupt = pb.AlarmType.CORRUPT
        if command.fence in store.alarms.members(corrupt):
            store.alarm(pb.AlarmRequest(pb.AlarmAction.DEACTIVATE, command.fence, corrupt))
        elif serial or not store.is_empty:
            return False
    store.set_standby(command.state)
    return True


def _append(store: MvccStore, command: commands.Append, publish: Callable[[], None]) -> None:
    revisions = store.revisions
    revisions.at = command.at_ns
    revisions.by = standby_author(command.lag_ns)
    for _, changes in groupby(command.changes, attrgetter("revision")):
        # One revision may delete, put and delete the same key, so the order matters.
        for change in changes:
            if change.version:
                store.counters.puts += 1
                previous = revisions.put(change.key, change.value, change.lease)
                _move_lease(store, change.key, previous, change.lease)
            elif item := revisions.get_live(change.key):
                store.counters.deletes += 1
                store.leases.move(item.key, item.lease, 0)
                revisions.delete((item,))
        store.changes = revisions.commit()
        if store.changes:
            publish()


def _move_lease(store: MvccStore, key: bytes, old: int, new: int) -> None:
    if new and store.leases.get(new) is None:
        store.set_lease(new, PLACEHOLDER_TTL_SECONDS)
    store.leases.move(key, old, new)


def _stage(store: MvccStore, command: commands.Stage) -> None:
    revisions = store.revisions
    by = standby_author(command.lag_ns)
    rows = [
        Row(number, each.revision, each.position, not each.version, each.kv, command.at_ns, by)
        for number, each in enumerate(command.changes, revisions.next_number + revisions.staged)
    ]
    stage_rows(revisions, rows)
    store.persist_staged()


def _commit(store: MvccStore, command: commands.Commit) -> Sliced[None]:
    revisions = store.revisions
    yield from commit_staged(revisions, command.revision, partial(_move_lease, store))
    store.persist_staged()
    if command.bumped_to:
        store.set_bump(command.bumped_to)
    compacted = min(command.compacted, revisions.revision)
    if compacted > command.after:
        # The source no longer had the states in between.
        revisions.obsolete.history_start = compacted
    _compact(store, compacted)


def _discard(store: MvccStore) -> Sliced[None]:
    while store.revisions.staged:
        discard_staged_slice(store.revisions)
        store.persist_staged()
        yield


def _compact(store: MvccStore, revision: int) -> None:
    if revision > store.revisions.compacted:
        store.compact(pb.CompactionRequest(revision))


def _set_leases(store: MvccStore, command: commands.SetLeases) -> None:
    for lease_id, ttl in command.ttls.items():
        store.set_lease(lease_id, ttl)
    for lease_id in command.ended:
        lease = store.leases.get(lease_id)
        if lease is not None and not lease.keys:
            store.revoke(pb.LeaseRevokeRequest(lease_id))
