"""`vardctl auth setup`, which protects both APIs.

Each step looks at the current state first, so the command can be repeated. An API is enabled last,
because until then it needs no credentials.
"""

import functools
import secrets
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final, NamedTuple

import click

from vard_http._vardctl.api import reject_api_flag
from vard_http._vardctl.apis.accounts import Accounts
from vard_http._vardctl.apis.remaining_access import find_v2
from vard_http._vardctl.apis.v2.accounts import V2Accounts
from vard_http._vardctl.apis.v3.accounts import V3Accounts
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    is_v2_disabled,
    prompt_new_password,
    require_password,
)
from vard_http._vardctl.session import V2, V3, Session, pass_session
from vard_http.client import ApiError, ClientError
from vard_http.client.recipes.queueing import ELECTIONS, LOCKS

_ROOT: Final = "root"
_GUEST: Final = "guest"
_MIN_TIMEOUT_SECONDS: Final = 15.0
"""Hashing a password can take a busy member longer than the default timeout."""


class _Grant(NamedTuple):
    user: str
    pattern: str


@click.command(cls=GoCommand)
@click.option(
    "--grant",
    "texts",
    metavar="USER=PATH",
    multiple=True,
    help="Let this user read and write PATH, such as /shop/*. May be repeated.",
)
@pass_session
def setup(session: Session, texts: Sequence[str]) -> None:
    """Enable authentication for both APIs, without guest access.

    It sets the password of root, for which it prompts, wherever authentication is still disabled.
    --grant creates a user and a role of the same name. The user logs in with a client certificate,
    or with a password after `user passwd` with --v2 or --v3. It may also use the locks and
    elections whose names are below PATH. Repeat the command to add more users.
    """
    reject_api_flag("this command sets up both APIs", V2, V3)
    grants = [_parse_grant(text) for text in texts]
    allow_time_for_hashing(session)
    # Each member has its own flag for v2. If none is found, v3's authentication protects it.
    v2_session = session.at(_url_for_v2(session))
    click.get_current_context().call_on_close(v2_session.close)
    v2 = V2Accounts(v2_session)
    v3 = V3Accounts(session)
    v2_grants = [grant for grant in grants if grant.pattern.startswith("/")]  # as all v2 keys do
    for grant in v2_grants:
        v2.check_pattern(grant.pattern)
    v2_grants += _for_queues(v2_grants)
    password = functools.cache(lambda: _root_password(session))
    # This needs root once v3 is enabled, so a mistyped --user does not become v2's password.
    _check_roles(v3, grants)
    if not v3.is_enabled():
        password()  # An invalid one must change nothing.
    try:
        _check_roles(v2, v2_grants)
        v2.close_to_guests()
        was_open = not (v2.is_enabled() or v3.is_enabled())
        _protect(v2, v2_grants, password)
        if was_open:  # From now on, v3 admits only v2's root.
            session.log_in(_ROOT, password())
    except CommandError as error:
        cause = error.__cause__
        if is_v2_disabled(cause):
            echo("v2: not served; where it is, it admits only root until you repeat this command")
        elif isinstance(cause, ApiError) and cause.status == HTTPStatus.FORBIDDEN:
            # With --v2-data, v2's accounts are a read-only view of v3's.
            if _GUEST in v3.roles():
                v3.remove_role(_GUEST)
            echo("v2: has the users of v3")
        else:
            raise
    if _GUEST in v3.roles():
        echo_error(
            "Warning: a `vard-http gateway` gives v3's role guest to clients without credentials;"
            " see `vardctl role remove --v3 guest`"
        )
    _protect(v3, grants, password)


def allow_time_for_hashing(session: Session) -> None:
    """Raises the session's timeouts. It must precede the first request."""
    timeout = max(session.options.timeout, _MIN_TIMEOUT_SECONDS)
    total = max(session.options.total_timeout, timeout * len(session.endpoints))
    session.options = replace(session.options, timeout=timeout, total_timeout=total)


def _url_for_v2(session: Session) -> str:
    with suppress(ClientError, ValueError):  # ValueError: an unusable URL
        if url := find_v2(session):
            return url
    return session.v3.api.endpoints.order()[0]


def _parse_grant(text: str) -> _Grant:
    user, _, pattern = text.partition("=")
    if not (user and pattern) or user in (_ROOT, _GUEST):
        reason = f"--grant needs USER=PATH with a user other than root and guest, not {text!r}"
        raise command_error(ExitCode.BAD_ARGUMENTS, reason)
    return _Grant(user, pattern)


def _for_queues(grants: Sequence[_Grant]) -> list[_Grant]:
    """Returns the v2 grants for locks and elections whose names are below a granted prefix.

    v3 needs none, because it keeps a queue below its name.
    """
    return [
        _Grant(user, queues + pattern)
        for user, pattern in grants
        if pattern.endswith("*") and not pattern.startswith(("/*", "/_"))
        for queues in (LOCKS, ELECTIONS)
    ]


def _root_password(session: Session) -> str:
    name, password = session.credentials or ("", "")
    return require_password(_ROOT, password) if name == _ROOT else prompt_new_password(_ROOT)


def _check_roles(accounts: Accounts, grants: Sequence[_Grant]) -> None:
    """Rejects a grant that would take over a role with other permissions or other users."""
    for name in sorted({grant.user for grant in grants}.intersection(accounts.roles())):
        holders = accounts.holders(name)
        role = accounts.role(name)
        wanted = {grant.pattern for grant in grants if grant.user == name}
        if name not in holders and (holders or {*role.read, *role.write} - wanted):
            reason = (
                f"{accounts.name} already has a role {name} with other permissions or users;"
                " choose another name, or use `user add` and `user grant` to share it"
            )
            raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def _protect(accounts: Accounts, grants: Sequence[_Grant], password: Callable[[], str]) -> None:
    for grant in grants:
        _apply_grant(accounts, grant)
        echo(f"{accounts.name}: {grant.user} may read and write {grant.pattern}")
    if not accounts.is_enabled():
        set_password = accounts.change_password if _ROOT in accounts.users() else accounts.add_user
        set_password(_ROOT, password())
        accounts.enable()
    echo(f"{accounts.name}: authentication is enabled, without guest access")


def _apply_grant(accounts: Accounts, grant: _Grant) -> None:
    name, pattern = grant
    if name not in accounts.roles():
        accounts.add_role(name)
    role = accounts.role(name)
    if pattern not in role.read or pattern not in role.write:
        accounts.grant(
            name, pattern, read=pattern not in role.read, write=pattern not in role.write
        )
    if name not in accounts.users():
        accounts.add_user(name, secrets.token_hex(24))  # v2 has no users without a password.
    if name not in accounts.roles_of(name):
        accounts.grant_roles(name, [name])
