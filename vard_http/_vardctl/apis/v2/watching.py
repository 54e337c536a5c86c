"""Adapts the client's v2 watcher, which does all the work, to the output and errors of etcdctl."""

from collections.abc import Generator
from contextlib import suppress
from http import HTTPStatus
from typing import Final

from vard_http._vardctl.apis.events import KeyEvent
from vard_http._vardctl.output.console import echo_error
from vard_http._vardctl.session import Session, print_request
from vard_http.client import (
    ClusterUnavailable,
    EventIndexCleared,
    Node,
    Response,
    Result,
)
from vard_http.client.model import error_from_response
from vard_http.client.recipes.own_key import now
from vard_http.client.recipes.queueing import retry_while_unavailable
from vard_http.client.requests import Call, Request, get_request
from vard_http.client.runtime.streams import Watch
from vard_http.client.transport.exchange import Open, Operation, exchange
from vard_http.client.watching import Item, Resync, Watcher, parse_state

_NO_RESPONSE: Final = Response(HTTPStatus.OK, {}, b"")

_EVENT_INDEX_CLEARED: Final = 401
"""etcd's error code for events that it no longer has."""

_DELETIONS: Final = ("delete", "compareAndDelete", "expire")

_REPLAY_POLL_SECONDS: Final = 0.5
"""A poll that stays open for this long shows that the history has no further event for it."""


def watch_events(
    session: Session, key: str, *, recursive: bool, after_index: int, forever: bool
) -> Generator[KeyEvent]:
    """Yields each change after `after_index`, or from now on if that is 0. Raises ClientError."""
    client = session.cluster
    watcher = _CommandWatcher(session, key, recursive, after_index, forever)
    with Watch(watcher, client._connections) as events:
        for _ in events:
            # The JSON has what a Result lacks, such as the nanoseconds of an expiration.
            yield KeyEvent.from_response(watcher.response)


class _CommandWatcher(Watcher):
    """Yields events but no Resync. Unless `forever`, it raises when no member responds any more.

    The server keeps only 1,000 events, so a new connection finds a gap whenever the keys were
    quiet. The watch continues if they are as it last saw them, and otherwise it raises.
    """

    def __init__(
        self, session: Session, key: str, recursive: bool, after_index: int, forever: bool
    ) -> None:
        super().__init__(session.cluster._endpoints, key, recursive=recursive)
        self._options = session.options
        self._forever = forever
        self._given_index = after_index
        """No event up to this index is yielded. It becomes 0 once the watch has passed it."""
        self._values: dict[str, str] | None = None
        """Has the watched files: those at the start, plus the events. None means unknown."""
        self._replay_end = 0
        """The events up to this index are in `_values`, but may not have been yielded yet."""
        self.response = _NO_RESPONSE
        """Has ended the last long poll."""

    def start(self) -> Operation[None]:
        """Reads the watched keys, and finds the index at which to start."""
        index = yield from self._read_values()
        self._replay_end = index
        # The events before an index in the future are needed to keep `_values` current.
        self.after = min(self._given_index or index, index)

    def poll(self, seconds: float) -> Operation[Item | None]:
        if self.after >= self._given_index:
            self._given_index = 0
        if self.after < self._replay_end:
            seconds = min(seconds, _REPLAY_POLL_SECONDS)
        item = yield from super().poll(seconds)
        if isinstance(item, Resync):
            self._pass_gap(item)
            return None
        if item is not None:
            self._apply(item)
            return item if self.after > self._given_index else None
        if self._open and self._open.head.number("x-etcd-index") >= self._replay_end:
            self._replay_end = 0
        if not self._forever and self._failovers >= len(self._endpoints.urls):
            deadline = now() + self._options.total_timeout
            if (yield from retry_while_unavailable(self._read_local_index, deadline)) is None:
                yield from self._read_local_index()  # This last attempt raises the reasons.
        return None

    def _pass_gap(self, gap: Resync) -> None:
        """Raises EventIndexCleared, unless the watched keys are as the watch last saw them."""
        response, self.response = self.response, _NO_RESPONSE
        last_seen = self._values if gap.lost_from > self._replay_end else None
        self._values = self._values_of(gap.node)
        self._replay_end = 0
        if gap.lost_from <= gap.etcd_index <= self._given_index:
            return  # None of the lost events was asked for.
        if self._values == last_seen:
            echo_error("Events may be lost, but the watched keys are unchanged; continuing")
        elif response.status == HTTPStatus.OK:
            cause = "the cluster was replaced or restored"
            raise EventIndexCleared(_EVENT_INDEX_CLEARED, "Events are lost", cause, gap.etcd_index)
        else:
            raise error_from_response(response)

    def _values_of(self, node: Node | None) -> dict[str, str]:
        """Returns the watched files in the result of a read."""
        if node is None or (node.dir and not self._recursive):
            return {}
        return {leaf.key: leaf.value or "" for leaf in node.leaves()}

    def _apply(self, event: Result) -> None:
        """Updates `_values` with an event."""
        if self._values is None:
            return
        node = event.node
        is_deletion = event.action in _DELETIONS
        if is_deletion and node.dir:
            for key in [key for key in self._values if key.startswith(f"{node.key}/")]:
                del self._values[key]
        elif is_deletion or node.dir:  # A new directory can replace a file.
            self._values.pop(node.key, None)
        else:
            self._values[node.key] = node.value or ""

    def _read_values(self) -> Operation[int]:
        """Sets `_values`, and returns the index of that state. Raises ClientError.

        Like etcdctl, a watch needs a member but no quorum. It also starts if the directory is too
        large to be read in time, and then cannot pass a gap.
        """
        # Without a given index, the state of a member that lags would make old events seem new.
        for quorum in (False,) if self._given_index else (True, False):
            query = {"quorum": quorum or None, "recursive": self._recursive or None}
            call = Call(get_request(self._path, query), parse_state)
            with suppress(ClusterUnavailable):
                node, index, self._cluster = yield from exchange(call, self._endpoints)
                self._values = self._values_of(node)
                return index
        return (yield from self._read_local_index())

    def _read_local_index(self) -> Operation[int]:
        """Returns the index of any member that responds. Raises ClusterUnavailable."""
        call = Call(get_request(self._path), lambda response: response.number("x-etcd-index"))
        return exchange(call, self._endpoints)

    def _listen(self, request: Request, seconds: float) -> Operation[Response | Open]:
        if self._options.debug and self._open is None:
            print_request(self._current_endpoint(), request)
        return super()._listen(request, seconds)

    def _read_event(self, response: Response) -> Result | None:
        self.response = response
        return super()._read_event(response)
