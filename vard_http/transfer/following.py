"""Following the changes of one server with copies of them in another, until that is ended."""

import threading
import time
from collections.abc import Sequence
from queue import Empty, SimpleQueue
from types import TracebackType
from typing import Final, Protocol, Self

from vard_http.client import (
    Client,
    ClientError,
    ClusterUnavailable,
    Item,
    RaftInternal,
    Resync,
    Watch,
)
from vard_http.transfer import TransferError
from vard_http.transfer.copying import Copying
from vard_http.transfer.tree import is_within, text_of

_PAUSE: Final = 1.0
"""Seconds between looks at what has a TTL, and between tries while a server is away."""


class Say(Protocol):
    """Tells a line; one in `passing` is for terminals, and the next replaces it."""

    def __call__(self, text: str, *, passing: bool = False) -> None: ...


class ChangedPaths:
    """The paths that change at a server, from now on until `end`."""

    def __init__(self, source: Client, hidden: Sequence[bytes]) -> None:
        """Raises ClusterUnavailable, Unauthorized."""
        self._queue: SimpleQueue[tuple[int, bytes] | ClientError | None] = SimpleQueue()
        # Who watches the root hears nothing of hidden nodes.
        self._watches = {top: source.watch(text_of(top), recursive=True) for top in (b"/", *hidden)}
        self.index = self._watches[b"/"].index
        """Up to which all changes were taken, but for those of hidden nodes."""

    def __enter__(self) -> Self:
        for top, watch in self._watches.items():
            threading.Thread(target=self._listen, args=(top, watch), daemon=True).start()
        return self

    def __exit__(self, *_: type[BaseException] | BaseException | TracebackType | None) -> None:
        for watch in self._watches.values():
            watch.close()

    def end(self) -> None:
        """Have `take` return None. May be called from a signal handler."""
        self._queue.put(None)

    def take(self, seconds: float) -> set[bytes] | None:
        """What has changed since the last call; waits so long for something. Raises ClientError."""
        paths: set[bytes] = set()
        try:
            change = self._queue.get(timeout=seconds)
            while True:
                if change is None:
                    return None
                if isinstance(change, ClientError):
                    raise change
                index, path = change
                self.index = max(self.index, index)
                paths.add(path)
                change = self._queue.get_nowait()
        except Empty:
            return paths

    def _listen(self, top: bytes, watch: Watch[Item]) -> None:
        try:
            for item in watch:
                if isinstance(item, Resync):
                    index, path = item.etcd_index, top
                else:
                    index, path = item.node.modified_index, item.node.key.encode()
                # What is removed above a hidden node takes it along.
                path = path if is_within(path, top) else top
                self._queue.put((index if top == b"/" else 0, path))
        except ClientError as error:
            self._queue.put(error)


def follow(copying: Copying, changes: ChangedPaths, say: Say) -> None:
    """Copy everything, then what changes, until `changes` ends.

    Only the first copy overwrites what is different: later that may be by clients that have moved.
    While a server is away it is tried again. `say` gets a line when all is there for the first
    time, and when a server goes away; after that a line in passing. Raises TransferError,
    ClientError.
    """
    waiting = {b"/"}
    was_there = is_away = False
    while (changed := changes.take(0 if waiting else _PAUSE)) is not None:
        waiting |= changed | copying.due()
        if not waiting:
            continue
        try:
            waiting = copying.bring(waiting)
        except (ClientError, TransferError) as error:
            if not isinstance(error.__cause__ or error, ClusterUnavailable | RaftInternal):
                raise
            say(f"{error}; trying again", passing=is_away)
            is_away = True
            time.sleep(_PAUSE)
            continue
        is_away = False
        if not waiting:
            say(
                f"all is there up to index {changes.index}; {copying.written} nodes were written",
                passing=was_there,
            )
            was_there, copying.overwrite = True, False
