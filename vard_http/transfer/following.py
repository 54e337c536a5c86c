"""Following the changes of one server with copies of them in another, until that is ended."""

import signal
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from queue import Empty, SimpleQueue
from typing import Final, Protocol, TypeVar

from vard_http.client import Client, ClientError, Item, Result, Watch, errors
from vard_http.transfer import TransferError
from vard_http.transfer.copying import Copying
from vard_http.transfer.tree import is_within, text_of

T = TypeVar("T")

_PAUSE: Final = 1.0
"""Seconds between looks at what has a TTL, and between tries while a server is away."""


class Say(Protocol):
    """Tells a line; one in `passing` is for terminals, and the next replaces it."""

    def __call__(self, text: str, *, passing: bool = False) -> None: ...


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
                self._queue.put(
                    (index if top == b"/" else 0, path if is_within(path, top) else top)
                )
        except errors.EventIndexCleared:
            del self._watches[top]
        except ClientError as error:
            self._queue.put(error)


def follow(copying: Copying, changes: ChangedPaths, say: Say) -> list[str]:
    """Copy everything, then what changes, until Ctrl-C; returns what a last comparison finds.

    `say` gets a line when all is there for the first time, and when a server goes away; after that
    a line in passing. Raises TransferError, ClientError.
    """
    ended = threading.Event()

    def end(*_: object) -> None:
        signal.signal(signal.SIGINT, signal.default_int_handler)
        ended.set()

    signal.signal(signal.SIGINT, end)
    with closing(changes):
        waiting, was_there = changes.take(0), False
        while not ended.is_set():
            if waiting and not (waiting := _insist(say, copying.bring, waiting)):
                told = f"all is there up to index {changes.index}"
                say(f"{told}; {copying.written} nodes were written", passing=was_there)
                # Clients may move now: what differs may be theirs, and they watch for each key.
                was_there, copying.overwrite, copying.ahead = True, False, None
            waiting |= _insist(say, changes.take, 0 if waiting else _PAUSE) | copying.due()
    say("comparing both sides once more")
    return _insist(say, lambda: list(copying.copy(follows=True)))


def _insist(say: Say, work: Callable[..., T], *arguments: object) -> T:
    """What `work` returns; it is tried again while a server is away."""
    is_away = False
    while True:
        try:
            return work(*arguments)
        except (ClientError, TransferError) as error:
            cause = error.__cause__ or error
            if not isinstance(cause, errors.ClusterUnavailable | errors.RaftInternal):
                raise
            say(f"{error}; trying again", passing=is_away)
        is_away = True
        time.sleep(_PAUSE)
