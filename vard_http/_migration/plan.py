"""Computes the writes that make a v2 subtree in a cluster match a desired tree.

It does no I/O; execution.py performs the writes. `vardctl load` uses `make_plan`. The v2 import
decides its steps in ledger.py, and only has them ordered here.
"""

from collections.abc import Collection, Iterator, Sequence
from typing import Final, Literal

import msgspec

from vard_http.client._tree import Tree, TreeEntry, parents

Mode = Literal["create", "overwrite", "replace"]

TTL_TOLERANCE_SECONDS: Final = 3
"""TTLs this close count as equal, because the two trees were read at different times."""


class Step(msgspec.Struct, frozen=True):
    """Creates or changes the node at `path` so that it equals `entry`, or removes it.

    `existing` is the node to be changed or removed. The step fails if that node has changed since.
    """

    action: Literal["create", "change", "remove"]
    path: bytes
    entry: TreeEntry
    existing: TreeEntry | None = None


class PathConflict(msgspec.Struct, frozen=True):
    """Names a node that differs, and that the mode does not allow to be changed."""

    path: bytes
    reason: str


class Plan(msgspec.Struct, frozen=True):
    """Groups steps into phases. Phases run in order, the steps of one phase in any order.

    `unchanged` lists the nodes that already match. `extra` counts the nodes that exist only in the
    cluster and stay there.
    """

    phases: Sequence[Sequence[Step]]
    conflicts: Sequence[PathConflict]
    unchanged: Sequence[bytes]
    extra: int

    @property
    def steps(self) -> Iterator[Step]:
        return (step for phase in self.phases for step in phase)


type CopyState = dict[bytes, tuple[int | bytes, ...]]
"""A CopyState records the nodes that were equal in source and target when last copied or compared.

Each path maps to (modifiedIndex in the source, modifiedIndex in the target). Both are 0 for a
directory that was created implicitly. After a write with an unknown outcome, the second item is the
value that was sent, followed by the target's previous index if the key existed."""


def make_plan(wanted: Tree, found: Tree, mode: Mode, copied: CopyState | None = None) -> Plan:
    """Returns the plan that makes `found`, the subtree in the cluster, contain `wanted`.

    The mode `create` only adds nodes, `overwrite` also changes values and TTLs, and `replace` also
    removes the nodes that are not in `wanted`.

    `copied` is a frozen parameter, which no command passes. With it, in every mode, a copied node
    that no other client has touched is changed or removed to follow the source. A copied node that
    another client has removed is recreated only if it has also changed in the source. TTLs are
    always compared.
    """

    def is_ours(path: bytes) -> bool:
        """Returns whether the cluster's node is still as this copy left it."""
        if copied is None or path not in copied:
            return False
        existing = found[path]
        record = copied[path]
        is_untouched = existing.modified in record[1:] or existing.value == record[1]
        return is_untouched or (existing.is_directory and existing.ttl is None)

    def was_removed_by_others(path: bytes) -> bool:
        """Returns whether a missing node was certainly copied, and is unchanged in the source."""
        if copied is None or path not in copied:
            return False
        record = copied[path]
        was_written = isinstance(record[1], int)  # a value here means that the outcome is unknown
        return was_written and record[0] in (0, wanted[path].modified)

    creations: list[Step] = []
    changes: list[Step] = []
    conflicts: list[PathConflict] = []
    unchanged: list[bytes] = []
    wrong_kind: set[bytes] = set()  # keys where a directory is wanted, and the reverse
    wanted_parents = _ancestors(wanted)
    for path, entry in wanted.items():
        existing = found.get(path)
        if existing is None or existing.is_directory != entry.is_directory:
            if existing is not None:
                wrong_kind.add(path)
            elif was_removed_by_others(path):
                conflicts.append(PathConflict(path, "was removed"))
                continue
            # Writing a key implicitly creates its parent directories, without a TTL.
            if not (entry.is_directory and entry.ttl is None and path in wanted_parents):
                creations.append(Step("create", path, entry))
        elif _is_equal(entry, existing, any_ttl=mode == "create" and copied is None):
            unchanged.append(path)
        elif mode == "create" and not is_ours(path):
            conflicts.append(PathConflict(path, _describe_difference(entry, existing)))
        else:
            changes.append(Step("change", path, entry, existing))
    for path in wanted_parents - wanted.keys():
        if path in found and not found[path].is_directory:
            wrong_kind.add(path)

    # A node of the wrong kind must be removed first. If it or a descendant is protected, that is a
    # conflict, and nothing can be created at or below its path.
    protected = set() if mode == "replace" else {path for path in found if not is_ours(path)}
    protected |= _ancestors(protected)
    blocked = wrong_kind & protected
    for path in sorted(blocked):
        if found[path].is_directory:
            conflicts.append(PathConflict(path, "is a directory, where the file has a key"))
        else:
            conflicts.append(PathConflict(path, "is a key, where the file has a directory"))
    creations = [step for step in creations if not _is_under(step.path, blocked)]
    replaced = wrong_kind - blocked
    remove_first = {path for path in found if _is_under(path, replaced)}

    extra = found.keys() - wanted.keys() - wanted_parents - wrong_kind - remove_first
    remove_last = [path for path in extra if path not in protected]
    phases = [
        *_removal_phases(remove_first, found),
        *_write_phases(creations, changes),
        *_removal_phases(remove_last, found),
    ]
    return Plan(phases, conflicts, unchanged, len(extra) - len(remove_last))


def order_steps(steps: Sequence[Step]) -> list[list[Step]]:
    """Groups steps into phases, with the removals first.

    It omits the creation of a directory without a TTL if a step below creates that implicitly.
    """
    removed = {step.path: step.entry for step in steps if step.action == "remove"}
    changes = [step for step in steps if step.action == "change"]
    creations = [step for step in steps if step.action == "create"]
    implicit = _ancestors([step.path for step in creations])
    creations = [
        step for step in creations if step.entry.ttl is not None or step.path not in implicit
    ]
    # A directory that is about to expire must be renewed before anything is written into it.
    renewals = [step for step in changes if step.entry.is_directory]
    changes = [step for step in changes if not step.entry.is_directory]
    return [renewals, *_removal_phases(removed, removed), *_write_phases(creations, changes)]


def _ancestors(paths: Collection[bytes]) -> set[bytes]:
    """Returns all directories above `paths`, except the root."""
    # Most paths share their directory, so deduplicate those before walking up.
    directories = {path[: path.rfind(b"/") + 1] for path in paths}
    return {ancestor for directory in directories for ancestor in parents(directory)}


def _is_under(path: bytes, roots: set[bytes]) -> bool:
    """Returns whether `path` or one of its ancestors is in `roots`."""
    return bool(roots) and not roots.isdisjoint((path, *parents(path)))


def _is_equal(wanted: TreeEntry, existing: TreeEntry, *, any_ttl: bool) -> bool:
    if wanted.value != existing.value:
        return False
    if wanted.ttl is None or existing.ttl is None:
        return wanted.ttl is existing.ttl
    # `any_ttl` accepts a key from an earlier, interrupted run, whose TTL has been counting down.
    return any_ttl or abs(wanted.ttl - existing.ttl) <= TTL_TOLERANCE_SECONDS


def _describe_difference(wanted: TreeEntry, existing: TreeEntry) -> str:
    if wanted.value != existing.value:
        return "has another value"
    return "has no TTL" if existing.ttl is None else f"has a TTL of {existing.ttl} s"


def _write_phases(creations: list[Step], changes: list[Step]) -> Iterator[list[Step]]:
    """Yields one phase for each level of new directories, then one for all other writes.

    A directory with a TTL must exist before its children, which would create it without one.
    """
    directories = [step for step in creations if step.entry.is_directory]
    for depth in sorted({step.path.count(b"/") for step in directories}):
        yield [step for step in directories if step.path.count(b"/") == depth]
    yield [step for step in creations if not step.entry.is_directory] + changes


def _removal_phases(paths: Collection[bytes], found: Tree) -> Iterator[list[Step]]:
    """Yields one phase for the keys, then one for each level of directories, deepest first.

    No removal is recursive, so a directory survives if another client concurrently writes into it.
    """
    steps = [Step("remove", path, found[path], found[path]) for path in paths]
    yield [step for step in steps if not step.entry.is_directory]
    directories = [step for step in steps if step.entry.is_directory]
    for depth in sorted({step.path.count(b"/") for step in directories}, reverse=True):
        yield [step for step in directories if step.path.count(b"/") == depth]
