"""`vardctl why`, which explains a user's permissions on a key."""

from collections.abc import Iterator, Sequence
from typing import Final

import click

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._vardctl.api import api_flags
from vard_http._vardctl.apis.accounts import Accounts, Grant
from vard_http._vardctl.apis.v2.accounts import V2Accounts
from vard_http._vardctl.apis.v3.accounts import V3Accounts
from vard_http._vardctl.completion import complete_key
from vard_http._vardctl.output.console import ExitCode, echo, explain, is_v2_disabled
from vard_http._vardctl.session import Session, pass_session
from vard_http.client import ClientError
from vard_http.client.v3 import V3Missing

_OPERATIONS: Final = ("read", "write")
_AUTH_DISABLED: Final = "yes  auth is disabled, so all clients have full access"


@click.command()
@click.argument("key", shell_complete=complete_key)
@click.option(
    "--user",
    metavar="USER",
    default="",
    help="The user to check. [default: an unauthenticated client]",
)
@api_flags
@pass_session
def why(session: Session, key: str, user: str) -> int:
    """Show which permission, if any, lets USER read and write KEY.

    v2 and v3 have separate users and roles, and both are shown unless one API is chosen. With auth
    enabled, only root can see all of them, so run `vardctl -u root why ...`. The exit status is 4
    if every lookup fails.
    """
    records = []
    backends: list[Accounts] = session.select_all(V2Accounts(session), V3Accounts(session))
    for accounts in backends:
        try:
            access = accounts.access(user, key)
        except ClientError as error:
            is_absent = isinstance(error, V3Missing) or is_v2_disabled(error)
            if not is_absent or len(backends) == 1:
                echo(f"{accounts.name}  {explain(error)}")
            continue
        records.append(_json_record(accounts.name, None if access is None else access[1]))
        if not is_only_json():
            for line in [_AUTH_DISABLED] if access is None else _format_verdicts(user, *access):
                echo(f"{accounts.name}  {line}")
    write_json({"access": records})
    return ExitCode.SUCCESS if records else ExitCode.SERVER_ERROR


def _json_record(api: str, permissions: Sequence[Grant] | None) -> dict[str, object]:
    """Returns the verdicts of one API, whose `permissions` are None if auth is disabled."""
    record: dict[str, object] = {"api": api, "auth_enabled": permissions is not None}
    for operation in _OPERATIONS:
        roles = {
            granted.role
            for granted in permissions or ()
            if granted.matches and operation in granted.operations
        }
        record[operation] = {"allowed": permissions is None or bool(roles), "roles": sorted(roles)}
    return record


def _format_verdicts(
    user: str, roles: Sequence[str], permissions: Sequence[Grant]
) -> Iterator[str]:
    """Yields one line for reading and one for writing."""
    subject = user or "an unauthenticated client"
    for operation in _OPERATIONS:
        relevant = [granted for granted in permissions if operation in granted.operations]
        matching = [granted for granted in relevant if granted.matches]
        if matching:
            verdict = f"yes  role {matching[0].role}: {matching[0].keys}"
        elif relevant:
            allowed = ", ".join(f"{granted.keys} (role {granted.role})" for granted in relevant)
            verdict = f"no   {subject} may {operation} only {allowed}"
        else:
            verdict = (
                f"no   {subject} may {operation} nothing (roles: {', '.join(roles) or 'none'})"
            )
        yield f"{operation:<5}  {verdict}"
