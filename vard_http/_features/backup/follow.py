"""Keeps copying v2 keys as they change, for `import --follow` and `move`.

Watches report only which paths have changed. The copier then reads and compares those paths, so a
lost event costs a full comparison but never loses data.
"""

import signal
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from queue import Empty
from typing import Final, TypeVar

from vard_http._base.util import clocks, threads
from vard_http._base.util.formatting import pluralize
from vard_http._features.backup.copy_v2 import V2Copier
from vard_http._features.backup.errors import TransferError
from vard_http._features.backup.status import print_status
from vard_http._features.backup.tree import is_within, text_of
from vard_http.client import Client, ClientError, Item, Result, Watch, errors

T = TypeVar("T")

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


def follow_changes(copier: V2Copier) -> list[str]:
    """Copies all keys and then their changes until Ctrl-C. Returns the report of a final pass.

    It prints a line when the target has caught up for the first time and when an outage begins.
    Repetitions of these lines are transient. Raises TransferError and ClientError.
    """
    stopping = threads.Event()

    def stop(*_: object) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)  # a second Ctrl-C aborts
        stopping.set()

    signal.signal(signal.SIGINT, stop)
    with closing(ChangedPaths(copier.source, copier.hidden)) as changes:
        pending = changes.take(0)
        has_caught_up = False
        while not stopping.is_set():
            if pending:
                pending = _retry_while_unavailable(copier.copy_paths, pending)
                if not pending:
                    print_status(
                        f"in sync up to index {changes.index};"
                        f" {pluralize(copier.written, 'node was', 'nodes were')} written",
                        transient=has_caught_up,
                    )
                    has_caught_up = True
                    # Clients may now move to the target. A difference may be their write, and
                    # their watchers expect a separate event for each key.
                    copier.overwrite = False
                    copier.bulk_writer = None
            timeout = 0 if pending else _POLL_INTERVAL_SECONDS
            pending |= _retry_while_unavailable(changes.take, timeout)
            pending |= copier.paths_due_for_ttl_check()
    print_status("comparing both sides once more")
    return _retry_while_unavailable(lambda: list(copier.copy(following=True)))


def _retry_while_unavailable(function: Callable[..., T], *arguments: object) -> T:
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
