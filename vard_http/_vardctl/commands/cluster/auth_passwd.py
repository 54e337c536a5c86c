"""`vardctl auth passwd`, which changes root's password in both APIs.

That takes two writes. The command checks its access to both APIs before the first, and it can be
repeated with the old password if it was killed between them.
"""

from contextlib import suppress
from http import HTTPStatus
from typing import Final

import click

from vard_http._vardctl.api import reject_api_flag
from vard_http._vardctl.apis.accounts import Accounts
from vard_http._vardctl.apis.remaining_access import find_v2
from vard_http._vardctl.apis.v2.accounts import V2Accounts
from vard_http._vardctl.apis.v3.accounts import V3Accounts
from vard_http._vardctl.commands.cluster.auth_setup import allow_time_for_hashing
from vard_http._vardctl.goflags import GoCommand
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo,
    echo_error,
    prompt_new_password,
)
from vard_http._vardctl.session import V2, V3, Session, pass_session
from vard_http.client import ApiError, ClientError

_ROOT: Final = "root"


@click.command(cls=GoCommand)
@pass_session
def passwd(session: Session) -> None:
    """Prompt for root's new password, and set it in both APIs.

    If the command fails or is killed, repeat it with the same passwords.
    """
    reject_api_flag("this command changes both APIs; for one, use `user passwd root`", V2, V3)
    allow_time_for_hashing(session)
    v2_url = find_v2(session)
    password = prompt_new_password(_ROOT)
    v3 = V3Accounts(session)
    apis: list[Accounts] = [v3]
    if v2_url:
        v2_session = session.at(v2_url)
        click.get_current_context().call_on_close(v2_session.close)
        apis.insert(0, V2Accounts(v2_session))
    with_root = [accounts for accounts in apis if _has_root(accounts, password)]
    if not with_root:
        raise command_error(ExitCode.BAD_ARGUMENTS, "there is no user root; run `auth setup`")
    # An API without authentication admits the other's root, so it goes first.
    for accounts in sorted(with_root, key=lambda each: each.is_enabled()):
        _change_password(accounts, password)
    if not v2_url:
        echo_error("Note: no member serves v2. If it has a root, that keeps its password.")


def _has_root(accounts: Accounts, new_password: str) -> bool:
    """Returns whether an API has the user root. If root is rejected, it tries the new password."""
    try:
        return _ROOT in accounts.users()
    except CommandError, ClientError:
        name, _ = accounts.session.credentials or ("", "")
        if name == _ROOT:
            accounts.session.log_in(_ROOT, new_password)
            with suppress(CommandError, ClientError):
                return _ROOT in accounts.users()
        raise


def _change_password(accounts: Accounts, password: str) -> None:
    try:
        accounts.change_password(_ROOT, password)
    except CommandError as error:
        cause = error.__cause__
        is_forbidden = isinstance(cause, ApiError) and cause.status == HTTPStatus.FORBIDDEN
        if is_forbidden and isinstance(accounts, V2Accounts):
            echo("v2: has the users of v3")  # With --v2-data, they are a read-only view.
            return
        hint = f"{accounts.name} may still have the old password; repeat the command"
        error.message = f"{error.message}\n{hint}"
        raise
    echo(f"{accounts.name}: root has the new password")
