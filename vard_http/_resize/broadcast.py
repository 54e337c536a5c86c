"""Sends a query to all URLs of a cluster, since the sender does not know its leader."""

import asyncio
import contextlib
import socket
from collections.abc import Callable, Iterable
from http import HTTPStatus
from ssl import SSLContext
from typing import Final

import msgspec

from vard_http._dial.dialing import split_url
from vard_http._dial.errors import describe_error
from vard_http._dial.http import HttpClient
from vard_http._listener.tls import TlsError
from vard_http._rejoin.waiting_port import NO_DATA
from vard_http._replica.peer_calls import CallFailed, Unsupported
from vard_http._resize.messages import RESIZE, NoReply, Query, Replies, Reply, from_leader

TIMEOUT_SECONDS: Final = 15.0

AFTER_LEADER_SECONDS: Final = 1.0
"""Once the leader has replied, the query has this long to reach the others."""


async def broadcast(
    urls: Iterable[str], query: Query, make_context: Callable[[], SSLContext]
) -> Replies:
    replies: dict[str, Reply | NoReply] = dict.fromkeys(urls, NoReply("timed out"))

    async def ask(url: str) -> None:
        replies[url] = await _ask(client, url, query)
        if from_leader(replies) and not timeout.expired():
            timeout.reschedule(asyncio.get_running_loop().time() + AFTER_LEADER_SECONDS)

    with contextlib.suppress(TimeoutError):
        async with (
            contextlib.aclosing(HttpClient(make_context)) as client,
            asyncio.timeout(TIMEOUT_SECONDS) as timeout,
            asyncio.TaskGroup() as calls,
        ):
            for url in replies:
                calls.create_task(ask(url))
    return replies


async def _ask(client: HttpClient, url: str, query: Query) -> Reply | NoReply:
    try:
        # This precedes the use of the certificate, which does not exist before the first pod does.
        await asyncio.get_running_loop().getaddrinfo(split_url(url).hostname, None)
        response, body = await RESIZE.post(client, url, msgspec.json.encode(query))
        if response.status == HTTPStatus.SERVICE_UNAVAILABLE and body.startswith(NO_DATA):
            return NoReply("it has no data", is_absent=True)
        return RESIZE.decode_reply(response.status, body)
    except socket.gaierror as error:
        return NoReply(str(error), is_absent=error.errno in (socket.EAI_NONAME, socket.EAI_NODATA))
    except Unsupported:
        return NoReply("it runs without --auto-resize")
    except CallFailed as error:
        return NoReply(str(error))
    except (OSError, TlsError, ValueError) as error:
        return NoReply(describe_error(error))
