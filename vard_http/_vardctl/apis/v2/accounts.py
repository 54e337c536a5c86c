"""`Accounts` with the v2 API, with the requests and messages of etcdctl."""

from collections.abc import Callable, Container, Sequence
from http import HTTPStatus
from typing import Final, Literal

from vard_http._backup.guest import effective_guest
from vard_http._util.escapes import one_line
from vard_http._util.shell import shell_word
from vard_http._vardctl.apis.accounts import Accounts, Grant
from vard_http._vardctl.apis.hints import v3_account_hint, v3_auth_hint
from vard_http._vardctl.output.console import CommandError, ExitCode
from vard_http.client import ApiError, Client, Response, Role, accounts
from vard_http.client._tree import path_of, text_of
from vard_http.client.model import raise_for_status
from vard_http.client.requests import Call

_GUEST: Final = "guest"
_ALL_KEYS: Final = "/*"


class V2Accounts(Accounts):
    """Manages v2's users and roles. The role guest applies to clients without credentials."""

    name = "v2"

    def is_enabled(self) -> bool:
        return self._session.admin_call(accounts.auth_enabled())

    def absence_hint(self, kind: Literal["user", "role", "auth"]) -> str:
        if kind == "auth":
            return v3_auth_hint(self._session)
        return v3_account_hint(self._session, kind)

    def namesake_hint(self, user: str) -> str:
        return v3_account_hint(self._session, "user", user)

    def effective_guest(self) -> Role:
        """Returns the role guest without the patterns that the server ignores."""
        with self._session.new_anonymous_client(Client) as anonymous:
            return effective_guest(self.role(_GUEST), anonymous)

    def close_to_guests(self, *, only_default: bool = False) -> None:
        """Leaves the role guest no permission. With `only_default`, it loses only etcd's /*."""
        if _GUEST not in self.roles():
            self.add_role(_GUEST)  # Otherwise enabling creates it, with full access.
        guest = self.role(_GUEST)
        if only_default and not guest.read == guest.write == (_ALL_KEYS,):
            return
        for pattern in {*guest.read, *guest.write}:
            self.revoke(_GUEST, pattern, read=pattern in guest.read, write=pattern in guest.write)

    def enable(self) -> None:
        """Enables authentication. Guests keep only what somebody has granted them."""
        if not self.is_enabled() and "root" in self.users():  # Otherwise the server refuses.
            self.close_to_guests(only_default=True)
        self._session.admin_call(accounts.enable_auth())

    def disable(self) -> None:
        self._session.admin_call(accounts.disable_auth())

    def users(self) -> Sequence[str]:
        return [user.name for user in self._session.admin_call(accounts.users())]

    def roles_by_user(self, only: Container[str] | None = None) -> dict[str, Sequence[str]]:
        """Reads the list of users, because reading one fails if a role of it has been removed."""
        users = self._session.admin_call(accounts.users())
        return {user.name: user.roles for user in users if only is None or user.name in only}

    def roles_of(self, user: str) -> Sequence[str]:
        return self._call_about("user", user, accounts.user(user)).roles

    def add_user(self, name: str, password: str) -> None:
        self._session.admin_call(accounts.add_user(name, password))

    def remove_user(self, name: str) -> None:
        self._call_about("user", name, accounts.remove_user(name))

    def change_password(self, name: str, password: str) -> None:
        request = accounts.change_password(name, password).request
        if not self._session.admin_call(Call(request, _user_existed, final=True)):
            # The request has created the user. etcdctl then fails with an empty message.
            raise CommandError(ExitCode.BAD_ARGUMENTS, "")

    def grant_roles(self, user: str, roles: Sequence[str]) -> None:
        self._call_about("user", user, accounts.grant_roles(user, roles))

    def revoke_roles(self, user: str, roles: Sequence[str]) -> None:
        self._call_about("user", user, accounts.revoke_roles(user, roles))

    def roles(self) -> Sequence[str]:
        listed = self._session.admin_call(accounts.roles(), detailed_statuses=())
        return [role.name for role in listed]

    def role(self, name: str) -> Role:
        return self._call_about("role", name, accounts.role(name))

    def add_role(self, name: str) -> None:
        if any(existing.name == name for existing in self._session.admin_call(accounts.roles())):
            raise CommandError(ExitCode.BAD_ARGUMENTS, f"Role {one_line(name)} already exists")
        self._session.admin_call(accounts.add_role(name))

    def remove_role(self, name: str) -> None:
        self._call_about("role", name, accounts.remove_role(name))

    def _call_about[T](self, kind: Literal["user", "role"], name: str, call: Call[T]) -> T:
        """Adds a hint to the error for a user or role that only v3 has."""
        try:
            return self._session.admin_call(call)
        except CommandError as error:
            cause = error.__cause__
            is_missing = isinstance(cause, ApiError) and cause.status == HTTPStatus.NOT_FOUND
            if is_missing and (hint := v3_account_hint(self._session, kind, name)):
                error.message = f"{error.message}\n{hint}"
            raise

    def check_pattern(self, pattern: str) -> None:
        canonical = text_of(path_of(pattern))
        if pattern.endswith("/") and canonical != "/":
            canonical += "/"
        if canonical != pattern:
            # etcdctl's text has no quotes around an ordinary pattern, such as /app/*.
            stem = canonical.removesuffix("*")
            word = canonical if shell_word(stem) == stem else shell_word(canonical)
            reason = f"Not canonical path; please use `--path={word}`"
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason)

    def grant(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        return self._change(accounts.grant_permissions, role, pattern, read, write)

    def revoke(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        return self._change(accounts.revoke_permissions, role, pattern, read, write)

    def access(self, user: str, key: str) -> tuple[Sequence[str], list[Grant]] | None:
        client = self._session.client
        if not client.auth_enabled():
            return None
        path = text_of(path_of(key))
        roles = client.user(user).roles if user else ("guest",)
        grants = []
        for role in map(client.role, roles) if user else [self.effective_guest()]:
            for operation, patterns in (("read", role.read), ("write", role.write)):
                for pattern in patterns:
                    is_prefix = pattern.endswith("*")
                    matches = path.startswith(pattern[:-1]) if is_prefix else path == pattern
                    grants.append(Grant(role.name, [operation], pattern, matches))
        return roles, grants

    def _change(
        self,
        build_call: Callable[..., Call[Role]],
        role: str,
        pattern: str,
        read: bool,
        write: bool,
    ) -> bool:
        before = self.role(role)
        call = build_call(role, read=[pattern] if read else [], write=[pattern] if write else [])
        return self._session.admin_call(call) != before


def _user_existed(response: Response) -> bool:
    """Returns whether the request updated a user instead of creating one. Raises ApiError."""
    raise_for_status(response)
    return response.status == HTTPStatus.OK
