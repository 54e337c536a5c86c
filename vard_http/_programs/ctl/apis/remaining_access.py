"""Says which access remains after a command has taken some away.

v2 and v3 have separate users and roles, and `auth setup` creates each of them twice.
"""

from collections.abc import Iterator, Sequence

from vard_http._base.util.terminal import escape_name
from vard_http._programs.ctl.apis.accounts import Accounts
from vard_http._programs.ctl.apis.v2.accounts import V2Accounts
from vard_http._programs.ctl.apis.v3.accounts import V3Accounts
from vard_http._programs.ctl.output.console import CommandError, echo_error, is_v2_disabled
from vard_http.client import ClientError, Role
from vard_http.client.v3 import V3Missing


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
    except (CommandError, ClientError):
        return ()


def report_other_api(changed: Accounts, *, role: str = "", users: Sequence[str] = ()) -> None:
    """Prints what the other API grants to everybody, to `role` and to `users`.

    The change has been made, so a failure to find out is only reported.
    """
    other = (V3Accounts if isinstance(changed, V2Accounts) else V2Accounts)(changed.session)
    try:
        for grant in _grants(changed, other, role, users):
            echo_error(f"Note: this changed only {changed.name}. In {other.name}, {grant}")
    except (CommandError, ClientError) as error:
        if not (isinstance(error, V3Missing) or is_v2_disabled(error.__cause__)):
            echo_error(
                f"Note: this changed only {changed.name}. What {other.name} still grants could not"
                f" be read: {error}"
            )


def _grants(changed: Accounts, other: Accounts, role: str, users: Sequence[str]) -> Iterator[str]:
    if not other.is_enabled():
        if changed.is_enabled():
            yield "authentication is disabled, so all clients have full access: see `auth setup`"
        return
    if not (role or users):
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
