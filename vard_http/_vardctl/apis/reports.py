"""Requests the reports of _monitoring/reports/, and formats what they have in common."""

from http import HTTPStatus
from typing import Any, Final

import msgspec

from vard_http._api.common.accounting.model import Client
from vard_http._api.common.accounting.prefixes import end_of
from vard_http._monitoring.reports.messages import ClusterReport, Query
from vard_http._util.formatting import UNKNOWN
from vard_http._vardctl.output.console import echo_error
from vard_http._vardctl.output.formatting import encode_field, shorten
from vard_http._vardctl.session import Session
from vard_http.client import ApiError, ClientError, Response
from vard_http.client.model import raise_for_status
from vard_http.client.requests import JSON, Call, Request, raw

REPORT_TIMEOUT_SECONDS: Final = 30.0
"""A member may first wait for another one, or scan millions of keys."""

CLIENT_HEADER: Final = ("USER", "CERTIFICATE", "ADDRESS", "AGENT")

KEY_COLUMNS: Final = 80
_NAME_COLUMNS: Final = 40
_AGENT_COLUMNS: Final = 28


class ReportUnavailable(ClientError):
    """The server has no reports, or rejects the credentials."""


def fetch_report[R](session: Session, name: str, query: Query, report_type: type[R]) -> R:
    """Returns the report /vard/`name`. Raises ClientError."""

    def read(response: Response) -> R:
        if response.status == HTTPStatus.NOT_FOUND:
            raise ReportUnavailable("this needs a member that runs vard_http 0.13 or later")
        raise_for_status(response)
        try:
            return msgspec.json.decode(response.body, type=report_type)
        except msgspec.DecodeError as error:
            raise ClientError(f"invalid response: {error}") from error

    request = Request("POST", f"/vard/{name}", msgspec.json.encode(query), JSON, repeatable=True)
    timeout = max(REPORT_TIMEOUT_SECONDS, session.options.total_timeout)
    # This finds a member that responds, so that a hanging one costs only the normal timeout.
    session.client.call(Call(Request("GET", "/version", repeatable=True), lambda _: None))
    try:
        # The v2 client sends the name and password, which the member tries for both APIs.
        return session.client.call(Call(request, read, timeout=timeout))
    except ApiError as error:
        if error.status != HTTPStatus.UNAUTHORIZED:
            raise
        hint = (
            "wrong name or password"
            if session.credentials
            else "give --user NAME, or the certificate of a user"
        )
        raise ReportUnavailable(f"Insufficient credentials: {hint}") from error


def caveats(report: ClusterReport) -> list[str]:
    """Returns a sentence for each member or API that the report does not fully cover."""
    notes = [
        f"{format_name(member.name or member.id)} {member.error}, so its clients are missing"
        for member in report.members
        if member.error
    ]
    for api, level in report.scope.items():
        if level == "own":
            notes.append(f"{api}: only your own requests are shown, because you are not root")
        elif level == "none":
            notes.append(f"{api} is not shown: it needs one of its users, given with --user")
    return notes


def print_caveats(report: ClusterReport) -> None:
    """Prints `caveats` to standard error."""
    for note in caveats(report):
        echo_error(note)


def to_json(value: object) -> Any:
    """Returns a report as vardctl prints JSON: a key is text, or NAME_base64 if it is not UTF-8."""
    return _with_text_keys(msgspec.to_builtins(value, builtin_types=(bytes,)))


def _with_text_keys(value: Any) -> Any:
    if isinstance(value, list):
        return [_with_text_keys(item) for item in value]
    if not isinstance(value, dict):
        return value
    fields: dict[str, Any] = {}
    for name, item in value.items():
        fields |= (
            encode_field(name, item) if isinstance(item, bytes) else {name: _with_text_keys(item)}
        )
    return fields


def format_name(name: str, width: int = _NAME_COLUMNS) -> str:
    """Returns a name that a client has chosen, on one line."""
    return shorten(raw(name), width) or UNKNOWN


def client_cells(client: Client) -> tuple[str, ...]:
    """Returns the cells below CLIENT_HEADER."""
    names = (client.user, client.certificate, client.address)
    return *map(format_name, names), format_name(client.agent, _AGENT_COLUMNS)


def format_range(key: bytes | None, range_end: bytes) -> str:
    """Returns a range as `KEY`, `PREFIX*`, `FIRST..END` or `FIRST..`."""
    if key is None:
        return UNKNOWN
    first = shorten(key, KEY_COLUMNS)
    if not range_end:
        return first
    # In etcd's API, a single zero byte is the smallest key, and as an end it means "no end".
    if range_end == b"\0":
        return "*" if key == b"\0" else f"{first}.."
    if range_end == end_of(key):
        return f"{first}*"
    return f"{first}..{shorten(range_end, KEY_COLUMNS)}"
