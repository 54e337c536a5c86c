"""Compares the memory that the keys of both APIs take with the member's memory limit."""

from typing import Final

from vard_http._base.gocompat.encoding import KEYS_PREFIX
from vard_http._base.util.logger import Logger
from vard_http._base.util.memory_limit import MemoryLimit, index_bytes, tree_bytes
from vard_http._member.replica.settings import ReplicaSettings
from vard_http._member.statemachine import Machine, ServerMachine
from vard_http._member.statemachine.mvcc.log.apply import V3Applier
from vard_http._member.statemachine.v2 import (
    Command,
    Create,
    Directory,
    Node,
    Store,
    Sync,
    added_bytes,
)
from vard_http._member.statemachine.v2.tree import NODE_BYTES

log = Logger("quota")

NO_MEMORY: Final = (
    b"etcdserver: the memory for keys is full: delete keys, or raise --memory-limit-bytes"
)

_UPDATE_LEVEL: Final = 1.1
"""Existing v2 keys may grow, and leases be granted, until this share of the memory is taken."""

_MAX_CREDIT_BYTES: Final = 64 << 10
_CREDIT_DIVISOR: Final = 16


class KeyMemory:
    """Decides whether new keys fit. Writes in flight count only once they are applied."""

    def __init__(self, machine: Machine, settings: ReplicaSettings) -> None:
        self.limit = MemoryLimit(settings.memory_limit_bytes, settings.follows_cgroup)
        self.is_enforced = bool(settings.memory_limit_bytes) and not settings.follows_cgroup
        """A cgroup's limit only leads to warnings."""
        self.v2_store: Store | None = None
        """Holds the v2 keys. With --v2-data, the mirror replaces the member's own store here."""
        self._v3: list[V3Applier] = []
        if isinstance(machine, ServerMachine):
            self.v2_store = machine.store
            self._v3 = [each for each in machine.appliers if isinstance(each, V3Applier)]
        self._credit_bytes = 0
        """Writes may add this many bytes without a new calculation."""
        self._was_full = False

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
    def level(self) -> float:
        """Returns the share of the memory for keys that is in use."""
        return self.used_bytes / self.limit.for_keys()

    @property
    def admits_updates(self) -> bool:
        return self.level < _UPDATE_LEVEL

    def admits(self, size: int) -> bool:
        """Returns whether a write of `size` bytes may create keys. Ask only if `is_enforced`."""
        if size <= self._credit_bytes:
            self._credit_bytes -= size
            return True
        room = self.limit.for_keys() - self.used_bytes
        is_full = room <= 0
        if is_full != self._was_full:
            self._was_full = is_full
            self._log_change()
        self._credit_bytes = max(0, min(room // _CREDIT_DIVISOR - size, _MAX_CREDIT_BYTES))
        return not is_full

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
                "the memory for keys is full: rejecting new keys", limit=self.limit.limit_bytes
            )
        else:
            log.info("the memory for keys has room again: accepting new keys")
