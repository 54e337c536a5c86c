"""Reports on the one-member standby of `vard-http dev --standby`."""

import asyncio
import contextlib
from collections.abc import Callable
from typing import Final

import msgspec

from vard_http._standby.messages import PATH, Status
from vard_http._util.formatting import pluralize
from vard_http.client import AsyncClient, ClientError

_POLL_SECONDS: Final = 0.5


class StandbyMonitor:
    """Calls `report` with the summary whenever the standby's state or health changes."""

    def __init__(self, url: str, report: Callable[[str], None]) -> None:
        self._url = url
        self._report = report
        self._status = Status(state="starting")

    async def run(self) -> None:
        async with AsyncClient(self._url) as client:
            while True:
                await asyncio.sleep(_POLL_SECONDS)
                before = self._status
                status = Status(state="without a status")
                with contextlib.suppress(ClientError, msgspec.DecodeError):
                    response = await client.request("GET", PATH)
                    status = msgspec.json.decode(response.body, type=Status)
                self._status = status
                if status.revision and (status.state, status.healthy) != (
                    before.state,
                    before.healthy,
                ):
                    self._report(self.summary())

    def summary(self) -> str:
        status = self._status
        parts = [f"standby {self._url} is {status.state}"]
        if status.verified_revision:
            parts.append(f"{pluralize(status.lag_revisions, 'revision', 'revisions')} behind")
            parts.append(f"verified at revision {status.verified_revision}")
        return ", ".join(filter(None, (*parts, status.problem)))
