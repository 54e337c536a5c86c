"""The commands `auth`, `user` and `role`, with etcdctl's v2 syntax."""

from collections.abc import Sequence

import click

from vard_http._command_line.json_output import is_only_json, write_json
from vard_http._util.escapes import one_line
from vard_http._util.terminal import escape_name
from vard_http._vardctl.api import api_flags, pass_backend
from vard_http._vardctl.apis.accounts import Accounts
from vard_http._vardctl.apis.hints import print_hint
from vard_http._vardctl.apis.remaining_access import (
    describe_role,
    has_overlap,
    holders_of,
    report_other_api,
    require_chosen_api,
)
from vard_http._vardctl.apis.v2.accounts import V2Accounts
from vard_http._vardctl.apis.v3.accounts import V3Accounts
from vard_http._vardctl.commands.cluster.auth_passwd import passwd
from vard_http._vardctl.commands.cluster.auth_setup import setup
from vard_http._vardctl.goflags import GoGroup
from vard_http._vardctl.options import exact_arguments, no_arguments, positional
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_result,
    prompt_new_password,
    require_password,
)
from vard_http.client import Role

_pass_accounts = pass_backend(V2Accounts, V3Accounts)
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

auth = api_flags(GoGroup("auth", help="Enable or disable authentication."))
user = api_flags(GoGroup("user", help="Add, show, change and remove users."))
role = api_flags(GoGroup("role", help="Add, show, change and remove roles."))
auth.add_command(setup)
auth.add_command(passwd)


@auth.command("enable")
@no_arguments
@_pass_accounts
def enable_auth(accounts: Accounts) -> None:
    """Enable authentication. The user root must exist.

    The other API then admits only this root, until it has its own authentication. Clients without a
    login get only what has been granted to v2's role guest.
    """
    accounts.enable()
    echo("Authentication Enabled")
    report_other_api(accounts)


@auth.command("disable")
@no_arguments
@_pass_accounts
def disable_auth(accounts: Accounts) -> None:
    """Disable authentication.

    Every client then has full access, or only the other API's root if that has authentication.
    """
    accounts.disable()
    echo("Authentication Disabled")


@auth.command("status")
@no_arguments
@_pass_accounts
def auth_status(accounts: Accounts) -> None:
    """Show whether authentication is enabled."""
    if accounts.is_enabled():
        echo_result("Authentication Enabled", {"enabled": True})
    else:
        echo_result("Authentication Disabled", {"enabled": False})
        print_hint(accounts.absence_hint("auth"))


@user.command("list")
@no_arguments
@_pass_accounts
def list_users(accounts: Accounts) -> None:
    """List the users."""
    names = accounts.users()
    if not names:
        print_hint(accounts.absence_hint("user"))
    _print_names("users", names)


def _print_names(field: str, names: Sequence[str]) -> None:
    if is_only_json():
        write_json({field: names})
        return
    for name in names:
        echo(escape_name(name))


@user.command("get")
@positional("USER", _parse_user_name, "name")
@_pass_accounts
def get_user(accounts: Accounts, name: str) -> None:
    """Show a user's roles."""
    roles = accounts.roles_of(name)
    text = f"User: {escape_name(name)}\nRoles: {' '.join(map(escape_name, roles))}"
    echo_result(text, {"name": name, "roles": roles})


@user.command("add")
@click.option(
    "--no-password",
    is_flag=True,
    help="The user logs in only with a client certificate. Needs --v3.",
)
@positional("USER[:PASSWORD]", _parse_user_name, "credentials")
@_pass_accounts
def add_user(accounts: Accounts, credentials: str, no_password: bool = False) -> None:
    """Add a user. Prompts for the password if it is omitted."""
    name, colon, password = credentials.partition(":")
    if no_password:
        if password:
            raise command_error(ExitCode.BAD_ARGUMENTS, "give either a password or --no-password")
        if not isinstance(accounts, V3Accounts):
            reason = "v2 has no users without a password; use --v3, or give a random password"
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)
        accounts.add_user_without_password(name)
    else:
        try:
            password = require_password(name, password) if colon else prompt_new_password(name)
        except CommandError as error:
            hint = "For a user that logs in only with a certificate, use --v3 --no-password"
            error.message = f"{error.message}\n{hint}"
            raise
        accounts.add_user(name, password)
    echo(f"User {one_line(name)} created")


@user.command("remove")
@positional("USER", _parse_user_name, "name")
@_pass_accounts
def remove_user(accounts: Accounts, name: str) -> None:
    """Remove a user."""
    require_chosen_api(accounts, "user", name)
    accounts.remove_user(name)
    echo(f"User {one_line(name)} removed")
    report_other_api(accounts, namesake=name)


@user.command("passwd")
@positional("USER", _parse_user_name, "name")
@_pass_accounts
def change_password(accounts: Accounts, name: str) -> None:
    """Prompt for a user's new password and set it."""
    require_chosen_api(accounts, "user", name)
    accounts.change_password(name, prompt_new_password(name))
    echo("Password updated")
    report_other_api(accounts, namesake=name)


@user.command("grant")
@_roles_option
@positional("USER")
@_pass_accounts
def grant_roles(accounts: Accounts, roles: tuple[str, ...], arguments: Sequence[str]) -> None:
    """Grant roles to a user."""
    name = _parse_role_change(roles, arguments)
    accounts.grant_roles(name, roles)
    echo(f"User {one_line(name)} updated")


@user.command("revoke")
@_roles_option
@positional("USER")
@_pass_accounts
def revoke_roles(accounts: Accounts, roles: tuple[str, ...], arguments: Sequence[str]) -> None:
    """Revoke roles from a user."""
    name = _parse_role_change(roles, arguments)
    require_chosen_api(accounts, "user", name)
    accounts.revoke_roles(name, roles)
    echo(f"User {one_line(name)} updated")
    report_other_api(accounts, users=arguments)


def _parse_role_change(roles: Sequence[str], arguments: Sequence[str]) -> str:
    """Returns the user's name. Like etcdctl, it checks the flag before the argument."""
    if not roles:
        raise CommandError(ExitCode.BAD_ARGUMENTS, "No roles specified; please use `--roles`")
    name: str = _parse_user_name(arguments)
    return name


@role.command("list")
@no_arguments
@_pass_accounts
def list_roles(accounts: Accounts) -> None:
    """List the roles."""
    names = accounts.roles()
    if set(names) <= {"root"}:  # v2 has this role built in
        print_hint(accounts.absence_hint("role"))
    _print_names("roles", names)


@role.command("get")
@positional("ROLE", _parse_role_name, "name")
@_pass_accounts
def get_role(accounts: Accounts, name: str) -> None:
    """Show a role's permissions."""
    details = accounts.role(name)
    lines = [
        f"Role: {escape_name(details.name)}",
        "\n\t".join(["KV Read:", *map(escape_name, details.read)]),
        "\n\t".join(["KV Write:", *map(escape_name, details.write)]),
    ]
    record = {"name": details.name, "read": details.read, "write": details.write}
    echo_result("\n".join(lines), record)


@role.command("add")
@positional("ROLE", _parse_role_name, "name")
@_pass_accounts
def add_role(accounts: Accounts, name: str) -> None:
    """Add a role without permissions."""
    accounts.add_role(name)
    echo(f"Role {one_line(name)} created")


@role.command("remove")
@positional("ROLE", _parse_role_name, "name")
@_pass_accounts
def remove_role(accounts: Accounts, name: str) -> None:
    """Remove a role."""
    require_chosen_api(accounts, "role", name)
    holders = holders_of(accounts, name)
    accounts.remove_role(name)
    echo(f"Role {one_line(name)} removed")
    report_other_api(accounts, role=name, users=holders)


@role.command("grant")
@_path_option
@_read_option
@_write_option
@_readwrite_option
@positional("ROLE")
@_pass_accounts
def grant_permission(
    accounts: Accounts,
    path: str,
    read: bool,
    write: bool,
    readwrite: bool,
    arguments: Sequence[str],
) -> None:
    """Allow a role to read or write keys."""
    read, write = _parse_permission(accounts, path, read, write, readwrite)
    name = _parse_role_name(arguments)
    changed = accounts.grant(name, path, read=read, write=write)
    _report_permission_change(name, changed, "granted")


@role.command("revoke")
@_path_option
@_read_option
@_write_option
@_readwrite_option
@positional("ROLE")
@_pass_accounts
def revoke_permission(
    accounts: Accounts,
    path: str,
    read: bool,
    write: bool,
    readwrite: bool,
    arguments: Sequence[str],
) -> None:
    """Revoke a role's permission to read or write keys."""
    read, write = _parse_permission(accounts, path, read, write, readwrite)
    name = _parse_role_name(arguments)
    require_chosen_api(accounts, "role", name)
    # The command may take away the caller's own right to read this.
    before = accounts.role(name)
    holders = holders_of(accounts, name)
    try:
        changed = accounts.revoke(name, path, read=read, write=write)
    except CommandError as error:
        error.message = f"{error.message}\nNote: {describe_role(before)}"
        raise
    _report_permission_change(name, changed, "revoked")
    after = Role(
        name,
        tuple(each for each in before.read if not (read and each == path)),
        tuple(each for each in before.write if not (write and each == path)),
    )
    if has_overlap(after, path, read=read, write=write):
        print_hint(f"Note: other permissions cover these keys: {describe_role(after)}")
    report_other_api(accounts, role=name, users=holders)


def _parse_permission(
    accounts: Accounts, path: str, read: bool, write: bool, readwrite: bool
) -> tuple[bool, bool]:
    """Validates the flags, and returns whether they are about reading and about writing."""
    if not path:
        raise CommandError(ExitCode.BAD_ARGUMENTS, "No path specified; please use `--path`")
    accounts.check_pattern(path)
    if [read, write, readwrite].count(True) != 1:
        reason = "Please specify exactly one of --read, --write or --readwrite"
        raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
    return read or readwrite, write or readwrite


def _report_permission_change(name: str, changed: bool, past_tense: str) -> None:
    if not changed:
        echo(f"Role unchanged; already {past_tense}", end="")  # etcdctl omits the newline too
    echo(f"Role {one_line(name)} updated")
