"""Keeps a command that takes access away from overlooking the other API.

v2 and v3 have separate users and roles, and `auth setup` creates each of them twice.
"""

from collections.abc import Iterator, Sequence
from contextlib import closing, suppress
from dataclasses import replace
from typing import Final, Literal

from vard_http._util.terminal import escape_name
from vard_http._vardctl.apis.accounts import Accounts
from vard_http._vardctl.apis.membership import locate_members
from vard_http._vardctl.apis.v2.accounts import V2Accounts
from vard_http._vardctl.apis.v3.accounts import V3Accounts
from vard_http._vardctl.output.console import (
    CommandError,
    ExitCode,
    command_error,
    echo_error,
    is_v2_disabled,
)
from vard_http._vardctl.session import Session
from vard_http.client import Client, ClientError, Role, cluster
from vard_http.client import accounts as v2_accounts
from vard_http.client.v3 import V3Missing

_GUEST: Final = "guest"


def describe_role(role: Role) -> str:
    """Returns a phrase such as `the role shop may read /shop/*, and write nothing`."""
    read, write = (" ".join(map(escape_name, each)) for each in (role.read, role.write))
    name = escape_name(role.name)
    return f"the role {name} may read {read or 'nothing'}, and write {write or 'nothing'}"


def has_overlap(role: Role, pattern: str, *, read: bool, write: bool) -> bool:
    """Returns whether a role may read, or write, any key that `pattern` matches."""
    granted = [*(role.read if read else ()), *(role.write if write else ())]
    return any(_includes(each, pattern) or _includes(pattern, each) for each in granted)


def _includes(outer: str, inner: str) -> bool:
    return inner.startswith(outer[:-1]) if outer.endswith("*") else inner == outer


def holders_of(accounts: Accounts, role: str) -> Sequence[str]:
    """Returns the users of a role. An error is left to the command's own request."""
    try:
        return accounts.holders(role)
    except CommandError, ClientError:
        return ()


def require_chosen_api(accounts: Accounts, kind: Literal["user", "role"], name: str) -> None:
    """Raises CommandError if no API was chosen, and both may have the user or role.

    The default would change only v2's, and a namesake in v3 may be somebody else.
    """
    if accounts.session.options.api:
        return

    def exists_in(api: Accounts) -> bool:
        return name in (api.users() if kind == "user" else api.roles())

    try:
        if not exists_in(accounts):
            return
    except CommandError, ClientError:
        return  # The command's own request reports it.
    what = f"the {kind} {escape_name(name)}"
    try:
        if not exists_in(V3Accounts(accounts.session)):
            return
        reason = f"v2 and v3 each have {what}: run the command with --v2, with --v3, or with each"
    except V3Missing:
        return
    except (CommandError, ClientError) as error:
        reason = f"v3 may have {what} too, but could not be asked ({error}): give --v2 or --v3"
    raise command_error(ExitCode.BAD_ARGUMENTS, reason)


def report_other_api(
    changed: Accounts, *, role: str = "", users: Sequence[str] = (), namesake: str = ""
) -> None:
    """Prints what the other API grants to `role` and to `users`, and what needs no login.

    It also says if the other API has the user `namesake`, whose key or password stays valid there.
    The change has been made, so a failure to find out is only reported.
    """
    other_name = V3Accounts.name if isinstance(changed, V2Accounts) else V2Accounts.name
    try:
        if isinstance(changed, V2Accounts):
            _report_guest(changed)
            _report(changed, V3Accounts(changed.session), role, users, namesake)
        elif url := find_v2(changed.session):
            with closing(changed.session.at(url)) as session:
                _report(changed, V2Accounts(session), role, users, namesake)
                if role != _GUEST:
                    _report_guest(V2Accounts(session))
    except V3Missing:
        pass
    except (CommandError, ClientError, ValueError) as error:  # ValueError: an unusable URL
        echo_error(
            f"Note: this changed only {changed.name}. What {other_name} still grants could not"
            f" be read: {error}"
        )


def find_v2(session: Session) -> str | None:
    """Returns the URL of a member that serves v2, or None if none does.

    Each member has its own flag for that. Raises ClientError or ValueError if the only members
    that might serve it cannot be asked.
    """
    if _serves_v2(session.client, None):
        return session.client._endpoints.order()[0]
    failure = None
    with session.new_anonymous_client(Client) as anonymous:
        for url in cluster.client_urls(locate_members(session)):
            try:
                # Only the session's own client checks the cluster ID, which a learner may not show.
                if _serves_v2(anonymous, url) and _serves_v2(session.client, url):
                    return url
            except (ClientError, ValueError) as error:
                failure = error
    if failure:
        raise failure
    return None


def _serves_v2(client: Client, url: str | None) -> bool:
    try:
        client.call(replace(v2_accounts.auth_enabled(), endpoint=url))
    except ClientError as error:
        if is_v2_disabled(error):
            return False
        raise
    return True


def _report_guest(v2: V2Accounts) -> None:
    """Prints what v2's role guest allows, if there is one and the caller may read it."""
    with suppress(CommandError):
        if v2.is_enabled() and _GUEST in v2.roles():
            guest = v2.effective_guest()
            if guest.read or guest.write:
                echo_error(
                    f"Note: {describe_role(guest)}. It applies to all v2 clients without a login:"
                    " see `auth setup`"
                )


def _report(
    changed: Accounts, other: Accounts, role: str, users: Sequence[str], namesake: str
) -> None:
    # A hint is about the other API, so it needs the session that reaches that one.
    if namesake and (hint := type(changed)(other.session).namesake_hint(namesake)):
        echo_error(f"This changed only {changed.name}, and {hint} too")
    for grant in _grants(other, role, users):
        echo_error(f"Note: this changed only {changed.name}. In {other.name}, {grant}")


def _grants(other: Accounts, role: str, users: Sequence[str]) -> Iterator[str]:
    if not ((role or users) and other.is_enabled()):
        return
    existing = other.roles()
    holders: dict[str, list[str]] = {role: []} if role else {}
    for user, names in other.roles_by_user(set(users)).items():
        for name in names:
            holders.setdefault(name, []).append(escape_name(user))
    for name in filter(existing.__contains__, holders):
        details = other.role(name)
        if details.read or details.write:
            held = f" (users: {', '.join(holders[name])})" if holders[name] else ""
            yield f"{describe_role(details)}{held}: use --{other.name}"
