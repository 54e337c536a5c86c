"""What 0.7.0 had for following a v3 store through its JSON API."""

from collections.abc import AsyncIterator
from contextlib import aclosing

from vard_http._apis.gateway.protocol import Unavailable
from vard_http._apis.gateway.remote import RemoteUpstream, V3Client, watch_request
from vard_http._server.local_upstream import LocalUpstream
from vard_http.client import ClientError
from vard_http.client.requests import Request


class LocalV3Client(LocalUpstream):
    """Implements `V3Client` as well as `Upstream`, so that `V2OnV3` still accepts it."""

    async def stream(self, request: Request) -> AsyncIterator[bytes]:
        """Yields the lines of a streaming response. Raises ClientError."""
        path = request.target.removeprefix("/v3/")
        api = self._get_api()
        response = await api.call_in_process(path, request.body or b"", request.token or "")
        if response.lines is None:
            raise ClientError(response.body.decode())
        async for line in response.lines:
            yield line


def open_watch(client: V3Client, prefix: bytes, after: int) -> AsyncIterator[bytes]:
    """Returns the response body of a watch of the changes that follow the revision `after`."""
    return client.stream(watch_request(prefix, after))


async def first_change(client: V3Client, prefix: bytes, after: int) -> int:
    """Waits for the first change after a revision, and returns its own. Raises ClientError."""
    async with aclosing(RemoteUpstream(client).watch(prefix, after, lambda: None)) as updates:
        async for update in updates:
            if update.changes:
                return min(update.changes)
    raise Unavailable("the connection was closed")
