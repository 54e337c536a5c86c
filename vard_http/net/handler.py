"""What a connection and who answers on it know of each other."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, Protocol

from vard_http.net.body import BrokenBody
from vard_http.net.http1 import Head, parse_head
from vard_http.net.limits import ConnectionLimiter, UpgradedProtocol
from vard_http.net.render import Cors, DateClock
from vard_http.net.responses import Response

HEAD_CACHE_ENTRIES: Final = 4096
MAX_CACHED_HEAD_BYTES: Final = 1024
"""Bytes: so that the cache of heads stays below some megabytes."""

WRITE_SLICE_BYTES: Final = 256 << 10
"""Of a longer body only so much is written before others have the event loop."""


class ResponseWriter(Protocol):
    """Where the answer to one request goes: all at once, or in parts between `begin` and `end`.

    `address` is the client's IP address, `peer_names` those that his certificate proves. `slow`
    says that he has not read what he was sent, `unsent` how many bytes of it there are, `lost` that
    he is not there any more. `gone` may be set to what is to be called if he does not wait for the
    end.
    """

    address: str
    peer_names: tuple[bytes, ...]
    write_paused: bool
    on_disconnect: Callable[[], object] | None

    @property
    def unsent_bytes(self) -> int: ...

    @property
    def under_memory_pressure(self) -> bool:
        """Whether many bytes wait for clients altogether."""

    @property
    def disconnected(self) -> bool: ...

    async def drained(self) -> None:
        """Wait until the client has read most of what he was sent, or is gone."""

    def abort(self) -> None:
        """End the connection in the middle of an answer that cannot be finished."""

    def respond(self, response: Response) -> None: ...

    def begin(self, block: bytes, *, cors: bool = True) -> None:
        """Send the head of an answer that goes on, with the header lines `block`."""

    def send(self, part: bytes) -> None: ...

    def end(self, part: bytes = b"") -> None: ...

    def write(self, data: bytes | memoryview) -> None:
        """Send what is a part of a response already, for who has one from elsewhere."""

    def finish_response(self, *, keep_alive: bool) -> None:
        """What was written is a whole response; the connection `keep_alive` for further
        requests."""


class RequestHandler(ABC):
    """Who answers. A place is what `find` gives for the site itself to know again.

    `by_certificate` says whether certificates prove who clients are. `http2` makes what takes over
    a connection that speaks it, one of the crowd that it is given.
    """

    def __init__(
        self, cors: Cors, clock: DateClock | None = None, *, client_cert_auth: bool = False
    ) -> None:
        self.cors = cors
        self.clock = clock or DateClock()
        self.client_cert_auth = client_cert_auth
        self.http2_factory: Callable[[ConnectionLimiter], UpgradedProtocol] | None = None
        self.head_cache: dict[bool, dict[bytes, tuple[Head, Any]]] = {False: {}, True: {}}
        """What `understand` made of usual heads, without TLS and with it: clients repeat them."""
        self._tasks: set[asyncio.Task[None]] = set()

    def parse_and_route(self, text: bytes, secure: bool) -> tuple[Head, Any]:
        """The head in `text`, and where it leads. Raises BadRequest."""
        head, known = parse_head(text), self.head_cache[secure]
        if head.fields.expectation not in (b"", b"100-continue"):
            return head, Response(417, ((b"Connection", b"close"),), cors=False, close=True)
        found = head, self.find_route(head, secure=secure)
        if head.is_simple and len(text) <= MAX_CACHED_HEAD_BYTES:
            if len(known) >= HEAD_CACHE_ENTRIES:
                known.clear()
            known[text] = found
        return found

    @abstractmethod
    def find_route(self, head: Head, *, secure: bool) -> Any:
        """An Answer that is always the same for this head, or a place. Raises BadRequest."""

    @abstractmethod
    def body_limit(self, head: Head, place: Any) -> int:
        """How many bytes of the body count; more than that are not kept."""

    @abstractmethod
    def serve(
        self, head: Head, place: Any, body: bytes | BrokenBody, reply: ResponseWriter
    ) -> None:
        """Answer a whole request, now or later."""

    def spawn(self, answering: Coroutine[None, None, None], reply: ResponseWriter) -> None:
        """Let a request be answered by a task, which ends if the client does not wait for it."""
        task = asyncio.get_running_loop().create_task(answering)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        reply.on_disconnect = task.cancel


async def write_in_slices(
    parts: Iterable[bytes | bytearray], reply: ResponseWriter, *, keep_alive: bool
) -> None:
    """Write a whole response piece by piece; the connection may stay if it `keep_alive`."""
    for part in parts:
        rest = memoryview(part)
        while rest:
            reply.write(rest[:WRITE_SLICE_BYTES])
            rest = rest[WRITE_SLICE_BYTES:]
            await asyncio.sleep(0)
    reply.finish_response(keep_alive=keep_alive)
