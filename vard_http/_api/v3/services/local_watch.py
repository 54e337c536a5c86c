"""Lets code in this process watch keys with a client's permissions.

The Lock and Election services use it to wait for changes.
"""

import asyncio
from collections.abc import Sequence

from vard_http._api.v3.rpc.calls import NO_SUFFIXES, Call, LocalCall
from vard_http._api.v3.rpc.large_response import LargeResponse
from vard_http._api.v3.services.watch import WatchService
from vard_http._protobuf.messages import FilterType, WatchCreateRequest, WatchRequest, WatchResponse
from vard_http._protobuf.protobuf import Message
from vard_http._statemachine.mvcc.errors import UNKNOWN, StatusError


class LocalWatch(LocalCall):
    """Acts as the call of a watch stream whose responses are awaited with `next`."""

    def __init__(self, service: WatchService, call: Call) -> None:
        """Opens a watch stream with the credentials of `call`."""
        super().__init__(call.metadata, call.peer, call.certificate_names)
        self._responses: asyncio.Queue[WatchResponse | LargeResponse] = asyncio.Queue()
        self._handler = service.watch(self)

    def add(
        self, key: bytes, start_revision: int, end: bytes = b"", *, only_deletes: bool = False
    ) -> None:
        """Starts watching a key, or the range from `key` to `end`."""
        filters: list[int] = [FilterType.NOPUT] if only_deletes else []
        create = WatchCreateRequest(
            key=key, range_end=end, start_revision=start_revision, filters=filters
        )
        self._handler.receive(WatchRequest(create_request=create))

    async def next(self) -> WatchResponse:
        """Returns the next response, which has no events if the start revision was compacted.

        Raises StatusError if the watch was rejected.
        """
        queued = await self._responses.get()
        response: WatchResponse
        response = await queued.read_all() if isinstance(queued, LargeResponse) else queued
        if self._responses.empty():
            self._handler.resume()
        if response.cancel_reason:
            raise StatusError(UNKNOWN, response.cancel_reason)
        return response

    def close(self) -> None:
        """Cancels all watches and releases the unread responses."""
        self._handler.close()
        del self._handler  # It refers back to this call.
        while not self._responses.empty():
            unread = self._responses.get_nowait()
            if isinstance(unread, LargeResponse):
                unread.close()

    # The Watch service calls these methods.

    @property
    def busy(self) -> bool:
        """Buffers one response. Later events are read from the store when they are needed."""
        return not self._responses.empty()

    def send(
        self, response: Message, _: Sequence[bytes] = NO_SUFFIXES, encoded: bytes = b""
    ) -> None:
        assert isinstance(response, WatchResponse)
        if response.events or response.canceled:  # Confirmations and progress are of no interest.
            self._responses.put_nowait(response)

    def send_large(self, response: LargeResponse, *, last: bool = False) -> None:
        self._responses.put_nowait(response)
