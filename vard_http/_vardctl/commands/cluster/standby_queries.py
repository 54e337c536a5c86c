"""Sends the queries of `vardctl standby` to the standby cluster."""

import time
from http import HTTPStatus
from typing import Final

import msgspec

from vard_http._standby.messages import (
    PATH,
    Query,
    Status,
)
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo_error,
)
from vard_http._vardctl.session import Session
from vard_http.client import ApiError, ClusterUnavailable, Response
from vard_http.client.model import raise_for_status
from vard_http.client.requests import JSON, Call, Request

RETRY_PAUSE_SECONDS: Final = 0.2
RETRY_SECONDS: Final = 30.0
"""An action is repeated for this long while the standby elects a leader or restarts."""

_STATUS_TIMEOUT_SECONDS: Final = 5.0
_ACTION_TIMEOUT_SECONDS: Final = 60.0
_COMPARISON_TIMEOUT_SECONDS: Final = 6 * 3600.0

STATUS_QUERY: Final = Query("status")
_COMPARING_ACTIONS: Final = ("check", "prepare", "fence", "verify", "hash")


def retry_query(session: Session, query: Query) -> Status:
    """Sends a query, and repeats it while the cluster is unavailable.

    Commands call `send_query` first, so that wrong endpoints fail at once.
    """
    deadline = None
    while True:
        try:
            return send_query(session, query)
        except ClusterUnavailable:
            deadline = deadline or time.monotonic() + RETRY_SECONDS
            if time.monotonic() > deadline:
                echo_error("`vardctl standby status` shows whether a takeover is in progress")
                raise
            time.sleep(RETRY_PAUSE_SECONDS)


def send_query(session: Session, query: Query) -> Status:
    timeouts = {
        "status": _STATUS_TIMEOUT_SECONDS,
        **dict.fromkeys(_COMPARING_ACTIONS, _COMPARISON_TIMEOUT_SECONDS),
    }
    timeout = timeouts.get(query.action, _ACTION_TIMEOUT_SECONDS)
    request = Request("POST", PATH, msgspec.json.encode(query), JSON, repeatable=True)
    try:
        status = session.client.call(Call(request, _read, timeout=timeout))
    except ApiError as error:
        raise command_error(ExitCode.SERVER_ERROR, error.message) from error
    if status.state == "none":
        reason = "this cluster is not a standby: give the standby's members as --endpoints"
        raise command_error(ExitCode.SERVER_ERROR, reason)
    return status


def _read(response: Response) -> Status:
    if response.status == HTTPStatus.NOT_FOUND:
        return Status(state="none")
    raise_for_status(response)
    try:
        return msgspec.json.decode(response.body, type=Status)
    except msgspec.DecodeError as error:
        raise command_error(ExitCode.SERVER_ERROR, f"invalid response: {error}") from error
