"""Adapts the client's v2 watcher, which does all the work, to the output and errors of etcdctl."""

from collections.abc import Iterator
from http import HTTPStatus
from typing import Final

from vard_http._programs.ctl.apis.events import KeyEvent
from vard_http._programs.ctl.session import Session, print_request
from vard_http.client import ClusterUnavailable, EventIndexCleared, Response, Result, Unauthorized
from vard_http.client.model import error_from_response
from vard_http.client.recipes.queueing import now, retry_while_unavailable
from vard_http.client.requests import Call, Request, get_request
from vard_http.client.runtime.streams import Watch
from vard_http.client.transport.exchange import Open, Operation, exchange
from vard_http.client.watching import Item, Resync, Watcher

_NO_RESPONSE: Final = Response(HTTPStatus.OK, {}, b"")

_EVENT_INDEX_CLEARED: Final = 401
"""etcd's error code for events that it no longer has."""


def watch_events(
    session: Session, key: str, *, recursive: bool, after_index: int, may_add_slash: bool
) -> Iterator[KeyEvent]:
    """Yields each change after `after_index`, or from now on if that is 0. Raises ClientError."""
    client = session.cluster
    watcher = _CommandWatcher(session, key, recursive, after_index, may_add_slash)
    with Watch(watcher, client._connections) as events:
        for _ in events:
            # The JSON has what a Result lacks, such as the nanoseconds of an expiration.
            yield KeyEvent.from_response(watcher.response)


class _CommandWatcher(Watcher):
    """Yields events but no Resync: it raises at a gap, and when no member responds any more."""

    def __init__(
        self, session: Session, key: str, recursive: bool, after_index: int, may_add_slash: bool
    ) -> None:
        endpoints = session.cluster._endpoints
        super().__init__(endpoints, key, recursive=recursive, after_index=after_index or None)
        self._options = session.options
        self._given_index = after_index
        self._may_add_slash = may_add_slash
        self.response = _NO_RESPONSE
        """Has ended the last long poll."""

    def start(self) -> Operation[None]:
        """Finds the index at which to start. Like etcdctl, it needs a member but no quorum."""
        try:
            yield from super().start()
        except Unauthorized:
            if not self._add_slash():
                raise
            yield from self.start()
        except ClusterUnavailable:
            self.after = yield from self._read_local_index()
        if self._given_index:  # Nothing was read, so it is not known yet that a member responds.
            yield from self._read_local_index()

    def poll(self, seconds: float) -> Operation[Item | None]:
        try:
            item = yield from super().poll(seconds)
        except Unauthorized:
            if not self._add_slash():
                raise
            return None
        if isinstance(item, Resync):
            self._raise_unless_unchanged(item)
            return None
        if self._failovers >= len(self._endpoints.urls):
            deadline = now() + self._options.total_timeout
            if (yield from retry_while_unavailable(self._read_local_index, deadline)) is None:
                yield from self._read_local_index()  # This last attempt raises the reasons.
        return item

    def _raise_unless_unchanged(self, gap: Resync) -> None:
        """Raises EventIndexCleared, unless the watched key is a file that is older than the gap.

        The server keeps only 1,000 events, so a failover finds a gap whenever the key was quiet.
        """
        response, self.response = self.response, _NO_RESPONSE
        if response.status == HTTPStatus.OK:
            cause = "the cluster was replaced or restored"
            raise EventIndexCleared(_EVENT_INDEX_CLEARED, "Events are lost", cause, gap.etcd_index)
        is_unchanged = gap.node and not gap.node.dir and gap.node.modified_index < gap.lost_from
        # etcdctl rejects an --after-index that is too old in any case.
        is_at_given_index = self._given_index and gap.lost_from == self._given_index + 1
        if is_at_given_index or not is_unchanged:
            raise error_from_response(response)

    def _read_local_index(self) -> Operation[int]:
        """Returns the index of any member that responds. Raises ClusterUnavailable."""
        call = Call(get_request(self._path), lambda response: response.number("x-etcd-index"))
        return exchange(call, self._endpoints)

    def _add_slash(self) -> bool:
        """Returns whether a denied request can be repeated as trailing_slash.py explains."""
        if not self._may_add_slash or self._path.endswith("/"):
            return False
        self._path += "/"
        self.response = _NO_RESPONSE
        return True

    def _listen(self, request: Request, seconds: float) -> Operation[Response | Open]:
        if self._options.debug and self._open is None:
            print_request(self._current_endpoint(), request)
        return super()._listen(request, seconds)

    def _read_event(self, response: Response) -> Result | None:
        self.response = response
        return super()._read_event(response)

    def _copy(self, after: int) -> Watcher:
        copy = super()._copy(after)
        copy._path = self._path
        return copy
