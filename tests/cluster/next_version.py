"""python -m tests.cluster.next_version: a member of a version that knows a command more.

`PUT /lists` appends its body to a replicated list, `GET /lists` shows it.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

from tests.unit.statemachine.invented import KIND, Lists
from vard_http import cli
from vard_http.replica import start
from vard_http.server import member
from vard_http.statemachine import NotYetKnown, PartCommand, ServerMachine
from vard_http.statemachine.appliers import Part
from vard_http.v2.api.request import Answer, Request, message
from vard_http.v2.api.service import Service


class ListsService(Service):
    """The API of the next version."""

    def __init__(self, *positional: Any, **named: Any) -> None:
        super().__init__(*positional, **named)
        self.mount(b"/lists", _lists)


def _machine(parts: Sequence[Part]) -> ServerMachine:
    return ServerMachine((*parts, Lists()))


async def _lists(service: Service, request: Request) -> Answer:
    replica = service.replica
    if request.method == b"PUT":
        applied: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        try:
            replica.propose(PartCommand(KIND, request.body), applied.set_result)
        except NotYetKnown as error:
            return message(409, str(error))
        return message(200, str(await applied))
    (lists,) = (part for part in replica.machine.parts if isinstance(part, Lists))
    return message(200, b" ".join(lists.items))


if __name__ == "__main__":
    with (
        patch.object(start, "ServerMachine", _machine),
        patch.object(member, "Service", ListsService),
    ):
        sys.exit(cli.main())
