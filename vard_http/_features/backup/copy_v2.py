"""Copies the v2 keys of one running server into another over HTTP.

It lists both trees, plans the differences (plan.py), writes them (execution.py), and repeats until
nothing differs. follow.py uses the same copier to keep up with later changes.

Throughout, `wanted` is the source's tree and `found` is the target's.
"""

import posixpath
from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import KW_ONLY, dataclass
from functools import partial
from http import HTTPStatus
from typing import Final

from vard_http._base.util import clocks, threads
from vard_http._base.util.formatting import (
    pluralize,
    pluralize_all,
    printable_path,
    summarize_paths,
)
from vard_http._features.backup.errors import TransferError
from vard_http._features.backup.execution import WORKER_THREADS, StepResult, execute_phases
from vard_http._features.backup.plan import CopyState, Plan, make_plan
from vard_http._features.backup.tree import (
    Tree,
    parents,
    possibly_mangled_paths,
    read_listing,
    text_of,
    tree_of,
)
from vard_http.client import ApiError, Client, errors

MAX_PASSES: Final = 10

_CONCURRENT_WRITE_ERRORS: Final = (
    errors.CompareFailed,
    errors.DirectoryNotEmpty,
    errors.KeyNotFound,
    errors.NodeExists,
    errors.NotDirectory,
    errors.NotFile,
)
"""These errors mean that another client wrote first. The next comparison resolves them."""

_LISTED_NODES_PER_REQUEST: Final = 20
"""Reading one node by itself costs about as much as this many nodes in a full listing."""

_STEPS_PER_PROGRESS_CALL: Final = 100

Progress = Callable[[int, int], None]
"""A Progress callback receives the number of finished steps and the total."""

BulkWriter = Callable[[Plan], Iterator[StepResult]]
"""A BulkWriter executes those steps of a plan that it can do faster than one request each."""


class V2Missing(TransferError):
    """The server at `url` does not serve the v2 API."""

    def __init__(self, text: str, url: str) -> None:
        super().__init__(text)
        self.url = url


@dataclass(eq=False)
class V2Copier:
    """Writes the keys of `source`, with their TTLs, to `target`.

    It changes a key that differs in the target only with `overwrite`, or if no other client has
    changed it there since it was last equal. Every change is a compare-and-swap, so concurrent
    writes are never lost. `hidden` names hidden nodes to copy, because servers do not list them.
    """

    source: Client
    target: Client
    hidden: Sequence[bytes]
    progress: Progress
    _: KW_ONLY
    overwrite: bool = False
    bulk_writer: BulkWriter | None = None

    def __post_init__(self) -> None:
        self.written = 0
        self._copied: CopyState = {}
        self._ttl_check_times: dict[bytes, float] = {}
        """Maps each path with a TTL to the clocks.monotonic() at which to compare it again."""

    def copy(self, *, following: bool = False) -> Iterator[str]:
        """Copies until a comparison finds nothing to write, then yields the lines of a report.

        Keys that are already equal are skipped, so an interrupted import can be resumed. With
        `following`, conflicts count as writes of clients that have moved to the target.

        Raises V2Missing, ClusterUnavailable, and TransferError for conflicts or if the source
        changes faster than it can be copied.
        """
        source = self.source.endpoints[0]
        target = self.target.endpoints[0]
        for _ in range(MAX_PASSES):
            wanted, found, index = self._read_all()
            if not following:
                # Forget what has disappeared from the target, so that it is created again.
                self._copied = {path: at for path, at in self._copied.items() if path in found}
            plan = self._write(wanted, found)[0]
            if not any(plan.phases):
                break
        else:
            differences = pluralize(sum(map(len, plan.phases)), "difference is", "differences are")
            raise TransferError(
                f"{source} changes faster than it can be copied: {differences}"
                " left; stop its writers, then run this again"
            )
        if plan.conflicts and not following:
            paths = [conflict.path for conflict in plan.conflicts]
            raise TransferError(
                f"{pluralize(len(paths), 'node is', 'nodes are')} different in {target}, and left"
                f" unchanged: {summarize_paths(paths)}; all others were copied. --overwrite gives"
                " keys the source's values; a directory in place of a key, or a key in place of a"
                " directory, has to be removed first"
            )
        yield (
            f"{target} has {pluralize_all(len(wanted), 'node', 'nodes')} that {source} lists at"
            f" index {index}; {pluralize(self.written, 'was', 'were')} written"
        )
        if plan.extra:
            yield f"{pluralize(plan.extra, 'more node is', 'more nodes are')} only in {target}"
        if plan.conflicts:
            yield (
                f"{pluralize(len(plan.conflicts), 'of them was', 'of them were')} changed or"
                " removed there, and left unchanged"
            )
        if mangled := possibly_mangled_paths(wanted):
            yield (
                f"{pluralize(len(mangled), 'node has', 'nodes have')} U+FFFD in name or value:"
                " etcd returns it for bytes that are not UTF-8; to preserve those bytes,"
                " import the data directory"
            )
        yield (
            "v2's users, roles and hidden nodes not named by --hidden cannot be read, and were not"
            " copied"
        )

    def copy_paths(self, paths: Collection[bytes]) -> set[bytes]:
        """Copies the subtrees at `paths`. Returns the paths where another client wrote first.

        Raises TransferError and ClusterUnavailable, after which all of `paths` must be retried.
        """
        if b"/" in paths or len(paths) * _LISTED_NODES_PER_REQUEST > len(self._copied):
            wanted, found, _ = self._read_all()
        else:
            with threads.ThreadPoolExecutor(WORKER_THREADS) as pool:
                wanted = _merge(pool.map(partial(_read_subtree, self.source, quorum=True), paths))
                # A stale read of the target is harmless, because every write is conditional.
                found = _merge(pool.map(partial(_read_subtree, self.target), paths))
        return self._write(wanted, found)[1]

    def paths_due_for_ttl_check(self) -> set[bytes]:
        """Returns the paths whose TTL is half over. They are polled, as refreshes have no event."""
        now = clocks.monotonic()
        paths = {path for path, due in self._ttl_check_times.items() if due <= now}
        for path in paths:
            del self._ttl_check_times[path]
        return paths

    def _read_all(self) -> tuple[Tree, Tree, int]:
        """Returns the source's tree, the target's tree, and the source's etcd index."""
        wanted, index = _list_tree(self.source, self.hidden)
        missing = [printable_path(path) for path in self.hidden if path not in wanted]
        # At the start a missing hidden node is probably a typo. Later it may have been deleted.
        if missing and not self._copied:
            raise TransferError(f"{self.source.endpoints[0]} has no {', '.join(missing)}")
        found = _list_tree(self.target, self.hidden)[0] if wanted or self._copied else {}
        return wanted, found, index

    def _write(self, wanted: Tree, found: Tree) -> tuple[Plan, set[bytes]]:
        """Writes the differences. Returns the plan, and the paths where another client won."""
        plan = make_plan(wanted, found, "overwrite" if self.overwrite else "create", self._copied)
        for path in plan.unchanged:
            self._copied[path] = (wanted[path].modified, found[path].modified)
        now = clocks.monotonic()
        for path, entry in wanted.items():
            if entry.ttl is not None:
                self._ttl_check_times[path] = now + entry.ttl / 2

        total = sum(map(len, plan.phases))
        contended = set()
        failure: StepResult | None = None
        for done, result in enumerate(self._execute(plan), 1):
            if done % _STEPS_PER_PROGRESS_CALL == 0:
                self.progress(done, total)
            path = result.step.path
            entry = result.step.entry
            if result.error is None:
                self._record_success(result)
            elif isinstance(result.error, _CONCURRENT_WRITE_ERRORS):
                contended.add(path)
            else:
                failure = result
                if isinstance(result.error, errors.OutcomeUnknown) and entry.value is not None:
                    # Remember both possible states, so that either is later recognized as ours.
                    previous_index = (found[path].modified,) if path in found else ()
                    self._copied[path] = (entry.modified, entry.value, *previous_index)
        if failure is not None:
            raise TransferError(
                f"{self.target.endpoints[0]}: {printable_path(failure.step.path)}: {failure.error};"
                " fix the cause and run the same command again: it resumes where it stopped"
            ) from failure.error
        return plan, contended

    def _record_success(self, result: StepResult) -> None:
        step = result.step
        self.written += 1
        if step.action == "remove":
            self._copied.pop(step.path, None)
            return
        self._copied[step.path] = (step.entry.modified, result.modified)
        for parent in parents(step.path):
            self._copied.setdefault(parent, (0, 0))  # the write has created it implicitly

    def _execute(self, plan: Plan) -> Iterator[StepResult]:
        """Executes a plan, first by the bulk writer and then the remaining steps one by one."""
        done = set()
        has_failed = False
        if self.bulk_writer is not None:
            for result in self.bulk_writer(plan):
                done.add(result.step.path)
                has_failed = result.error is not None
                yield result
        if not has_failed:
            remaining = [[step for step in phase if step.path not in done] for phase in plan.phases]
            yield from execute_phases(self.target, remaining)


def _list_tree(client: Client, hidden: Sequence[bytes]) -> tuple[Tree, int]:
    """Returns a server's whole tree and its etcd index. Raises TransferError or V2Missing."""
    try:
        return read_listing(client, b"/", hidden)
    except (ApiError, errors.EtcdError) as error:
        reason = f"{client.endpoints[0]} rejected the request to list its keys: {error}"
        if isinstance(error, ApiError) and error.status == HTTPStatus.NOT_FOUND:
            advice = "etcd 3.4 and 3.5 serve the v2 API only with --enable-v2, 3.6 never"
            raise V2Missing(f"{reason}; {advice}", client.endpoints[0]) from error
        raise TransferError(reason) from error


def _read_subtree(client: Client, path: bytes, *, quorum: bool = False) -> Tree:
    """Returns the subtree at `path`. If one of its ancestors is a key, returns that key."""
    try:
        return tree_of(client.get(text_of(path), recursive=True, quorum=quorum).node)
    except errors.KeyNotFound:
        return {}
    except errors.NotDirectory:
        return _read_subtree(client, posixpath.dirname(path), quorum=quorum)


def _merge(trees: Iterator[Tree]) -> Tree:
    return {path: entry for tree in trees for path, entry in tree.items()}
