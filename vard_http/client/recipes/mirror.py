"""`client.mirror`, a local copy of a directory that a watch updates."""

import asyncio
from collections.abc import ItemsView, Iterator, Mapping, ValuesView
from functools import partial
from typing import Any, Final

from vard_http.client.errors import ClientError
from vard_http.client.model import Node
from vard_http.client.recipes.queueing import retry_while_unavailable
from vard_http.client.runtime._tasks import BackgroundTasks
from vard_http.client.runtime.methods import coroutine_method
from vard_http.client.runtime.sync import Asynchronous, Blocking, ClientResource, wait_for
from vard_http.client.transport.exchange import Operation, Pause
from vard_http.client.watching import BaseWatcher

_RETRY_AFTER_ERROR_SECONDS: Final = 5.0
"""An attempt can cost the cluster a password check, or a read of all keys."""


class BaseMirror(ClientResource, Mapping[str, str]):
    """Presents the keys below a directory as a mapping: `with client.mirror("/config") as config:`.

    `config["colour"]` is the value of `/config/colour`, as a string. Reading it sends no request.
    Each read sees one revision, so use `items()` for several keys that belong together. The mirror
    follows the cluster, and loads everything again after a lost connection or lost events; `wait`
    waits for a change. While the cluster is unreachable or refuses the client, the mirror shows its
    last state and keeps trying. A blocking mirror also follows the cluster in the child of a fork.
    """

    def __init__(self, client: ClientResource, directory: str) -> None:
        super().__init__(client)
        self._prefix = self._key_api.prefix(directory)
        self._values: dict[str, str] = {}
        """A revision changes or replaces it in one step, so readers need no lock."""
        self._changed = asyncio.Event()
        self._error: ClientError | None = None
        """Says why the mirror does not follow the cluster, until it has been loaded again."""
        self._tasks: BackgroundTasks | None = None
        self._is_open = False
        self._was_watch_open = False
        self._known_closed = 0
        """So many connections were closed at a time when the mirror was known to be right."""
        self.revision = 0
        """The mirror reflects all changes up to this revision (in v2, this etcd index)."""

    def __getitem__(self, key: str) -> str:
        return self._current_values()[key]

    def __iter__(self) -> Iterator[str]:
        return iter(list(self._current_values()))

    def __len__(self) -> int:
        return len(self._current_values())

    def items(self) -> ItemsView[str, str]:
        """Returns the keys and values of one revision, which later changes do not affect."""
        return self._current_values().copy().items()

    def values(self) -> ValuesView[str]:
        """Returns the values of one revision, which later changes do not affect."""
        return self._current_values().copy().values()

    @coroutine_method
    async def wait(self) -> None:
        """Waits until something has changed since the last `wait`, or since the mirror started.

        Raises the cluster's error while that refuses the mirror, as without read permission.
        """
        await self._follow_in_this_process()
        await self._changed.wait()
        assert self._tasks is not None
        (task,) = self._tasks.tasks
        if task.done():
            task.result()  # raises the error that ended the task
        if self._error is not None:
            raise self._error.with_traceback(None)
        self._changed.clear()

    async def _begin(self) -> None:
        self._set_all(*await self._execute(self._load()))
        self._start_following()

    async def _end(self) -> None:
        self._is_open = False
        if self._tasks is not None:
            self._tasks.cancel()

    @property
    def _is_inherited(self) -> bool:
        """Returns whether this is an open mirror that only the parent of a fork updates."""
        return self._is_open and self._tasks is not None and self._tasks.are_inherited

    def _current_values(self) -> dict[str, str]:
        if self._is_inherited:
            self._resume_after_fork()
        return self._values

    def _resume_after_fork(self) -> None:
        raise RuntimeError("the mirror was opened before a fork; open another in this process")

    async def _follow_in_this_process(self) -> None:
        """Starts over in the child of a fork, and otherwise does nothing."""
        if not self._is_inherited:
            return
        nodes, revision = await self._execute(self._load())
        if self._is_inherited:  # Another thread may have been faster.
            self._changed = asyncio.Event()
            self._update_all(nodes, revision)
            self._start_following()

    def _start_following(self) -> None:
        self._tasks = BackgroundTasks(self._execute(self._follow()))
        self._tasks.tasks[0].add_done_callback(lambda task: self._changed.set())
        self._is_open = True

    def _load(self) -> Operation[tuple[list[Node], int]]:
        self._was_watch_open = False
        self._known_closed = self._connections.closed_by_server
        return self._key_api.read(self._prefix, deep=True)

    def _may_be_another_server(self, watch: BaseWatcher[Any]) -> bool:
        """Returns whether a server may have restarted between two requests, so that neither failed.

        That happens if this process is paused. It is called after each poll of the watch.
        """
        closed = self._connections.closed_by_server
        if watch.is_open and self._was_watch_open:  # A restart would break the open poll.
            self._known_closed = closed
        self._was_watch_open = watch.is_open
        return closed != self._known_closed

    def _follow(self) -> Operation[None]:
        """Applies events, and reloads everything when they do not suffice.

        No error of the cluster ends it, since a program that only reads would never notice that.
        """
        while True:
            try:
                if self._error is None:
                    yield from self._apply_events()
                listing = yield from retry_while_unavailable(self._load)
            except ClientError as error:
                self._error = error
                self._changed.set()
                yield Pause(_RETRY_AFTER_ERROR_SECONDS)
            else:
                assert listing is not None
                self._update_all(*listing)

    def _apply_events(self) -> Operation[None]:
        """Applies one revision at a time, and returns when everything has to be loaded again."""
        watch = self._key_api.watch(self._prefix, self.revision)
        changes: list[Node] = []
        is_in_doubt = partial(self._may_be_another_server, watch)
        while node := (yield from self._key_api.change(watch, is_in_doubt)):
            changes.append(node)
            if watch.after >= node.modified_index:  # the last event of its revision
                self._apply(changes, watch.after)
                changes = []

    def _apply(self, changes: list[Node], revision: int) -> None:
        start = len(self._prefix)
        # A revision can change a key twice. A shorter key is a file in the directory's place.
        latest = {node.key[start:]: node.value for node in changes if len(node.key) >= start}
        written = {name: value for name, value in latest.items() if value is not None}
        deleted = latest.keys() - written.keys()
        is_one_step = len(latest) == 1 or not deleted
        values = self._values if is_one_step else self._values.copy()
        for name in deleted:
            values.pop(name, None)
        values.update(written)
        self._values = values
        self.revision = revision
        self._changed.set()

    def _set_all(self, nodes: list[Node], revision: int) -> None:
        self._values = {node.key[len(self._prefix) :]: node.value or "" for node in nodes}
        self.revision = revision
        self._error = None

    def _update_all(self, nodes: list[Node], revision: int) -> None:
        """Replaces the contents, and wakes `wait` unless they and the revision are as before."""
        before = (self.revision, self._values)
        self._set_all(nodes, revision)
        if (self.revision, self._values) != before:
            self._changed.set()


class Mirror(Blocking, BaseMirror):
    __doc__ = BaseMirror.__doc__

    def _resume_after_fork(self) -> None:
        wait_for(self._follow_in_this_process())


class AsyncMirror(Asynchronous, BaseMirror):
    """A `Mirror` for `async with`, whose `wait` is awaited."""
