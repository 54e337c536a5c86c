"""Plans the writes that take keys back to an earlier moment, in either API.

The planner is pure. A member runs it for the web UI, and vardctl runs it itself, because the keys
may be in etcd. Once a plan is applied, every key is as it was, or the plan says why it is not.
"""

from collections.abc import Container, Iterator, Mapping, Sequence
from enum import StrEnum
from types import MappingProxyType
from typing import Final, NamedTuple

KUBERNETES_ROOTS: Final = (b"/registry/", b"/kubernetes.io/")
"""Kubernetes stores its objects below the first prefix, and OpenShift below the second."""

HIDDEN_NAME_START: Final = b"/_"
"""A hidden v2 name begins like this. An unknown prefix that ends with it stands for such keys."""


class OldKey(NamedTuple):
    """A key as it was. `value` is None if it did not exist."""

    value: bytes | None = None
    lease: int = 0
    ttl: int | None = None
    """The seconds that would be left of its v2 TTL by now: 0 if that has ended."""
    is_recreated: bool = False
    """The key has been deleted and created again since."""


class Past(NamedTuple):
    """The keys that have changed since a moment, apart from those whose history is missing."""

    keys: Mapping[bytes, OldKey]
    unknown_prefixes: tuple[bytes, ...] = ()
    latest_revision: int | None = None
    """The store's revision or v2 index when this was read, if the server reports it."""
    expired_keys: tuple[bytes, ...] = ()
    """These have changed, but the history no longer has the values that they had."""
    deletions_start: int = 0
    """If not 0, keys that were deleted up to this revision may be missing altogether."""
    next_key: bytes | None = None
    """If this is a page, the next one starts here."""
    directories: Mapping[bytes, int | None] = MappingProxyType({})
    """These v2 directories have been deleted since. Each has a `ttl` as in OldKey."""
    changed_at: tuple[int, ...] = ()
    """If the keys differ within the states that were asked about, they changed at these."""
    revision: int | None = None
    """The revision that a time has turned out to stand for."""
    directory_ttls: Mapping[bytes, int | None] = MappingProxyType({})
    """These v2 directories have since got a TTL, or lost theirs. Each has a `ttl` as in OldKey."""
    added_directories: tuple[bytes, ...] = ()
    """These are the outermost v2 directories that were added since. An undo leaves them."""

    @property
    def has_changes(self) -> bool:
        return bool(self.keys or self.directories or self.directory_ttls)

    @property
    def is_complete(self) -> bool:
        """Returns whether every key that has changed is known to be in `keys`."""
        return not (self.unknown_prefixes or self.expired_keys or self.deletions_start)

    def values(self) -> dict[bytes, bytes | None]:
        return {key: old.value for key, old in self.keys.items()}


def join_pasts(parts: Sequence[Past]) -> Past:
    """Returns the past of the keys of all `parts`, of which there must be at least one."""
    return Past(
        {key: old for part in parts for key, old in part.keys.items()},
        tuple(dict.fromkeys(prefix for part in parts for prefix in part.unknown_prefixes)),
        parts[0].latest_revision,
        tuple(key for part in parts for key in part.expired_keys),
        max(part.deletions_start for part in parts),
        changed_at=tuple(revision for part in parts for revision in part.changed_at),
    )


def lacks_only_kubernetes(prefix: bytes, past: Past) -> bool:
    """Returns whether only parts of KUBERNETES_ROOTS lack a history, and have no recorded change.

    The default exclusions overlap `/` in every cluster, also in one without Kubernetes. Only a
    `prefix` that is a shorter part of a root counts, because v2 has many spellings for each path.
    """
    roots = KUBERNETES_ROOTS
    directories = (path + b"/" for path in (*past.directories, *past.directory_ttls))
    changed = (*past.keys, *past.expired_keys, *directories)
    return (
        any(root.strip(b"/")[:-1].startswith(prefix.strip(b"/")) for root in roots)
        and bool(past.unknown_prefixes)
        and all(each.startswith(roots) and each not in roots for each in past.unknown_prefixes)
        and not any(key.startswith(roots) for key in changed)
    )


class CurrentKey(NamedTuple):
    """Describes a key as it is now.

    `revision` is the v3 mod revision or the v2 modified index, and 0 for a missing key.
    """

    value: bytes | None = None
    revision: int = 0
    lease: int = 0
    ttl: int | None = None
    is_directory: bool = False


class Write(NamedTuple):
    """Sets a key, or deletes it if `value` is None, provided that it is still `current`."""

    key: bytes
    current: CurrentKey
    value: bytes | None
    lease: int = 0
    ttl: int | None = None


class SkipReason(StrEnum):
    LEASE_ENDED = "its lease has ended"
    TTL_ENDED = "its TTL has ended"
    LOCK_RELEASED = "it is the key of a lock or an election that its client has left"
    HELD = "a client has created it since, and holds it with a lease or a TTL"
    DIRECTORY = "it is a directory now"


class UndoPlan(NamedTuple):
    writes: Sequence[Write]
    """Deletions come first, because a new v2 key may be in the place of an old directory."""
    skipped: dict[bytes, SkipReason]
    unknown_prefixes: tuple[bytes, ...]
    directories: Mapping[bytes, int | None] = MappingProxyType({})
    """These v2 directories are created after the writes, in this order and with these TTLs."""
    directory_ttls: Mapping[bytes, int | None] = MappingProxyType({})
    """These existing v2 directories get these TTLs before the writes, or become permanent."""

    @property
    def has_work(self) -> bool:
        return bool(self.writes or self.directories or self.directory_ttls)


def plan_undo(
    past: Past,
    present: Mapping[bytes, CurrentKey],
    live_leases: Container[int],
    *,
    ignore_leases: bool = False,
) -> UndoPlan:
    """Plans the writes that return the keys to their `past`, and lists the skipped keys.

    `present` must have every key of `past`.

    With `ignore_leases`, a key that would be skipped for a lease or a TTL gets its old value too.
    It keeps the lease or TTL that it has now, so a missing key becomes permanent.
    """
    writes = []
    skipped = {}
    for key, old in sorted(past.keys.items()):
        current = present[key]
        if _is_unchanged(old, current):
            continue
        reason = _reason_to_skip(key, old, current, live_leases)
        if reason is None:
            writes.append(Write(key, current, old.value, old.lease, old.ttl))
        elif reason is SkipReason.DIRECTORY or not ignore_leases:
            skipped[key] = reason
        elif old.value != current.value:
            writes.append(Write(key, current, old.value, current.lease, current.ttl))
    writes.sort(key=lambda write: write.value is not None)
    # A put creates the directories above its key.
    puts = [write.key for write in writes if write.value is not None] if past.directories else []
    filled = {parent for key in puts for parent in _above(key)}
    directories = {}
    for key, ttl in sorted(past.directories.items()):
        if key in filled:
            continue
        if ttl == 0 and not ignore_leases:
            skipped[key + b"/"] = SkipReason.TTL_ENDED
        else:
            directories[key] = ttl or None
    directory_ttls = {}
    for key, ttl in sorted(past.directory_ttls.items()):
        if ttl == 0:
            skipped[key + b"/"] = SkipReason.TTL_ENDED
        else:
            directory_ttls[key] = ttl
    return UndoPlan(writes, skipped, past.unknown_prefixes, directories, directory_ttls)


def _above(key: bytes) -> Iterator[bytes]:
    while key := key.rpartition(b"/")[0]:
        yield key


def _is_unchanged(old: OldKey, current: CurrentKey) -> bool:
    """Returns whether a key still has its old value, and expires in the same way.

    A renewed TTL is no change, just as a renewed lease is none.
    """
    if old.value is None:
        return current.value is None
    expires_alike = old.lease == current.lease and (old.ttl is None) == (current.ttl is None)
    return old.value == current.value and expires_alike


def _reason_to_skip(
    key: bytes, old: OldKey, current: CurrentKey, live_leases: Container[int]
) -> SkipReason | None:
    if current.is_directory:
        return SkipReason.DIRECTORY
    if old.lease and old.lease not in live_leases:
        return SkipReason.LEASE_ENDED
    if old.ttl == 0:
        return SkipReason.TTL_ENDED
    # etcd's locks name a key after its lease. The client keeps that alive after it has unlocked.
    if old.lease and current.value is None and key.endswith(b"/%x" % old.lease):
        return SkipReason.LOCK_RELEASED
    # If this is a lock, its holder would not notice the loss, and a second client would get it.
    if (current.lease or current.ttl is not None) and (old.value is None or old.is_recreated):
        return SkipReason.HELD
    return None
