"""Collects the reports of the other members."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from ssl import SSLContext
from typing import Final

import msgspec

from vard_http.dial.errors import describe_error
from vard_http.dial.http import HttpClient
from vard_http.net.tls import TlsError
from vard_http.rejoin.decision import received
from vard_http.rejoin.report import PATH, Query, Report, Reports
from vard_http.replica.peer_calls import (
    CallFailed,
    PeerMethod,
    Unsupported,
)

MAX_REPORT_BYTES: Final = 4 << 20

TIMED_OUT: Final = "timed out"

REPORTS: Final = PeerMethod(PATH, Query, Report, MAX_REPORT_BYTES)
"""The only method without an addressee: its purpose is to learn who listens at a URL."""


async def survey(
    members: Iterable[Sequence[str]],
    query: Query,
    timeout_seconds: float,
    make_context: Callable[[], SSLContext],
) -> Reports:
    """Asks each member at all its peer URLs at once. A confirmed report ends the wait.

    Any other does not, because a former leader may know more than the present one.
    """
    reports: dict[str, Report | str] = {}
    async with aclosing(HttpClient(make_context)) as client:
        names: dict[asyncio.Task[Report | str], str] = {}
        for urls in members:
            reports[urls[0]] = TIMED_OUT
            names |= {asyncio.create_task(_ask(client, url, query)): urls[0] for url in urls}
        pending = set(names)
        try:
            async with asyncio.timeout(timeout_seconds):
                while pending and not _is_complete(reports):
                    done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                    for task in done:
                        if isinstance(reports[names[task]], str):
                            reports[names[task]] = task.result()
        except TimeoutError:
            pass
        finally:
            for task in pending:
                task.cancel()
            await asyncio.gather(*pending, return_exceptions=True)
    return reports


def _is_complete(reports: Reports) -> bool:
    arrived = list(received(reports))
    return len(arrived) == len(reports) or any(report.is_confirmed for report in arrived)


async def _ask(client: HttpClient, url: str, query: Query) -> Report | str:
    try:
        return REPORTS.decode_reply(*await REPORTS.post(client, url, msgspec.json.encode(query)))
    except Unsupported:
        return "status 404; it may run a version before 0.8"
    except CallFailed as error:
        return str(error)
    except (OSError, TlsError, ValueError) as error:
        return describe_error(error)
