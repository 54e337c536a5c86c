"""python -m tests.cluster.next_version: a member of a version that knows a command more.

`PUT /lists` appends its body to a replicated list, `GET /lists` shows it.
"""

from __future__ import annotations

import asyncio
import sys
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

from tests.unit.statemachine.list_applier import KIND, Lists
from vard_http import cli
from vard_http.replica import start
from vard_http.server import member
from vard_http.statemachine import ApplierCommand, ServerMachine, UnsupportedByCluster
from vard_http.statemachine.appliers import Applier
from vard_http.v2.api.request import Request, Response, message_response
from vard_http.v2.api.service import Service


class ListsService(Service):
    """The API of the next version."""

    def __init__(self, *positional: Any, **named: Any) -> None:
        super().__init__(*positional, **named)
        self.mount(b"/lists", _lists)


def _machine(parts: Sequence[Applier]) -> ServerMachine:
    return ServerMachine((*parts, Lists()))


async def _lists(service: Service, request: Request) -> Response:
    replica = service.replica
    if request.method == b"PUT":
        applied: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        try:
            replica.propose(ApplierCommand(KIND, request.body), applied.set_result)
        except UnsupportedByCluster as error:
            return message_response(409, str(error))
        return message_response(200, str(await applied))
    (lists,) = (part for part in replica.machine.appliers if isinstance(part, Lists))
    return message_response(200, b" ".join(lists.items))


if __name__ == "__main__":
    with (
        patch.object(start, "ServerMachine", _machine),
        patch.object(member, "Service", ListsService),
    ):
        sys.exit(cli.main())
