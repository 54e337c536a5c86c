"""This module implements etcdctl's `auth`, `user` and `role` commands for the v2 API."""

from collections.abc import Callable, Sequence
from http import HTTPStatus
from typing import Any

import click

from vard_http.backup.tree import path_of, text_of
from vard_http.client import Response, accounts
from vard_http.client.model import raise_for_status
from vard_http.client.requests import Call
from vard_http.ctl.console import CommandError, ExitCode, echo, prompt_password
from vard_http.ctl.goflags import GoGroup
from vard_http.ctl.options import exact_arguments, no_arguments, positional
from vard_http.ctl.session import Session, pass_session

_parse_user_name = exact_arguments("Please provide a username")
_parse_role_name = exact_arguments("Please provide a role name")

_roles_option = click.option(
    "--roles", metavar="ROLE", multiple=True, help="Name of a role. May be repeated."
)
_path_option = click.option(
    "--path", metavar="PATH", default="", help="The key; /dir/* means all keys below /dir."
)
_read_option = click.option("--read", is_flag=True, help="Read permission only.")
_write_option = click.option("--write", is_flag=True, help="Write permission only.")
_readwrite_option = click.option(
    "--readwrite", "--rw", is_flag=True, help="Read and write permission."
)

auth = GoGroup("auth", help="Enable or disable authentication.")
user = GoGroup("user", help="Add, show, change and remove users.")
role = GoGroup("role", help="Add, show, change and remove roles.")


@auth.command("enable")
@no_arguments
@pass_session
def enable_auth(session: Session) -> None:
    """Enable authentication. The user root must exist."""
    session.admin_call(accounts.enable_auth())
    echo("Authentication Enabled")


@auth.command("disable")
@no_arguments
@pass_session
def disable_auth(session: Session) -> None:
    """Disable authentication, which gives every client full access."""
    session.admin_call(accounts.disable_auth())
    echo("Authentication Disabled")


@user.command("list")
@no_arguments
@pass_session
def list_users(session: Session) -> None:
    """List the users."""
    for account in session.admin_call(accounts.users()):
        echo(account.name)


@user.command("get")
@positional("USER", _parse_user_name, "name")
@pass_session
def get_user(session: Session, name: str) -> None:
    """Show a user's roles."""
    account = session.admin_call(accounts.user(name))
    echo(f"User: {account.name}\nRoles: {' '.join(account.roles)}")


@user.command("add")
@positional("USER[:PASSWORD]", _parse_user_name, "credentials")
@pass_session
def add_user(session: Session, credentials: str) -> None:
    """Add a user. Prompts for the password if it is omitted."""
    name, colon, password = credentials.partition(":")
    if not colon:
        password = prompt_password("New password: ")
    session.admin_call(accounts.add_user(name, password))
    echo(f"User {name} created")


@user.command("remove")
@positional("USER", _parse_user_name, "name")
@pass_session
def remove_user(session: Session, name: str) -> None:
    """Remove a user."""
    session.admin_call(accounts.remove_user(name))
    echo(f"User {name} removed")


@user.command("passwd")
@positional("USER", _parse_user_name, "name")
@pass_session
def change_password(session: Session, name: str) -> None:
    """Prompt for a user's new password and set it."""
    request = accounts.change_password(name, prompt_password("New password: ")).request
    if not session.admin_call(Call(request, _user_existed, final=True)):
        # The request has created the user. etcdctl then fails with an empty message.
        raise CommandError(ExitCode.BAD_ARGUMENTS, "")
    echo("Password updated")


def _user_existed(response: Response) -> bool:
    """Returns whether the request updated a user instead of creating one. Raises ApiError."""
    raise_for_status(response)
    return response.status == HTTPStatus.OK


@user.command("grant")
@_roles_option
@positional("USER")
@pass_session
def grant_roles(session: Session, roles: tuple[str, ...], arguments: Sequence[str]) -> None:
    """Grant roles to a user."""
    _change_roles(session, accounts.grant_roles, roles, arguments)


@user.command("revoke")
@_roles_option
@positional("USER")
@pass_session
def revoke_roles(session: Session, roles: tuple[str, ...], arguments: Sequence[str]) -> None:
    """Revoke roles from a user."""
    _change_roles(session, accounts.revoke_roles, roles, arguments)


def _change_roles(
    session: Session,
    build_call: Callable[[str, tuple[str, ...]], Call[Any]],
    roles: tuple[str, ...],
    arguments: Sequence[str],
) -> None:
    # etcdctl checks the flag before the argument.
    if not roles:
        raise CommandError(ExitCode.BAD_ARGUMENTS, "No roles specified; please use `--roles`")
    name = _parse_user_name(arguments)
    session.admin_call(build_call(name, roles))
    echo(f"User {name} updated")


@role.command("list")
@no_arguments
@pass_session
def list_roles(session: Session) -> None:
    """List the roles."""
    for listed_role in session.admin_call(accounts.roles(), detailed_statuses=()):
        echo(listed_role.name)


@role.command("get")
@positional("ROLE", _parse_role_name, "name")
@pass_session
def get_role(session: Session, name: str) -> None:
    """Show a role's permissions."""
    details = session.admin_call(accounts.role(name))
    echo(f"Role: {details.name}")
    echo("\n\t".join(["KV Read:", *details.read]))
    echo("\n\t".join(["KV Write:", *details.write]))


@role.command("add")
@positional("ROLE", _parse_role_name, "name")
@pass_session
def add_role(session: Session, name: str) -> None:
    """Add a role without permissions."""
    if any(existing.name == name for existing in session.admin_call(accounts.roles())):
        raise CommandError(ExitCode.BAD_ARGUMENTS, f"Role {name} already exists")
    session.admin_call(accounts.add_role(name))
    echo(f"Role {name} created")


@role.command("remove")
@positional("ROLE", _parse_role_name, "name")
@pass_session
def remove_role(session: Session, name: str) -> None:
    """Remove a role."""
    session.admin_call(accounts.remove_role(name))
    echo(f"Role {name} removed")


@role.command("grant")
@_path_option
@_read_option
@_write_option
@_readwrite_option
@positional("ROLE")
@pass_session
def grant_permission(
    session: Session, path: str, read: bool, write: bool, readwrite: bool, arguments: Sequence[str]
) -> None:
    """Allow a role to read or write keys."""
    paths = _parse_permission(path, read, write, readwrite)
    _change_permission(session, accounts.grant_permissions, "granted", paths, arguments)


@role.command("revoke")
@_path_option
@_read_option
@_write_option
@_readwrite_option
@positional("ROLE")
@pass_session
def revoke_permission(
    session: Session, path: str, read: bool, write: bool, readwrite: bool, arguments: Sequence[str]
) -> None:
    """Revoke a role's permission to read or write keys."""
    paths = _parse_permission(path, read, write, readwrite)
    _change_permission(session, accounts.revoke_permissions, "revoked", paths, arguments)


def _parse_permission(path: str, read: bool, write: bool, readwrite: bool) -> dict[str, list[str]]:
    """Validates the flags and returns the affected paths under "read" and "write"."""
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
    return {
        "read": [path] if read or readwrite else [],
        "write": [path] if write or readwrite else [],
    }


def _change_permission(
    session: Session,
    build_call: Callable[..., Call[Any]],
    past_tense: str,
    paths: dict[str, list[str]],
    arguments: Sequence[str],
) -> None:
    name = _parse_role_name(arguments)
    before = session.admin_call(accounts.role(name))
    after = session.admin_call(build_call(name, read=paths["read"], write=paths["write"]))
    if after == before:
        echo(f"Role unchanged; already {past_tense}", end="")  # etcdctl omits the newline too
    echo(f"Role {name} updated")
