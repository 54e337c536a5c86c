"""Sends responses whose body is produced over time, such as backups and watches."""

import asyncio
from collections.abc import AsyncGenerator, Generator
from contextlib import aclosing, suppress
from functools import partial
from typing import Final

from vard_http._api.common.scans import read_when_storage_idle
from vard_http._api.http.service import Service
from vard_http._listener.handler import BodyWriter
from vard_http._listener.responses import Response
from vard_http._util.logger import Logger

log = Logger("api")

SEND_TIMEOUT_SECONDS: Final = 60.0
"""A download is aborted if the client does not read for this long."""


def is_streamed(response: Response) -> bool:
    """Returns whether the body must be read with `chunks_of`."""
    return response.lines is not None or response.parts is not None


def is_finite(response: Response) -> bool:
    """Returns whether a streamed body ends by itself. A client that half-closes still gets it."""
    return response.finite or response.parts is not None


async def chunks_of(service: Service, response: Response) -> AsyncGenerator[bytes]:
    """Yields the body of a streamed response. Closing the generator releases the body's source."""
    if response.parts is not None:
        next_part = partial(next, response.parts, None)
        try:
            while (part := await read_when_storage_idle(service.replica, next_part)) is not None:
                yield part
                # Sending does not yield to the event loop if the client keeps up.
                await asyncio.sleep(0)
        finally:
            if isinstance(response.parts, Generator):
                response.parts.close()
    elif response.lines is not None:
        try:
            async for line in response.lines:
                yield line
                del line  # An idle stream must not keep its last line.
        finally:
            if isinstance(response.lines, AsyncGenerator):
                await response.lines.aclose()


async def discard_body(service: Service, response: Response) -> None:
    """Releases the source of a body that will not be sent.

    A generator cleans up only once it has started, so this takes its first chunk.
    """
    with suppress(Exception):  # Nobody wants the body any more.
        async with aclosing(chunks_of(service, response)) as chunks:
            await anext(chunks, None)


async def send_body(service: Service, response: Response, writer: BodyWriter) -> None:
    """Sends the body of a streamed response, on any server, as fast as the client reads it.

    If the body fails, the connection is aborted, so that the client cannot mistake the body for a
    complete one.
    """
    timeout = SEND_TIMEOUT_SECONDS if response.times_out or response.parts is not None else None
    if response.on_begin is not None:
        response.on_begin(writer)
    try:
        async with aclosing(chunks_of(service, response)) as chunks:
            async for chunk in chunks:
                writer.send(chunk)
                del chunk  # An idle stream must not keep its last chunk.
                if writer.write_paused:
                    async with asyncio.timeout(timeout):
                        await writer.drained()
                if writer.disconnected:
                    break
    except Exception as error:
        log.warning("aborted a streamed response", error=repr(error))
        writer.abort()
    else:
        writer.end()  # This sends nothing to a client that has disconnected.
