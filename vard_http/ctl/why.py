"""This module implements `vardctl why`, which explains a user's permissions on a key."""

from base64 import b64decode
from collections.abc import Iterator, Mapping, Sequence
from typing import Any, Final, NamedTuple

import click

from vard_http.backup.tree import path_of, printable_path, text_of
from vard_http.client import ClientError, accounts
from vard_http.client.v3 import Refused, V3Missing
from vard_http.client.v3.keys import prefix_range_end
from vard_http.client.v3.messages import AUTH_NOT_ENABLED, rpc_call
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import ExitCode, echo
from vard_http.ctl.session import Session, pass_session

_OPERATIONS: Final = ("read", "write")
_ROOT_ROLE: Final = "root"
_AUTH_DISABLED: Final = "yes  auth is disabled, so all clients have full access"

_UNBOUNDED_RANGE_END: Final = b"\0"
"""In v3, this range end selects every key from the start of the range on."""


class Permission(NamedTuple):
    """Describes one permission of a role. `matches` says whether it covers the queried key."""

    role: str
    operations: Sequence[str]
    keys: str
    matches: bool


@click.command()
@click.argument("key", shell_complete=complete_key)
@click.option(
    "--user",
    metavar="USER",
    default="",
    help="The user to check. [default: an unauthenticated client]",
)
@pass_session
def why(session: Session, key: str, user: str) -> int:
    """Show which permission, if any, lets USER read and write KEY.

    v2 and v3 have separate users and roles. With auth enabled, only root can see all of them, so
    run `vardctl -u root why ...`. The exit status is 4 if the lookup fails in both APIs.
    """
    explained = False
    for api, explain in (("v2", _explain_v2), ("v3", _explain_v3)):
        try:
            for line in explain(session, key, user):
                echo(f"{api}  {line}")
            explained = True
        except V3Missing:
            continue
        except ClientError as error:
            echo(f"{api}  {error}")
    return ExitCode.SUCCESS if explained else ExitCode.SERVER_ERROR


def _explain_v2(session: Session, key: str, user: str) -> Iterator[str]:
    client = session.client
    path = text_of(path_of(key))
    if not client.call(accounts.auth_enabled()):
        yield _AUTH_DISABLED
        return
    roles = client.call(accounts.user(user)).roles if user else ("guest",)
    permissions = []
    for name in roles:
        role = client.call(accounts.role(name))
        for operation, patterns in (("read", role.read), ("write", role.write)):
            for pattern in patterns:
                is_prefix = pattern.endswith("*")
                matches = path.startswith(pattern[:-1]) if is_prefix else path == pattern
                permissions.append(Permission(name, [operation], pattern, matches))
    yield from _format_verdicts(user, roles, permissions)


def _explain_v3(session: Session, key: str, user: str) -> Iterator[str]:
    def call_auth(method: str, token: str | None = None, **message: str) -> Mapping[str, Any]:
        return session.v3.call(rpc_call(f"auth/{method}", message, token))

    # etcd 3.4 has no AuthStatus call, but the error of an empty login shows whether auth is on.
    try:
        call_auth("authenticate", token="")
    except Refused as error:
        if error.code == AUTH_NOT_ENABLED:
            yield _AUTH_DISABLED
            return
    roles = call_auth("user/get", name=user).get("roles", ()) if user else ()
    raw_key = key.encode(errors="surrogateescape")
    permissions = []
    for name in roles:
        if name == _ROOT_ROLE:
            permissions.append(Permission(name, _OPERATIONS, "all keys", matches=True))
            continue
        for granted in call_auth("role/get", role=name).get("perm", ()):
            start = b64decode(granted.get("key", ""))
            end = b64decode(granted.get("range_end", ""))
            # The type is READ, WRITE or READWRITE. JSON omits READ, the enum's default.
            permission_type = granted.get("permType", "READ").lower()
            operations = [operation for operation in _OPERATIONS if operation in permission_type]
            matches = _range_contains(start, end, raw_key)
            permissions.append(Permission(name, operations, _format_range(start, end), matches))
    yield from _format_verdicts(user, roles, permissions)


def _range_contains(start: bytes, end: bytes, key: bytes) -> bool:
    if end == _UNBOUNDED_RANGE_END:
        return start <= key
    return key == start or start <= key < end


def _format_range(start: bytes, end: bytes) -> str:
    """Returns a v3 key range as text. A single key or a prefix is written as in v2."""
    if not end:
        return printable_path(start)
    if end == prefix_range_end(start):
        return f"{printable_path(start)}*"
    if end == _UNBOUNDED_RANGE_END:
        return f"from {printable_path(start)}"
    return f"from {printable_path(start)} to {printable_path(end)}"


def _format_verdicts(
    user: str, roles: Sequence[str], permissions: Sequence[Permission]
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
