"""Calls a streaming method from this process, without encoding its responses."""

import asyncio
from collections import deque
from collections.abc import Sequence
from typing import Any, Final

from vard_http._api.v3.rpc.calls import NO_SUFFIXES, LocalCall, Streaming
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._protobuf.protobuf import Message, encode
from vard_http._statemachine.mvcc.errors import CANCELED, StatusError

MAX_UNREAD_BYTES: Final = 256 << 10
"""The stream is busy while responses of this size wait for `read`."""


class LocalStream(LocalCall):
    """Implements `Call` for an endless stream with one request, such as a single watch.

    `names` authenticate the caller as a certificate's common names would.
    """

    def __init__(self, method: Streaming, request: Message, names: tuple[bytes, ...]) -> None:
        super().__init__({}, "", names)
        self._unread: deque[Message | LargeResponse] = deque()
        self._unread_bytes = 0
        self._error: StatusError | None = None
        self._changed = asyncio.Event()
        self._handler = method.open(self)
        self.trace.request_count = 1
        self._handler.receive(request)

    async def read(self) -> list[Any]:
        """Waits for responses and returns all that have arrived. Raises StatusError at the end."""
        while not self._unread:
            if self._error is not None:
                raise self._error.status.error()
            self._unread_bytes = 0
            self._changed.clear()
            self._handler.resume()
            await self._changed.wait()
        responses = []
        while self._unread:
            item = self._unread.popleft()
            responses.append(await item.read_all() if isinstance(item, LargeResponse) else item)
        return responses

    def close(self) -> None:
        """Ends the call and releases the unread responses."""
        self.end()
        self._handler.close()
        del self._handler  # It refers back to this call.
        for response in self._unread:
            if isinstance(response, LargeResponse):
                response.close()
        self._unread.clear()

    # The service calls these methods.

    @property
    def busy(self) -> bool:
        return self._unread_bytes >= MAX_UNREAD_BYTES

    @property
    def closed(self) -> bool:
        return self._error is not None

    def send(
        self, response: Message, _: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
        if self._error is None:
            self._add(response, len(encoded or encode(response)))

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        if self._error is None:
            self._add(response, response.size)
        else:
            response.close()

    def end(self, error: StatusError | None = None) -> None:
        # The original's traceback may refer to this call, which would make a cycle.
        self._error = error.status.error() if error else StatusError(CANCELED, "the call has ended")
        self._changed.set()

    def _add(self, response: Message | LargeResponse, size: int) -> None:
        self._unread.append(response)
        self._unread_bytes += size
        self.trace.response_bytes += size
        self._changed.set()
