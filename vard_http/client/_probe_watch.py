"""Finds out whether a silent watch behind a load balancer is missing events.

No request can be sent to the member that has such a watch, as the balancer chooses one for each
connection. So a second watch of the same keys is opened. If that gets an event and the first does
not, the first one's member has failed. The second watch delivers nothing, so it cannot lose events.
"""

from collections.abc import Callable
from typing import Protocol

from vard_http.client.errors import ClientError, ClusterUnavailable
from vard_http.client.transport.exchange import Abandon, Operation, Secondary


class _Watcher(Protocol):
    def poll(self, seconds: float) -> Operation[object]:
        """Returns an event, or None. Raises a ClientError at a gap."""


class ProbeWatch:
    """Watches for the events after the index `after`, beside a watch that should get them too.

    `open_watcher` returns a watcher that starts after the given index, and the cluster's index.
    """

    def __init__(
        self, open_watcher: Callable[[int], Operation[tuple[_Watcher, int]]], after: int
    ) -> None:
        self._open_watcher = open_watcher
        self._after = after
        """The next watcher starts after this index."""
        self._watcher: _Watcher | None = None
        self._has_event = False

    def renew(self) -> None:
        """Makes the next look use another connection, in case this one's member has failed too.

        The new watcher starts where the cluster was when the old one was opened, so they overlap.
        """
        self._watcher = None

    def has_missed_event(self) -> Operation[bool]:
        """Returns whether the previous look found an event, and otherwise looks without waiting.

        The delay gives a healthy member time to deliver the event on the first watch.
        """
        if self._has_event:
            return True
        try:
            if self._watcher is None:
                self._watcher, self._after = yield from self._open_watcher(self._after)
            self._has_event = (yield from _on_secondary(self._watcher.poll(0))) is not None
        except ClusterUnavailable:
            pass  # The balancer has chosen a member that has failed. The next look tries again.
        except ClientError:
            self.renew()  # The history did not reach back that far.
        return False

    def close(self) -> Operation[None]:
        """Closes the connection."""
        yield Secondary(Abandon())


def _on_secondary[T](operation: Operation[T]) -> Operation[T]:
    """Runs an operation without disturbing the open long poll."""
    try:
        step = next(operation)
        while True:
            step = operation.send((yield Secondary(step)))
    except StopIteration as end:
        result: T = end.value
        return result
