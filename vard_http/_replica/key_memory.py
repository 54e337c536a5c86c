"""Compares the memory that the keys of both APIs take with the member's memory limit.

A deleted v3 key stays in the index until its deletion has been compacted and swept, and for longer
if the key history keeps it. So a new key must fit twice: beside the live keys, and under a higher
limit beside the live and the deleted ones. `write_limits` has the levels.
"""

import math
from typing import Final
from weakref import WeakKeyDictionary

from vard_http._gocompat.encoding import KEYS_PREFIX
from vard_http._replica.settings import ReplicaSettings
from vard_http._replica.write_limits import (
    FULL_LEVEL,
    HELD_APPLY_LEVEL,
    HELD_LEVEL,
    HELD_LOCK_LEVEL,
    MIN_DELETED_SHARE,
    RESERVE_LEVEL,
    Verdict,
    judge_write,
    room_beside_deleted,
)
from vard_http._statemachine import Machine, ServerMachine
from vard_http._statemachine.mvcc.keys.revisions import Revisions
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.mvcc.store import MvccStore
from vard_http._statemachine.v2 import (
    Command,
    Create,
    Directory,
    Node,
    Store,
    Sync,
    added_bytes,
)
from vard_http._statemachine.v2.tree import NODE_BYTES
from vard_http._util.logger import Logger
from vard_http._util.memory_limit import MemoryLimit, index_bytes, tree_bytes

log = Logger("quota")

NO_MEMORY: Final = (
    b"etcdserver: the memory for keys is full: delete keys, or raise the memory limit"
)

_AMPLE_BYTES: Final = 512 << 20
"""Applying entries cannot add this much to the keys between two calls of `record_peak`."""

_MAX_CREDIT_BYTES: Final = 64 << 10
_CREDIT_DIVISOR: Final = 16


def _indexed_deleted_bytes(revisions: Revisions) -> int:
    """Returns an upper bound for the sums of deletions, as one key can be deleted many times."""
    return index_bytes(*revisions.deleted_keys, leases=0)


def _all_deleted_bytes(revisions: Revisions) -> int:
    """Works like `KeyMemory.deleted_bytes` for one store, but includes the current revision."""
    obsolete = revisions.obsolete
    readable = index_bytes(obsolete.deletion_count, obsolete.deletion_bytes, leases=0)
    unswept = index_bytes(*obsolete.unchecked_deletions, leases=0)
    deletions = readable + unswept + obsolete.protected_memory_bytes
    return min(deletions, _indexed_deleted_bytes(revisions))


class KeyMemory:
    """Decides whether new keys fit. Writes in flight count only once they are applied."""

    def __init__(self, machine: Machine, settings: ReplicaSettings) -> None:
        self.limit = MemoryLimit(
            settings.memory_limit_bytes, settings.follows_cgroup, settings.idle_bytes
        )
        self.is_enforced = bool(settings.memory_limit_bytes) or settings.follows_cgroup
        """It is false only if the operator has switched the limit off."""
        self.may_be_short = self.is_enforced
        """While this is false, v2 writes and applying entries need no check of the memory."""
        self.v2_store: Store | None = None
        """Holds the v2 keys. With --v2-data, the mirror replaces the member's own store here."""
        self._v3: list[V3Applier] = []
        if isinstance(machine, ServerMachine):
            self.v2_store = machine.store
            self._v3 = [each for each in machine.appliers if isinstance(each, V3Applier)]
        if self.is_enforced:
            for applier in self._v3:
                applier.fits_beside = self._fits_beside
        self._machine = machine
        self._credit_bytes = 0
        """Writes may add this many bytes without a new calculation."""
        self._was_full = False
        self._compacts = settings.recovers_from_quota
        self._has_refused = False
        """True from when deleted keys have stopped a write until there is room again."""
        self.downloads: WeakKeyDictionary[object, int] = WeakKeyDictionary()
        """Has the most memory that each download of a backup or snapshot can come to hold."""
        self._peak_bytes = 0
        """The most that live keys have taken in this process, which has thus room for that."""

    def record_peak(self) -> None:
        """Notes how much the live keys take. Call it about once a second."""
        if self.is_enforced:
            self._peak_bytes = max(self._peak_bytes, self.used_bytes)
            self.may_be_short = self.limit.for_keys() - self.held_bytes < _AMPLE_BYTES

    @property
    def v2_bytes(self) -> int:
        """Returns the memory of v2's keys. The list of members alone does not count."""
        store = self.v2_store
        keys = store and store.peek(KEYS_PREFIX)
        if store is None or not (isinstance(keys, Directory) and keys.children):
            return 0
        return tree_bytes(store.size, store.ttl_count)

    @property
    def used_bytes(self) -> int:
        stores = [applier.store for applier in self._v3]
        v3 = sum(index_bytes(*store.revisions.live_keys, len(store.leases)) for store in stores)
        return self.v2_bytes + v3

    @property
    def deleted_bytes(self) -> int:
        """Returns the memory of deleted v3 keys that compactions and the sweep can still free.

        The keys that the current revision has deleted count only from the next one on. No
        compaction frees them before that, so they must not stop the write that creates it.
        """
        deletions = self._compactable_bytes + self._unswept_bytes + self._history_bytes
        return min(deletions, sum(map(_indexed_deleted_bytes, self._revisions)))

    @property
    def held_bytes(self) -> int:
        return self.used_bytes + self.deleted_bytes

    @property
    def log_budget_bytes(self) -> int:
        """Returns the memory for the log, which gets a share of what keys and events leave."""
        events = self.v2_store.history.size if self.v2_store else 0
        return self.limit.for_log(self.held_bytes + events)

    @property
    def _compactable_bytes(self) -> int:
        return sum(
            index_bytes(*each.obsolete.compactable_deletions(each.revision), leases=0)
            for each in self._revisions
        )

    @property
    def _unswept_bytes(self) -> int:
        return sum(
            index_bytes(*each.obsolete.unchecked_deletions, leases=0) for each in self._revisions
        )

    @property
    def _history_bytes(self) -> int:
        """The sweep lowers this as the live keys grow, unless a long read or the disk delays it."""
        return sum(each.obsolete.protected_memory_bytes for each in self._revisions)

    @property
    def _revisions(self) -> list[Revisions]:
        return [applier.store.revisions for applier in self._v3]

    @property
    def level(self) -> float:
        """Returns the share of the memory for keys that is in use. New keys are rejected at 1.

        Deleted keys count only where they stop writes until the operator compacts.
        """
        capacity = self.limit.for_keys()
        level = self.used_bytes / capacity
        deleted = self.deleted_bytes / capacity
        if self.is_enforced and not self._compacts and deleted >= MIN_DELETED_SHARE:
            return max(level, (level + deleted) / HELD_LEVEL)
        return level

    def room_beside_deleted(self, level: float = HELD_LEVEL) -> int:
        """Returns how much new keys may take before deleted ones have to be freed, or 0."""
        return self._room_beside(self.deleted_bytes, level)

    def _room_beside(self, deleted_bytes: int, level: float) -> int:
        return room_beside_deleted(self.limit.for_keys(), self.used_bytes, deleted_bytes, level)

    def has_room_for(self, size: int) -> bool:
        """Returns whether many writes may create keys with this much memory before a compaction."""
        deleted = sum(map(_all_deleted_bytes, self._revisions))
        room = min(self.limit.for_keys() - self.used_bytes, self._room_beside(deleted, HELD_LEVEL))
        return size <= max(0, room)

    @property
    def has_room_for_download(self) -> bool:
        """Returns whether a further download may begin, which keeps v2's keys as they are now.

        The keys count twice, which covers one download. Others get half of the unused memory.
        """
        unused = max(0, self.limit.for_keys() - self.held_bytes)
        return not self.is_enforced or sum(self.downloads.values()) <= unused // 2

    def _fits_beside(self, other: MvccStore) -> bool:
        """Returns whether the keys of a store that is being received fit beside the present."""
        live = self.used_bytes + index_bytes(*other.revisions.live_keys, len(other.leases))
        deleted = sum(map(_all_deleted_bytes, [*self._revisions, other.revisions]))
        return live + deleted <= self.limit.for_keys()

    @property
    def awaits_sweep(self) -> bool:
        """Returns whether no entry may be applied until the sweep has freed deleted keys.

        Other members may have accepted the writes in it, because their sweeps are done. The only
        member of a cluster has checked each write itself, so it never waits.
        """
        may_wait = self.is_enforced and len(self._machine.cluster.members) > 1
        return may_wait and any(map(self._awaits_sweep, self._revisions))

    def _awaits_sweep(self, revisions: Revisions) -> bool:
        obsolete = revisions.obsolete
        is_sweeping = obsolete.unchecked_deletions[0] or revisions.size_includes_compacted
        if not (is_sweeping or obsolete.protected_memory_bytes):
            return False
        # Data that exceeded the limit from the start is no reason to wait until it has grown.
        peak_level = self._peak_bytes / self.limit.for_keys()
        if self.room_beside_deleted(max(HELD_APPLY_LEVEL, peak_level + MIN_DELETED_SHARE)):
            return False
        waiting = index_bytes(obsolete.deletion_count, obsolete.deletion_bytes, leases=0)
        allowed = self.limit.for_deleted_keys(self.used_bytes, waiting)
        return bool(is_sweeping) or obsolete.protected_memory_bytes > allowed

    def fits(self, live_level: float = math.inf, held_level: float = HELD_LEVEL) -> bool:
        """Returns whether a write fits. One that deleted keys stop asks for a compaction."""
        verdict = judge_write(
            self.limit.for_keys(),
            self.used_bytes,
            live_level=live_level,
            deleted=self.deleted_bytes,
            held_level=held_level,
        )
        self._has_refused |= verdict is Verdict.NEEDS_COMPACTION
        return verdict is Verdict.FITS

    def blocking_bytes(self) -> int:
        """Returns the memory of the deleted keys to compact for the writes that they have stopped.

        It is 0 until a write is stopped, because a deletion must stay readable for an undo. It is
        also 0 if the sweep will make room by itself.
        """
        if self._has_refused:
            compactable = self._compactable_bytes
            if not self._room_beside(compactable + self._history_bytes, HELD_LEVEL):
                return compactable
            self._has_refused = False
        return 0

    @property
    def admits_updates(self) -> bool:
        return self.fits(RESERVE_LEVEL, HELD_LOCK_LEVEL)

    def admits(self, size: int) -> bool:
        """Returns whether a write of `size` bytes may create keys. Ask only if `is_enforced`."""
        if size <= self._credit_bytes:
            self._credit_bytes -= size
            return True
        room = min(self.limit.for_keys() - self.used_bytes, self.room_beside_deleted())
        is_full = not self.fits(FULL_LEVEL, HELD_LEVEL)
        if is_full != self._was_full:
            self._was_full = is_full
            self._log_change()
        self._credit_bytes = max(0, min(room // _CREDIT_DIVISOR - size, _MAX_CREDIT_BYTES))
        return not is_full

    def drop_credit(self) -> None:
        """Makes the next write recalculate the room. Keys that are loaded use up no credit."""
        self._credit_bytes = 0

    def rejects(self, command: Command) -> bool:
        """Returns whether a v2 write must fail. Ask only if `is_enforced`."""
        size = added_bytes(command)
        if not size or self.admits(size):
            return False
        assert self.v2_store is not None
        assert not isinstance(command, Sync)
        old = self.v2_store.peek(command.path)
        if old is None:
            return True
        if isinstance(command, Create):
            # Any other one fails because the key exists, and locks depend on that error.
            return command.in_order
        old_size = len(command.path) + NODE_BYTES
        if isinstance(old, Node):
            old_size += len(old.value or b"")
        return size > old_size and not self.admits_updates

    def _log_change(self) -> None:
        if self._was_full:
            log.warning(
                "the memory for keys is full: rejecting new keys",
                limit=self.limit.limit_bytes,
                live=self.used_bytes,
                deleted=self.deleted_bytes,
            )
        else:
            log.info("the memory for keys has room again: accepting new keys")
