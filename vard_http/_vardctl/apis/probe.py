"""Connects `status`, `check` and `top` to the polling code in _monitoring/diagnosis/."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass

from vard_http._api.common.accounting.model import HIDDEN
from vard_http._monitoring.diagnosis.poll import Observer, Prober
from vard_http._monitoring.diagnosis.snapshot import ClusterSnapshot
from vard_http._vardctl.output.console import ExitCode, command_error
from vard_http._vardctl.session import Session
from vard_http.client import AsyncClient, ClientError, Response


@dataclass(frozen=True)
class _Requester:
    """Sends credentials only to the user's endpoints, where a proxy may want them.

    So `check` can see what responds at an advertised URL, even if that is another cluster. Only a
    member that has hidden a name from it is asked again with credentials.
    """

    client: AsyncClient
    anonymous: AsyncClient

    async def request(self, method: str, path: str, *, endpoint: str | None = None) -> Response:
        if endpoint in self.client.endpoints:
            return await self.client.request(method, path, endpoint=endpoint)
        response = await self.anonymous.request(method, path, endpoint=endpoint)
        if HIDDEN.encode() in response.body:
            with suppress(ClientError):  # It belongs to another cluster.
                return await self.client.request(method, path, endpoint=endpoint)
        return response


def run_with_prober[T](session: Session, function: Callable[[Prober], Awaitable[T]]) -> T:
    """Runs `function` in a new event loop, with a Prober that uses the session's options."""

    async def run() -> T:
        async with (
            session.new_client(AsyncClient) as client,
            session.new_anonymous_client(AsyncClient) as anonymous,
        ):
            timeout = session.options.timeout or session.options.total_timeout
            return await function(Prober(_Requester(client, anonymous), timeout))

    return asyncio.run(run())


def poll_once(session: Session) -> ClusterSnapshot:
    """Polls all members once. Raises CommandError if no endpoint responds."""
    snapshot = run_with_prober(session, lambda prober: Observer(prober, session.endpoints).poll())
    if snapshot.unreachable_message:
        raise command_error(ExitCode.BAD_CONNECTION, snapshot.unreachable_message)
    return snapshot
