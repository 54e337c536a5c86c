"""Opens a watch of the upstream's keys below a prefix, and decodes its responses."""

from collections.abc import AsyncIterator, Mapping, Sequence
from typing import Protocol, TypeVar

import msgspec

from vard_http.client import ClientError
from vard_http.client.requests import Call, Request, json_request
from vard_http.client.v3 import messages as v3
from vard_http.gateway.layout import subtree_end
from vard_http.gateway.mirror import KeyChange

T = TypeVar("T")

Changes = Mapping[int, Sequence[KeyChange]]
"""Changes maps revisions, in order, to their changes."""


class V3Client(Protocol):
    """Calls a v3 JSON API and manages auth tokens, as v3.AsyncClient does."""

    async def call(self, call: Call[T]) -> T:
        """Executes a call and returns its result, or raises its error."""

    def stream(self, request: Request) -> AsyncIterator[bytes]:
        """Yields the response body in pieces. Raises ClientError, also if it is truncated."""


class Unavailable(ClientError):
    """Raised when the mirror does not receive the upstream's changes."""


class WatchCompacted(Unavailable):
    """Raised when the upstream no longer has the changes that a watch needs next."""


class _KeyValue(msgspec.Struct, gc=False):
    key: bytes
    mod_revision: int
    value: bytes = b""
    lease: int = 0
    create_revision: int = 0


class _WatchEvent(msgspec.Struct, gc=False):
    kv: _KeyValue
    type: str = ""


class _WatchResponse(msgspec.Struct):
    events: Sequence[_WatchEvent] = ()
    canceled: bool = False
    cancel_reason: str = ""
    compact_revision: int = 0


class _StreamMessage(msgspec.Struct):
    result: _WatchResponse | None = None


def open_watch(client: V3Client, prefix: bytes, after: int) -> AsyncIterator[bytes]:
    """Returns the response body of a watch of the changes that follow the revision `after`."""
    create_request = {
        "key": v3.to_base64(prefix + b"/"),
        "range_end": v3.to_base64(subtree_end(prefix)),
        "start_revision": after + 1,
    }
    return client.stream(json_request("POST", "/v3/watch", {"create_request": create_request}))


def decode_changes(line: bytes, prefix: bytes) -> Changes:
    """Decodes one line of a watch. Raises ClientError if it reports the end of the watch.

    The changes of one revision never span two responses.
    """
    try:
        result = msgspec.json.decode(line, type=_StreamMessage, strict=False).result
    except msgspec.DecodeError as error:
        raise Unavailable(f"not a watch response: {error}") from error
    if result is None:
        v3.read_stream_message(line)  # This raises the error that the line reports.
        raise Unavailable("not a watch response")
    if result.compact_revision:
        raise WatchCompacted(f"the revisions before {result.compact_revision} are compacted")
    if result.canceled:
        raise Unavailable(result.cancel_reason or "the watch was cancelled")
    changes: dict[int, list[KeyChange]] = {}
    for event in result.events:
        kv = event.kv
        key = kv.key[len(prefix) :]
        relative = v3.KeyValue(key, kv.value, kv.lease, kv.mod_revision, kv.create_revision)
        changes.setdefault(relative.revision, []).append(
            KeyChange(relative, event.type == "DELETE")
        )
    return changes


async def first_change(client: V3Client, prefix: bytes, after: int) -> int:
    """Waits for the first change that follows the revision `after`, and returns its revision.

    Raises ClientError.
    """
    lines = v3.LineSplitter()
    async for piece in open_watch(client, prefix, after):
        for line in lines.feed(piece):
            if changes := decode_changes(line, prefix):
                return min(changes)
    raise Unavailable("the connection was closed")
