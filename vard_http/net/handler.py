"""What a connection and who answers on it know of each other."""

import asyncio
from abc import ABC, abstractmethod
from collections.abc import Callable, Coroutine, Iterable
from typing import Any, Final, Protocol

from vard_http.net.body import BrokenBody
from vard_http.net.http1 import Head, parse_head
from vard_http.net.limits import Crowd, Successor
from vard_http.net.render import Cors, DateClock
from vard_http.net.responses import Answer

CACHED_HEADS: Final = 4096
MAX_CACHED_HEAD: Final = 1024
"""Bytes: so that the cache of heads stays below some megabytes."""

PIECE_BYTES: Final = 256 << 10
"""Of a longer body only so much is written before others have the event loop."""


class Reply(Protocol):
    """Where the answer to one request goes: all at once, or in parts between `begin` and `end`.

    `address` is the client's IP address, `peer_names` those that his certificate proves. `slow`
    says that he has not read what he was sent, `unsent` how many bytes of it there are, `lost` that
    he is not there any more. `gone` may be set to what is to be called if he does not wait for the
    end.
    """

    address: str
    peer_names: tuple[bytes, ...]
    slow: bool
    gone: Callable[[], object] | None

    @property
    def unsent(self) -> int: ...

    @property
    def crowded(self) -> bool:
        """Whether many bytes wait for clients altogether."""

    @property
    def lost(self) -> bool: ...

    async def drained(self) -> None:
        """Wait until the client has read most of what he was sent, or is gone."""

    def abort(self) -> None:
        """End the connection in the middle of an answer that cannot be finished."""

    def respond(self, answer: Answer) -> None: ...

    def begin(self, block: bytes, *, cors: bool = True) -> None:
        """Send the head of an answer that goes on, with the header lines `block`."""

    def send(self, part: bytes) -> None: ...

    def end(self, part: bytes = b"") -> None: ...

    def write(self, data: bytes | memoryview) -> None:
        """Send what is a part of a response already, for who has one from elsewhere."""

    def done(self, *, stays: bool) -> None:
        """What was written is a whole response; the connection `stays` for further requests."""


class Site(ABC):
    """Who answers. A place is what `find` gives for the site itself to know again.

    `by_certificate` says whether certificates prove who clients are. `http2` makes what takes over
    a connection that speaks it, one of the crowd that it is given.
    """

    def __init__(
        self, cors: Cors, clock: DateClock | None = None, *, by_certificate: bool = False
    ) -> None:
        self.cors = cors
        self.clock = clock or DateClock()
        self.by_certificate = by_certificate
        self.http2: Callable[[Crowd], Successor] | None = None
        self.known: dict[bool, dict[bytes, tuple[Head, Any]]] = {False: {}, True: {}}
        """What `understand` made of usual heads, without TLS and with it: clients repeat them."""
        self._tasks: set[asyncio.Task[None]] = set()

    def understand(self, text: bytes, secure: bool) -> tuple[Head, Any]:
        """The head in `text`, and where it leads. Raises BadRequest."""
        head, known = parse_head(text), self.known[secure]
        if head.fields.expectation not in (b"", b"100-continue"):
            return head, Answer(417, ((b"Connection", b"close"),), cors=False, close=True)
        found = head, self.find(head, secure=secure)
        if head.usual and len(text) <= MAX_CACHED_HEAD:
            if len(known) >= CACHED_HEADS:
                known.clear()
            known[text] = found
        return found

    @abstractmethod
    def find(self, head: Head, *, secure: bool) -> Any:
        """An Answer that is always the same for this head, or a place. Raises BadRequest."""

    @abstractmethod
    def wants(self, head: Head, place: Any) -> int:
        """How many bytes of the body count; more than that are not kept."""

    @abstractmethod
    def serve(self, head: Head, place: Any, body: bytes | BrokenBody, reply: Reply) -> None:
        """Answer a whole request, now or later."""

    def work(self, answering: Coroutine[None, None, None], reply: Reply) -> None:
        """Let a request be answered by a task, which ends if the client does not wait for it."""
        task = asyncio.get_running_loop().create_task(answering)
        self._tasks.add(task)
        task.add_done_callback(self._tasks.discard)
        reply.gone = task.cancel


async def pour(parts: Iterable[bytes | bytearray], reply: Reply, *, stays: bool) -> None:
    """Write a whole response piece by piece; the connection may stay if it `stays`."""
    for part in parts:
        rest = memoryview(part)
        while rest:
            reply.write(rest[:PIECE_BYTES])
            rest = rest[PIECE_BYTES:]
            await asyncio.sleep(0)
    reply.done(stays=stays)
