"""Keeps copying v2 keys as they change, for `vard-http move`.

Watches report only which paths have changed. The copier then reads and compares those paths, so a
lost event costs a full comparison but never loses data.
"""

import math
import signal
import sys
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from queue import Empty
from typing import Final

from vard_http._backup.errors import TransferError
from vard_http._backup.status import print_status
from vard_http._migration.copy_v2 import V2Copier, describe_problems
from vard_http._migration.ledger import Problem
from vard_http._util import clocks, threads
from vard_http._util.formatting import pluralize
from vard_http.client import Client, ClientError, Item, Result, Watch, errors
from vard_http.client._tree import is_within, text_of

_POLL_INTERVAL_SECONDS: Final = 1.0
"""The interval between checks for due TTLs, and between retries during an outage."""


class ChangedPaths:
    """Collects the paths that change on a server. After lost events it reports the whole tree."""

    def __init__(self, source: Client, hidden: Sequence[bytes]) -> None:
        self._source = source
        self._queue: threads.SimpleQueue[tuple[int, bytes] | ClientError] = threads.SimpleQueue()
        # A watch of the root does not see hidden nodes, so each of them needs its own.
        self._roots = {b"/", *hidden}
        self._watches: dict[bytes, Watch[Item]] = {}
        self.index = 0
        """`take` has returned all changes up to this index, except those of hidden nodes."""

    def close(self) -> None:
        for watch in list(self._watches.values()):
            watch.close()

    def take(self, seconds: float) -> set[bytes]:
        """Returns the paths changed since the last call, waiting up to `seconds` for the first.

        Raises ClientError.
        """
        for root in self._roots.difference(list(self._watches)):
            self._start_watch(root)
        paths: set[bytes] = set()
        with suppress(Empty):
            while True:
                change = self._queue.get(timeout=0 if paths else seconds)
                if isinstance(change, ClientError):
                    raise change
                index, path = change
                self.index = max(self.index, index)
                paths.add(path)
        return paths

    def _start_watch(self, root: bytes) -> None:
        """Watches `root` from now on, and reports all of it as changed."""
        # By default a watch lists its tree at the start and after each gap, and listing a large
        # tree takes so long that the next gap follows. So get the index from a key that is absent.
        with self._source.watch("/_now") as probe:
            now = probe.index
        watch = self._source.watch(text_of(root), recursive=True, after_index=now, on_gap="raise")
        self._watches[root] = watch
        self._queue.put((now if root == b"/" else 0, root))
        threads.Thread(target=self._forward_events, args=(root, watch), daemon=True).start()

    def _forward_events(self, root: bytes, watch: Watch[Item]) -> None:
        try:
            for event in watch:
                assert isinstance(event, Result)
                path = event.node.key.encode()
                # Deleting an ancestor of a hidden node deletes that node too.
                changed = path if is_within(path, root) else root
                self._queue.put((event.node.modified_index if root == b"/" else 0, changed))
        except errors.EventIndexCleared:
            del self._watches[root]  # the next `take` starts a new watch
        except ClientError as error:
            self._queue.put(error)


class _StatusLines:
    """Prints each new problem, and the index up to which the changes are copied.

    A terminal shows the index in one line that changes. A file gets at most a line per second.
    """

    def __init__(self, copier: V2Copier) -> None:
        self._copier = copier
        self._problems: dict[bytes, Problem] = {}
        self._shown: tuple[int, int] | None = None
        self._next_line_time = -math.inf

    def show_problems(self) -> None:
        problems = self._copier.problems
        if problems != self._problems:
            for line in describe_problems(dict(problems.items() - self._problems.items())):
                print_status(line)
            self._problems = dict(problems)

    def show_index(self, index: int) -> None:
        problems = self._problems
        now = clocks.monotonic()
        is_transient = self._shown is not None and sys.stderr.isatty()
        if self._shown == (index, len(problems)):
            return
        if not is_transient and now < self._next_line_time:
            return
        exception = f"except for {pluralize(len(problems), 'node', 'nodes')}, " if problems else ""
        print_status(
            f"{exception}in sync up to index {index};"
            f" {pluralize(self._copier.written, 'node was', 'nodes were')} written",
            transient=is_transient,
        )
        self._shown = (index, len(problems))
        self._next_line_time = now + _POLL_INTERVAL_SECONDS


def follow_changes(copier: V2Copier) -> list[str]:
    """Copies all keys and then their changes until Ctrl-C. Returns the report of a final pass.

    It prints how far the target has caught up, and when an outage begins. Raises TransferError,
    also if a node may not have its last value, and ClientError.
    """
    stopping = threads.Event()

    def stop(*_: object) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a second Ctrl-C aborts
        stopping.set()

    signal.signal(signal.SIGINT, stop)
    copier.start_following()
    status = _StatusLines(copier)
    with closing(ChangedPaths(copier.source, copier.hidden)) as changes:
        pending = _retry_while_unavailable(copier.copy_paths, changes.take(0))
        status.show_problems()
        while not stopping.is_set():
            # Even the first status comes after this check, as copies can expire during a long pass.
            pending |= copier.paths_due_for_ttl_check()
            if pending:
                pending = _retry_while_unavailable(copier.copy_paths, pending)
            status.show_problems()
            if not pending:
                copier.mark_synced(changes.index)
                status.show_index(changes.index)
            timeout = 0 if pending else _POLL_INTERVAL_SECONDS
            pending |= _retry_while_unavailable(changes.take, timeout)
    print_status("comparing both sides once more")
    try:
        return _retry_while_unavailable(lambda: list(copier.copy(following=True)))
    finally:
        status.show_problems()  # the error names only the first few


def _retry_while_unavailable[T](function: Callable[..., T], *arguments: object) -> T:
    """Calls `function` and returns its result, retrying for as long as a server is unavailable."""
    is_retry = False
    while True:
        try:
            return function(*arguments)
        except (ClientError, TransferError) as error:
            cause = error.__cause__ or error
            if not isinstance(cause, errors.ClusterUnavailable | errors.RaftInternal):
                raise
            print_status(f"{error}; trying again", transient=is_retry)
        is_retry = True
        clocks.sleep(_POLL_INTERVAL_SECONDS)
