"""Copying the keys of one server at work into another over HTTP, once or as they change."""

import posixpath
import signal
import threading
import time
from collections.abc import Callable, Collection, Iterator, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing, suppress
from dataclasses import KW_ONLY, dataclass
from http import HTTPStatus
from queue import Empty, SimpleQueue
from typing import Final, TypeVar

from vard_http.backup import tree
from vard_http.backup.errors import TransferError
from vard_http.backup.plan import (
    WORKER_THREADS,
    CopyState,
    Plan,
    StepResult,
    execute_phases,
    make_plan,
)
from vard_http.backup.status import print_status
from vard_http.backup.tree import (
    Tree,
    is_within,
    parents,
    printable_path,
    summarize_paths,
    text_of,
    tree_of,
)
from vard_http.client import ApiError, Client, ClientError, Item, Result, Watch, errors

MAX_PASSES: Final = 10

_CONCURRENT_WRITE_ERRORS: Final = (
    *(errors.CompareFailed, errors.DirectoryNotEmpty, errors.KeyNotFound),
    *(errors.NodeExists, errors.NotDirectory, errors.NotFile),
)
"""Refusals that say that somebody else was there first; the next comparison shows what is so."""

_PATH_COST: Final = 20
"""Nodes in a listing that cost about as much as one that is asked for alone."""

Progress = Callable[[int, int], None]
"""Told how many of how many steps are done."""

BulkWriter = Callable[[Plan], Iterator[StepResult]]
"""Makes those steps of a plan for which it has a faster way."""

T = TypeVar("T")

_POLL_INTERVAL_SECONDS: Final = 1.0
"""Seconds between looks at what has a TTL, and between tries while a server is away."""


class V2Missing(TransferError):
    def __init__(self, text: str, url: str) -> None:
        super().__init__(text)
        self.url = url


@dataclass(eq=False)
class V2Copier:
    """Makes `target` contain what `source` has, with TTLs.

    No key that is different in the target is changed unless `overwrite`, or unless nobody has
    changed it there since it was equal, and then only if nobody does so meanwhile. `hidden` are the
    paths of hidden nodes, which servers do not list.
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
        """When to look again at what has a TTL, by time.monotonic()."""

    def copy(self, *, follows: bool = False) -> Iterator[str]:
        """Copy until a comparison of both sides finds no difference; tells what came of it.

        What is there already is passed over, so an import that broke off goes on where it was. Who
        `follows` takes what is different then for changes of clients that have moved.

        Raises TransferError: for keys in the way, or if the source changes faster than it is
        copied; V2Missing; ClusterUnavailable.
        """
        source, target = self.source.endpoints[0], self.target.endpoints[0]
        for _ in range(MAX_PASSES):
            wanted, found, index = self._read_all()
            if not follows:
                self._copied = {path: at for path, at in self._copied.items() if path in found}
            plan = self._write(wanted, found)[0]
            if not any(plan.phases):
                break
        else:
            raise TransferError(
                f"{source} changes faster than it can be copied: {sum(map(len, plan.phases))}"
                " differences are left; stop its writers, then run this again"
            )
        if plan.conflicts and not follows:
            paths = [each.path for each in plan.conflicts]
            raise TransferError(
                f"{len(paths)} nodes are different in {target}, and were left alone:"
                f" {summarize_paths(paths)};"
                " all others are there. --overwrite gives keys the source's values; a directory in"
                " place of a key, or a key in place of a directory, has to be removed first"
            )
        yield (
            f"{target} has all {len(wanted)} nodes that {source} lists at index {index};"
            f" {self.written} were written"
        )
        if plan.extra:
            yield f"{plan.extra} more nodes are only in {target}"
        if plan.conflicts:
            yield f"{len(plan.conflicts)} of them were changed or removed there, and are left alone"
        if strange := tree.possibly_mangled_paths(wanted):
            yield (
                f"{len(strange)} nodes have U+FFFD in name or value: etcd shows it for what is not"
                " UTF-8; to have them as they are, import the data directory"
            )
        yield (
            "v2's users, roles and hidden nodes not named by --hidden cannot be read, and are not"
            " there"
        )

    def copy_paths(self, paths: Collection[bytes]) -> set[bytes]:
        """Copy what is at `paths` and below; returns those where somebody else was faster.

        Raises TransferError, ClusterUnavailable; then nothing is known of any of them.
        """
        if b"/" in paths or len(paths) * _PATH_COST > len(self._copied):
            wanted, found, _ = self._read_all()
        else:
            with ThreadPoolExecutor(WORKER_THREADS) as pool:
                wanted = _merged(
                    pool.map(lambda path: _read_subtree(self.source, path, quorum=True), paths)
                )
                # An old answer does no harm here: nothing is written that rests on it.
                found = _merged(pool.map(lambda path: _read_subtree(self.target, path), paths))
        return self._write(wanted, found)[1]

    def paths_due_for_ttl_check(self) -> set[bytes]:
        """What has a TTL of which half has passed: no watcher is told when it is refreshed."""
        now = time.monotonic()
        paths = {path for path, when in self._ttl_check_times.items() if when <= now}
        for path in paths:
            del self._ttl_check_times[path]
        return paths

    def _read_all(self) -> tuple[Tree, Tree, int]:
        """Both trees, and the source's index."""
        wanted, index = _list_tree(self.source, self.hidden)
        missing = [printable_path(path) for path in self.hidden if path not in wanted]
        if missing and not self._copied:
            raise TransferError(f"{self.source.endpoints[0]} has no {', '.join(missing)}")
        found = _list_tree(self.target, self.hidden)[0] if wanted or self._copied else {}
        return wanted, found, index

    def _write(self, wanted: Tree, found: Tree) -> tuple[Plan, set[bytes]]:
        """Write what is different; returns also where somebody else was faster."""
        plan = make_plan(wanted, found, "overwrite" if self.overwrite else "create", self._copied)
        for path in plan.unchanged:
            self._copied[path] = wanted[path].modified, found[path].modified
        now = time.monotonic()
        self._ttl_check_times.update(
            (path, now + entry.ttl / 2) for path, entry in wanted.items() if entry.ttl is not None
        )
        steps = sum(map(len, plan.phases))
        overtaken = set()
        failed: tuple[bytes, ClientError] | None = None
        for done, tried in enumerate(self._execute(plan), 1):
            if done % 100 == 0:
                self.progress(done, steps)
            path, entry = tried.step.path, tried.step.entry
            if tried.error is None:
                self.written += 1
                if tried.step.action == "remove":
                    self._copied.pop(path, None)
                    continue
                self._copied[path] = entry.modified, tried.modified
                for above in parents(path):
                    self._copied.setdefault(above, (0, 0))
            elif isinstance(tried.error, _CONCURRENT_WRITE_ERRORS):
                overtaken.add(path)
            else:
                failed = path, tried.error
                if isinstance(tried.error, errors.OutcomeUnknown) and entry.value is not None:
                    before = (found[path].modified,) if path in found else ()
                    self._copied[path] = entry.modified, entry.value, *before
        if failed is not None:
            path, error = failed
            raise TransferError(
                f"{self.target.endpoints[0]}: {printable_path(path)}: {error}; once the cause"
                f" is gone,"
                " run the same command again: it goes on where it stopped"
            ) from error
        return plan, overtaken

    def _execute(self, plan: Plan) -> Iterator[StepResult]:
        made, has_failed = set(), False
        for tried in self.bulk_writer(plan) if self.bulk_writer else ():
            made.add(tried.step.path)
            has_failed = tried.error is not None
            yield tried
        if not has_failed:
            left = [[step for step in phase if step.path not in made] for phase in plan.phases]
            yield from execute_phases(self.target, left)


def _list_tree(client: Client, hidden: Sequence[bytes]) -> tuple[Tree, int]:
    try:
        return tree.read_listing(client, b"/", hidden)
    except (ApiError, errors.EtcdError) as error:
        reason = f"{client.endpoints[0]} refuses to list its keys: {error}"
        if isinstance(error, ApiError) and error.status == HTTPStatus.NOT_FOUND:
            advice = "etcd 3.4 and 3.5 serve the v2 API only with --enable-v2, 3.6 never"
            raise V2Missing(f"{reason}; {advice}", client.endpoints[0]) from error
        raise TransferError(reason) from error


def _read_subtree(client: Client, path: bytes, *, quorum: bool = False) -> Tree:
    """What is at `path` and below it, or the key that stands where that needs a directory."""
    try:
        return tree_of(client.get(text_of(path), recursive=True, quorum=quorum).node)
    except errors.KeyNotFound:
        return {}
    except errors.NotDirectory:
        return _read_subtree(client, posixpath.dirname(path), quorum=quorum)


def _merged(trees: Iterator[Tree]) -> Tree:
    return {path: entry for each in trees for path, entry in each.items()}


class ChangedPaths:
    """The paths that change at a server. Where events are lost, all has changed."""

    def __init__(self, source: Client, hidden: Sequence[bytes]) -> None:
        self._source = source
        self._queue: SimpleQueue[tuple[int, bytes] | ClientError] = SimpleQueue()
        # Who watches the root hears nothing of hidden nodes.
        self._tops = {b"/", *hidden}
        self._watches: dict[bytes, Watch[Item]] = {}
        self.index = 0
        """Up to which all changes were taken, but for those of hidden nodes."""

    def close(self) -> None:
        for watch in list(self._watches.values()):
            watch.close()

    def take(self, seconds: float) -> set[bytes]:
        """What has changed since the last call; waits so long for something. Raises ClientError."""
        for top in self._tops.difference(list(self._watches)):
            self._watch(top)
        paths: set[bytes] = set()
        with suppress(Empty):
            while True:
                change = self._queue.get(timeout=0 if paths else seconds)
                if isinstance(change, ClientError):
                    raise change
                self.index = max(self.index, change[0])
                paths.add(change[1])
        return paths

    def _watch(self, top: bytes) -> None:
        """Listen from now on. Left to itself a watch lists the tree at its start and at each gap,
        and that of a large one takes until the next gap."""
        with self._source.watch("/_now") as nothing:
            now = nothing.index
        watch = self._source.watch(text_of(top), recursive=True, after_index=now, on_gap="raise")
        self._watches[top] = watch
        self._queue.put((now if top == b"/" else 0, top))
        threading.Thread(target=self._listen, args=(top, watch), daemon=True).start()

    def _listen(self, top: bytes, watch: Watch[Item]) -> None:
        try:
            for event in watch:
                assert isinstance(event, Result)
                index, path = event.node.modified_index, event.node.key.encode()
                # What is removed above a hidden node takes it along.
                changed = path if is_within(path, top) else top
                self._queue.put((index if top == b"/" else 0, changed))
        except errors.EventIndexCleared:
            del self._watches[top]
        except ClientError as error:
            self._queue.put(error)


def follow_changes(copying: V2Copier) -> list[str]:
    """Copy everything, then what changes, until Ctrl-C; returns what a last comparison finds.

    It says a line when all is there for the first time, and when a server goes away; after that
    a line in passing. Raises TransferError, ClientError.
    """
    ended = threading.Event()

    def end(*_: object) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        ended.set()

    signal.signal(signal.SIGINT, end)
    with closing(ChangedPaths(copying.source, copying.hidden)) as changes:
        waiting, was_there = changes.take(0), False
        while not ended.is_set():
            if waiting and not (waiting := _retry_while_unavailable(copying.copy_paths, waiting)):
                told = f"all is there up to index {changes.index}"
                print_status(f"{told}; {copying.written} nodes were written", transient=was_there)
                # Clients may move now: what differs may be theirs, and they watch for each key.
                was_there, copying.overwrite, copying.bulk_writer = True, False, None
            waiting |= (
                _retry_while_unavailable(changes.take, 0 if waiting else _POLL_INTERVAL_SECONDS)
                | copying.paths_due_for_ttl_check()
            )
    print_status("comparing both sides once more")
    return _retry_while_unavailable(lambda: list(copying.copy(follows=True)))


def _retry_while_unavailable(work: Callable[..., T], *arguments: object) -> T:
    """What `work` returns; it is tried again while a server is away."""
    is_away = False
    while True:
        try:
            return work(*arguments)
        except (ClientError, TransferError) as error:
            cause = error.__cause__ or error
            if not isinstance(cause, errors.ClusterUnavailable | errors.RaftInternal):
                raise
            print_status(f"{error}; trying again", transient=is_away)
        is_away = True
        time.sleep(_POLL_INTERVAL_SECONDS)
