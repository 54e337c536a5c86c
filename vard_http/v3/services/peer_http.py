"""This module sends HTTP requests to the peer ports of other members.

aiohttp is imported with the first request. That would add a third to the time that a server needs
to start, and a cluster of one member never sends a request.
"""

import asyncio
import importlib
from collections.abc import Callable
from ssl import SSLContext
from typing import TYPE_CHECKING, Final

if TYPE_CHECKING:
    import aiohttp

CONNECT_TIMEOUT_SECONDS: Final = 5.0


class PeerHttpClient:
    """A PeerHttpClient posts requests to other members, and keeps its connections for reuse."""

    def __init__(self, make_context: Callable[[], SSLContext]) -> None:
        """`make_context` returns the TLS context for an https URL."""
        self._make_context = make_context
        self._session: aiohttp.ClientSession | None = None
        self._closed = False

    async def aclose(self) -> None:
        """Closes all connections."""
        self._closed = True
        if self._session is not None:
            await self._session.close()

    async def post(self, url: str, body: bytes, max_bytes: int) -> tuple[int, bytes]:
        """Returns the response's status and at most `max_bytes` of its body. Raises OSError."""
        session = self._session or await self._open_session()
        import aiohttp

        tls = self._make_context() if url.startswith("https") else True
        try:
            async with session.post(url, data=body, ssl=tls, allow_redirects=False) as response:
                try:
                    return response.status, await response.content.readexactly(max_bytes)
                except asyncio.IncompleteReadError as short_read:
                    return response.status, short_read.partial
        except aiohttp.ClientError as error:
            raise ConnectionError(repr(error)) from error

    async def _open_session(self) -> "aiohttp.ClientSession":
        # In another thread, the import does not delay heartbeats.
        await asyncio.to_thread(importlib.import_module, "aiohttp")
        import aiohttp

        if self._closed:
            raise ConnectionError("the member is stopping")
        if self._session is None:  # A concurrent request may have opened it meanwhile.
            timeout = aiohttp.ClientTimeout(connect=CONNECT_TIMEOUT_SECONDS)
            # Without a DNS cache, a member whose name has a new address is found immediately.
            connector = aiohttp.TCPConnector(use_dns_cache=False)
            self._session = aiohttp.ClientSession(
                connector=connector,
                timeout=timeout,
                # Members use neither cookies nor these headers, which cost time in each request.
                cookie_jar=aiohttp.DummyCookieJar(),
                skip_auto_headers=("Accept", "Accept-Encoding", "User-Agent"),
            )
        return self._session
