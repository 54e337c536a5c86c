"""Collects the reports of the other members."""

import asyncio
from collections.abc import Callable, Iterable, Sequence
from contextlib import aclosing
from ssl import SSLContext
from typing import Final

import msgspec

from vard_http._dial.errors import describe_error
from vard_http._dial.http import HttpClient
from vard_http._listener.tls import TlsError
from vard_http._peer import handshake
from vard_http._rejoin.report import (
    PATH,
    NoReport,
    Query,
    Report,
    Reports,
    Silence,
    responses,
)
from vard_http._replica.peer_calls import (
    CallFailed,
    PeerMethod,
    Unsupported,
)

MAX_REPORT_BYTES: Final = 4 << 20

TIMED_OUT: Final = NoReport("timed out", Silence.TIMED_OUT)
TOO_OLD: Final = NoReport(f"it {handshake.TOO_OLD}", Silence.TOO_OLD)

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
    reports: dict[str, Report | NoReport] = {}
    async with aclosing(HttpClient(make_context)) as client:
        names: dict[asyncio.Task[Report | NoReport], str] = {}
        for urls in members:
            reports[urls[0]] = TIMED_OUT
            names |= {asyncio.create_task(_ask(client, url, query)): urls[0] for url in urls}
        pending = set(names)
        try:
            async with asyncio.timeout(timeout_seconds):
                while pending and not _is_complete(reports):
                    done, pending = await asyncio.wait(pending, return_when=asyncio.FIRST_COMPLETED)
                    for task in done:
                        if isinstance(reports[names[task]], NoReport):
                            reports[names[task]] = task.result()
        except TimeoutError:
            pass
        finally:
            for task in pending:
                task.cancel()
            await asyncio.gather(*pending, return_exceptions=True)
    return reports


def _is_complete(reports: Reports) -> bool:
    arrived = responses(reports).values()
    return len(arrived) == len(reports) or any(report.is_confirmed for report in arrived)


async def _ask(client: HttpClient, url: str, query: Query) -> Report | NoReport:
    try:
        response, body = await REPORTS.post(client, url, msgspec.json.encode(query))
        report = REPORTS.decode_reply(response.status, body)
        return TOO_OLD if _is_too_old(report) else report
    except Unsupported:
        return NoReport(f"status 404, so it is etcd or no member, or it {handshake.TOO_OLD}")
    except CallFailed as error:
        return NoReport(str(error), _silence(error))
    except (OSError, TlsError, ValueError) as error:
        return NoReport(describe_error(error), _silence(error))


def _is_too_old(report: Report) -> bool:
    """Returns whether the sender has a directory but names no release, as none before 0.14 does."""
    return bool(report.members or report.member_id) and not report.version


def _silence(error: BaseException) -> Silence:
    """Returns the kind of silence that an error or one of its causes stands for.

    The HTTP client wraps the error of the connection.
    """
    if isinstance(error, ConnectionRefusedError):
        return Silence.REFUSED
    if isinstance(error, TimeoutError):
        return Silence.TIMED_OUT
    return _silence(error.__cause__) if error.__cause__ else Silence.OTHER
