"""Runs a member of a simulated future version, which supports one more log command.

test_next_version.py starts it with `python -m tests.release.upgrade.next_version`. `PUT /lists`
appends the request body to a replicated list, and `GET /lists` returns the list.
"""

import asyncio
import sys
from collections.abc import Sequence
from typing import Any
from unittest.mock import patch

from tests.harness.in_process.list_applier import KIND, Lists
from vard_http._api.common.request import Request, Response, message_response
from vard_http._api.common.route_table import Route
from vard_http._api.http.service import Service
from vard_http._cli import main as cli
from vard_http._replica import start
from vard_http._server import http_service
from vard_http._statemachine import ApplierCommand, ServerMachine, UnsupportedByCluster
from vard_http._statemachine.appliers import Applier


class ListsService(Service):
    """Serves /lists in addition to the normal API."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.mount(Route("GET,PUT", "/lists", _lists))


def _machine(appliers: Sequence[Applier]) -> ServerMachine:
    return ServerMachine((*appliers, Lists()))


async def _lists(service: Service, request: Request) -> Response:
    replica = service.replica
    if request.method == b"PUT":
        result: asyncio.Future[object] = asyncio.get_running_loop().create_future()
        try:
            replica.proposals.propose(ApplierCommand(KIND, request.body), result.set_result)
        except UnsupportedByCluster as error:
            return message_response(409, str(error))
        return message_response(200, str(await result))
    (lists,) = (applier for applier in replica.machine.appliers if isinstance(applier, Lists))
    return message_response(200, b" ".join(lists.items))


if __name__ == "__main__":
    with (
        patch.object(start, "ServerMachine", _machine),
        patch.object(http_service, "Service", ListsService),
    ):
        sys.exit(cli.main())
