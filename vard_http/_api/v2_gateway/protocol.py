"""What the gateway needs from the v3 store that holds the v2 keys.

remote.py implements it for another cluster, and _server/local_upstream.py for a member's own store.
"""

from collections.abc import AsyncGenerator, Callable, Mapping, Sequence
from typing import NamedTuple, Protocol

from vard_http._api.v2_gateway.mirror import KeyChange
from vard_http._protobuf.messages import TxnRequest, TxnResponse
from vard_http.client import ClientError
from vard_http.client.requests import Call

Changes = Mapping[int, Sequence[KeyChange]]
"""Maps revisions, in order, to all their changes."""


class WatchUpdate(NamedTuple):
    changes: Changes
    is_large: bool
    """True if applying all changes at once would stall the event loop."""


class Unavailable(ClientError):
    """Raised when the mirror does not receive the upstream's changes."""


class WatchCompacted(Unavailable):
    """Raised when the upstream no longer has the changes that a watch needs next."""


def watch_error(compact_revision: int, cancel_reason: str) -> Unavailable:
    """Returns the error for a watch that the upstream has cancelled."""
    if compact_revision:
        return WatchCompacted(f"the revisions before {compact_revision} are compacted")
    return Unavailable(cancel_reason or "the watch was cancelled")


class Upstream(Protocol):
    """Gives a gateway access to the v3 store that has its keys.

    All methods raise ClientError. Those that every write needs are not tied to JSON.
    """

    def count_connections(self) -> int:
        """Returns how many connections have been opened. A new one may lead to another store."""

    async def call[T](self, call: Call[T]) -> T:
        """Executes a call of the JSON API and returns its result."""

    async def txn(self, request: TxnRequest) -> TxnResponse:
        """Executes a transaction at most once. The result may lack its operations' responses."""

    def watch(
        self, prefix: bytes, after: int, on_data: Callable[[], None]
    ) -> AsyncGenerator[WatchUpdate]:
        """Yields the changes below `prefix` that follow the revision `after`.

        The first update, which may be empty, confirms the watch. `on_data` is called whenever
        anything arrives, even a part of an update.
        """
