"""A response, whose body is read on demand."""

from collections.abc import Callable
from contextlib import closing

import h11

from vard_http._dial.http.connection import Connection


def headers_of(head: h11.Response) -> dict[str, str]:
    """Returns the last value of each header, by its name in lower case."""
    pairs = head.headers.raw_items()
    return {name.decode().lower(): value.decode("latin-1") for name, value in pairs}


class Response:
    """Holds a connection until its body has been read to the end, or it is closed.

    `headers` has its names in lower case. `raw_headers` keeps their case, order and repetitions.
    """

    def __init__(
        self,
        head: h11.Response,
        connection: Connection,
        timeout: float | None,
        release: Callable[[Connection], None],
    ) -> None:
        self.status = head.status_code
        self.raw_headers = head.headers.raw_items()
        self.headers = headers_of(head)
        self.complete = False
        self._connection = connection
        self._timeout = timeout
        self._release = release
        self._is_early = not connection.sent  # The server has not waited for the whole request.

    async def read(self, max_bytes: int) -> bytes:
        """Returns the rest of the body. Raises OSError, also if that exceeds `max_bytes`."""
        body = bytearray()
        with closing(self):
            while piece := await self.read_some():
                body += piece
                if len(body) > max_bytes:
                    raise ConnectionError(f"the response exceeds {max_bytes} bytes")
        return bytes(body)

    async def read_some(self) -> bytes:
        """Returns the next piece of the body, or b"" at its end. Raises OSError.

        Reading can continue after a cancellation.
        """
        if self.complete:
            return b""
        event = await self._connection.next_event(self._timeout)
        if isinstance(event, h11.Data):
            return bytes(event.data)
        self.complete = True
        if self._connection.keeps_alive() and not self._is_early:
            self._release(self._connection)
        else:
            self._connection.abort()
        return b""

    def close(self) -> None:
        """Abandons the rest of the body, if there is any, by closing the connection."""
        if not self.complete:
            self._connection.abort()
