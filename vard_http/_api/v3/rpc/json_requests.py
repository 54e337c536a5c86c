"""Finds the ends of the requests in the body of a JSON stream while that is arriving."""

import asyncio
import re
from collections.abc import AsyncGenerator, Callable
from typing import Final

from vard_http._api.common.request import TOO_LARGE
from vard_http._listener.body import BrokenBodyError, ReadPart
from vard_http._listener.handler import BODY_TIMEOUT_SECONDS
from vard_http._listener.memory import MemoryBudget
from vard_http._statemachine.mvcc.errors import (
    INVALID_ARGUMENT,
    RESOURCE_EXHAUSTED,
    StatusError,
)

_SLICE_BYTES: Final = 8 << 10
"""Scanning yields to the event loop after this many bytes."""

_BETWEEN_VALUES: Final = re.compile(rb'[{}\[\]"\s]')
_WITHIN_VALUE: Final = re.compile(rb'[{}\[\]"]')
_WITHIN_STRING: Final = re.compile(rb'["\\]')
"""These match the bytes that can change where a value ends."""


class ValueScanner:
    """Follows the nesting of a sequence of JSON values, without validating them.

    Parsing an incomplete value again for each part would take quadratic time.
    """

    def __init__(self) -> None:
        self._depth = 0
        self._is_in_string = False
        self._start = 0
        """Is 1 if the previous part ended with a backslash, which escapes the next byte."""

    def scan(self, part: bytes) -> int:
        """Returns the offset after the last value that ends in the next `part`, or 0."""
        end = 0
        position = self._start
        while match := self._pattern().search(part, position):
            position = match.end()
            if match[0] == b"\\":
                position += 1
            elif match[0] == b'"':
                self._is_in_string = not self._is_in_string
            elif match[0] in b"{[":
                self._depth += 1
            elif match[0] in b"}]":
                self._depth = max(0, self._depth - 1)
            if not (self._depth or self._is_in_string):
                end = position
        self._start = max(0, position - len(part))
        return end

    def _pattern(self) -> re.Pattern[bytes]:
        if self._is_in_string:
            return _WITHIN_STRING
        return _WITHIN_VALUE if self._depth else _BETWEEN_VALUES


class RequestReader:
    """Reads the body of one stream. `abort` is called if a partial request has to be dropped."""

    def __init__(
        self,
        read_part: ReadPart,
        max_bytes: int,
        memory: MemoryBudget,
        address: str,
        abort: Callable[[], None],
    ) -> None:
        self._read_part = read_part
        self._max_bytes = max_bytes
        self._memory = memory
        self._address = address
        self._abort = abort
        self._scanner = ValueScanner()
        self._partial = bytearray()

    def abort(self) -> None:
        """Drops the partial request. The memory budget calls this, also after the timeout."""
        self._partial.clear()
        self._memory.release(self)
        self._abort()

    async def texts(self) -> AsyncGenerator[bytes]:
        """Yields texts of whole requests, and at last any incomplete rest. Raises StatusError."""
        try:
            while part := await self._read_part():
                for start in range(0, len(part), _SLICE_BYTES):
                    await asyncio.sleep(0)
                    if text := self._add(part[start : start + _SLICE_BYTES]):
                        yield text
                    del text  # An idle stream must not keep its last request.
                del part
            yield bytes(self._partial)
        except BrokenBodyError as error:
            raise StatusError(INVALID_ARGUMENT, f"failed to read request body: {error}") from None
        finally:
            self._memory.release(self)

    def _add(self, part: bytes) -> bytes:
        """Returns the requests that `part` completes, and keeps the beginning of the next."""
        end = self._scanner.scan(part)
        whole = b""
        if end:
            whole = bytes(self._partial) + part[:end]
            self._partial.clear()
        self._partial += part[end:]
        if max(len(whole), len(self._partial)) > self._max_bytes:
            raise StatusError(RESOURCE_EXHAUSTED, TOO_LARGE)
        # A client may be silent between two requests, but not within one.
        self._memory.reserve(
            self,
            len(self._partial),
            BODY_TIMEOUT_SECONDS if self._partial else None,
            restart_timeout=True,
            progressed=True,
            address=self._address,
        )
        return whole
