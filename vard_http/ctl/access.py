"""etcdctl's commands for users, roles and authentication, and `why`: which rule allows what."""

from base64 import b64decode
from collections.abc import Callable, Container, Iterator, Mapping, Sequence
from http import HTTPStatus
from typing import Any, NamedTuple

import click

from vard_http.backup.tree import path_of, printable_path, text_of
from vard_http.client import ClientError, Response, accounts
from vard_http.client.model import raise_for_status
from vard_http.client.requests import Call
from vard_http.client.v3 import Refused, V3Missing
from vard_http.client.v3.keys import prefix_range_end
from vard_http.client.v3.messages import AUTH_NOT_ENABLED, rpc_call
from vard_http.ctl.completion import complete_key
from vard_http.ctl.console import CommandError, ExitCode, echo, prompt_password
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import exact_arguments, go_command, native_command
from vard_http.ctl.session import Session

_the_user = exact_arguments("Please provide a username")
_the_role = exact_arguments("Please provide a role name")

_KINDS = ("read", "write")
_ROOT = "root"
_NOBODY = "who names no user"
_EVERYBODY = "yes  auth is off, so everybody may do everything"

auth = GoGroup("auth", help="Turn authentication on or off.")
user = GoGroup("user", help="Add, show, change and remove users.")
role = GoGroup("role", help="Add, show, change and remove roles.")


@go_command("enable", below=auth)
def enable(session: Session) -> None:
    """Insist on users and their passwords; there must be a user root."""
    session.admin_call(accounts.enable_auth())
    echo("Authentication Enabled")


@go_command("disable", below=auth)
def disable(session: Session) -> None:
    """Let everybody do everything."""
    session.admin_call(accounts.disable_auth())
    echo("Authentication Disabled")


@go_command("get USER", _the_user, "name", below=user)
def get_user(session: Session, name: str) -> None:
    """Show a user's roles."""
    found = session.admin_call(accounts.user(name))
    echo(f"User: {found.name}\nRoles: {' '.join(found.roles)}")


@go_command("add USER[:PASSWORD]", _the_user, "given", below=user)
def add_user(session: Session, given: str) -> None:
    """Add a user; the password is asked for if it is not given."""
    name, colon, password = given.partition(":")
    if not colon:
        password = prompt_password("New password: ")
    session.admin_call(accounts.add_user(name, password))
    echo(f"User {name} created")


@go_command("passwd USER", _the_user, "name", below=user)
def passwd(session: Session, name: str) -> None:
    """Change a user's password, which is asked for."""
    change = accounts.change_password(name, prompt_password("New password: ")).request
    if not session.admin_call(Call(change, _is_changed, final=True)):
        raise CommandError(
            ExitCode.BAD_ARGUMENTS, ""
        )  # as etcdctl does when it has made a user of that name
    echo("Password updated")


def _is_changed(response: Response) -> bool:
    """Whether there was a user. Raises ApiError."""
    raise_for_status(response)
    return response.status == HTTPStatus.OK


def _changes_roles(
    name: str, change: Callable[[str, tuple[str, ...]], Call[Any]], help: str
) -> None:
    @go_command(f"{name} USER", below=user, table="user", help=help)
    def command(session: Session, roles: tuple[str, ...], arguments: tuple[str, ...]) -> None:
        if not roles:
            raise CommandError(ExitCode.BAD_ARGUMENTS, "No roles specified; please use `--roles`")
        name = _the_user(arguments)
        session.admin_call(change(name, roles))
        echo(f"User {name} updated")


_changes_roles("grant", accounts.grant_roles, "Give a user roles.")
_changes_roles("revoke", accounts.revoke_roles, "Take roles from a user.")


@go_command("get ROLE", _the_role, "name", below=role)
def get_role(session: Session, name: str) -> None:
    """Show what a role may do."""
    found = session.admin_call(accounts.role(name))
    echo(f"Role: {found.name}")
    for title, paths in (("Read", found.read), ("Write", found.write)):
        echo("\n\t".join([f"KV {title}:", *paths]))


@go_command("add ROLE", _the_role, "name", below=role)
def add_role(session: Session, name: str) -> None:
    """Add a role that may do nothing yet."""
    if name in [each.name for each in session.admin_call(accounts.roles())]:
        raise CommandError(ExitCode.BAD_ARGUMENTS, f"Role {name} already exists")
    session.admin_call(accounts.add_role(name))
    echo(f"Role {name} created")


def _changes_permissions(name: str, change: Callable[..., Call[Any]], done: str, help: str) -> None:
    @go_command(f"{name} ROLE", below=role, table="role", help=help)
    def command(
        session: Session,
        path: str,
        read: bool,
        write: bool,
        readwrite: bool,
        arguments: tuple[str, ...],
    ) -> None:
        if not path:
            raise CommandError(ExitCode.BAD_ARGUMENTS, "No path specified; please use `--path`")
        canonical = text_of(path_of(path))
        if path.endswith("/") and canonical != "/":
            canonical += "/"
        if canonical != path:
            reason = f"Not canonical path; please use `--path={canonical}`"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
        if [read, write, readwrite].count(True) != 1:
            reason = "Please specify exactly one of --read, --write or --readwrite"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
        name = _the_role(arguments)
        before = session.admin_call(accounts.role(name))
        reads, writes = [path] * (read or readwrite), [path] * (write or readwrite)
        if session.admin_call(change(name, read=reads, write=writes)) == before:
            echo(f"Role unchanged; already {done}", end="")
        echo(f"Role {name} updated")


_changes_permissions(
    "grant", accounts.grant_permissions, "granted", "Let a role read or write keys."
)
_changes_permissions(
    "revoke", accounts.revoke_permissions, "revoked", "No longer let a role read or write keys."
)


def _lists_and_removes(
    group: click.Group,
    metavar: str,
    listing: Callable[[], Call[Any]],
    removal: Callable[[str], Call[None]],
    told: Container[int],
) -> None:
    kind, the_one = metavar.lower(), _the_user if metavar == "USER" else _the_role

    @go_command("list", below=group, help=f"List the {kind}s.")
    def list_(session: Session) -> None:
        for each in session.admin_call(listing(), told):
            echo(each.name)

    @go_command(f"remove {metavar}", the_one, "name", below=group, help=f"Remove a {kind}.")
    def remove(session: Session, name: str) -> None:
        session.admin_call(removal(name))
        echo(f"{metavar.capitalize()} {name} removed")


_lists_and_removes(user, "USER", accounts.users, accounts.remove_user, told=range(600))
_lists_and_removes(role, "ROLE", accounts.roles, accounts.remove_role, told=())


class Rule(NamedTuple):
    """What a role lets its users do with some keys, and whether the one in question is of them."""

    role: str
    kinds: Sequence[str]
    keys: str
    holds: bool


@native_command
@click.argument("key", shell_complete=complete_key)
def why(session: Session, key: str, user: str) -> int:
    """Show which rule lets USER read and write KEY, or that none does.

    Each API has users and roles of its own. With auth on only root may see all of them, so ask as
    `vardctl -u root why ...`. The status is 4 if no API tells.
    """
    told = False
    for api, explain in (("v2", _v2), ("v3", _v3)):
        try:
            for line in explain(session, key, user):
                echo(f"{api}  {line}")
            told = True
        except V3Missing:
            continue
        except ClientError as error:
            echo(f"{api}  {error}")
    return ExitCode.SUCCESS if told else ExitCode.SERVER_ERROR


def _v2(session: Session, key: str, user: str) -> Iterator[str]:
    client, path = session.client, text_of(path_of(key))
    if not client.call(accounts.auth_enabled()):
        yield _EVERYBODY
        return
    roles = client.call(accounts.user(user)).roles if user else ("guest",)
    rules = []
    for name in roles:
        role = client.call(accounts.role(name))
        for kind, patterns in (("read", role.read), ("write", role.write)):
            for each in patterns:
                holds = path.startswith(each[:-1]) if each.endswith("*") else path == each
                rules.append(Rule(name, [kind], each, holds))
    yield from _verdicts(user, roles, rules)


def _v3(session: Session, key: str, user: str) -> Iterator[str]:
    def tell(method: str, token: str | None = None, **message: str) -> Mapping[str, Any]:
        return session.v3.call(rpc_call(f"auth/{method}", message, token))

    try:
        tell("authenticate", "")
    except Refused as refusal:
        if refusal.code == AUTH_NOT_ENABLED:
            yield _EVERYBODY
            return
    roles = tell("user/get", name=user).get("roles", ()) if user else ()
    sought = key.encode(errors="surrogateescape")
    rules = []
    for name in roles:
        if name == _ROOT:
            rules.append(Rule(name, _KINDS, "all keys", True))
            continue
        for each in tell("role/get", role=name).get("perm", ()):
            first, end = (b64decode(each.get(part, "")) for part in ("key", "range_end"))
            kinds = [kind for kind in _KINDS if kind in each.get("permType", "READ").lower()]
            holds = first <= sought < end or sought == first or (end == b"\0" and first <= sought)
            rules.append(Rule(name, kinds, _range(first, end), holds))
    yield from _verdicts(user, roles, rules)


def _range(first: bytes, end: bytes) -> str:
    """The keys of a permission, in words that are as short as those of v2 where that can be."""
    if not end:
        return printable_path(first)
    if end == prefix_range_end(first):
        return f"{printable_path(first)}*"
    return f"from {printable_path(first)}" + (f" to {printable_path(end)}" if end != b"\0" else "")


def _verdicts(user: str, roles: Sequence[str], rules: Sequence[Rule]) -> Iterator[str]:
    """A line for reading and one for writing."""
    for kind in _KINDS:
        own = [rule for rule in rules if kind in rule.kinds]
        reason = next((f"yes  role {rule.role}: {rule.keys}" for rule in own if rule.holds), "")
        allowed = f"nothing (roles: {', '.join(roles) or 'none'})"
        if own:
            allowed = "only " + ", ".join(f"{rule.keys} (role {rule.role})" for rule in own)
        yield f"{kind:<5}  {reason or f'no   {user or _NOBODY} may {kind} {allowed}'}"
