"""`Accounts` with the v3 API, whose permissions are ranges of keys."""

from collections.abc import Sequence
from typing import Final

from vard_http._util.formatting import printable_path
from vard_http._vardctl.apis.accounts import Accounts, Grant
from vard_http._vardctl.apis.hints import v2_user_hint
from vard_http._vardctl.apis.v3.ranges import KeyRange
from vard_http._vardctl.output.console import CommandError, ExitCode
from vard_http.client import Role, v3
from vard_http.client.requests import Call, raw
from vard_http.client.v3 import accounts
from vard_http.client.v3.accounts import Permission

_ROOT: Final = "root"
"""The user of this name must exist, and the role of this name allows everything."""

_ALL_KEYS: Final = KeyRange.of_prefix(b"")


class V3Accounts(Accounts):
    """Manages v3's users and roles.

    Clients without credentials have no access once authentication is enabled.
    """

    name = "v3"

    def is_enabled(self) -> bool:
        return self._call(accounts.auth_enabled())

    def namesake_hint(self, user: str) -> str:
        return v2_user_hint(self._session, user)

    def enable(self) -> None:
        """Enables authentication.

        Also grants the role root to the user root, which v2 does by itself.
        """
        if _ROOT in self.users() and _ROOT not in self.roles_of(_ROOT):
            if _ROOT not in self.roles():
                self.add_role(_ROOT)
            self.grant_roles(_ROOT, [_ROOT])
        self._call(accounts.enable_auth())

    def disable(self) -> None:
        self._call(accounts.disable_auth())

    def users(self) -> Sequence[str]:
        return self._call(accounts.users())

    def roles_of(self, user: str) -> Sequence[str]:
        return self._call(accounts.roles_of(user))

    def add_user(self, name: str, password: str) -> None:
        self._call(accounts.add_user(name, password))

    def add_user_without_password(self, name: str) -> None:
        """Creates a user that can log in only with a client certificate."""
        self._call(accounts.add_user_without_password(name))

    def remove_user(self, name: str) -> None:
        self._call(accounts.remove_user(name))

    def change_password(self, name: str, password: str) -> None:
        self._call(accounts.change_password(name, password))

    def grant_roles(self, user: str, roles: Sequence[str]) -> None:
        for role in roles:
            self._call(accounts.grant_role(user, role))

    def revoke_roles(self, user: str, roles: Sequence[str]) -> None:
        for role in roles:
            self._call(accounts.revoke_role(user, role))

    def roles(self) -> Sequence[str]:
        return self._call(accounts.roles())

    def role(self, name: str) -> Role:
        permissions = self._call(accounts.permissions(name))
        if name == _ROOT:
            permissions = [Permission(*_ALL_KEYS, read=True, write=True)]
        read = tuple(_format_range(each) for each in permissions if each.read)
        write = tuple(_format_range(each) for each in permissions if each.write)
        return Role(name, read, write)

    def add_role(self, name: str) -> None:
        self._call(accounts.add_role(name))

    def remove_role(self, name: str) -> None:
        self._call(accounts.remove_role(name))

    def check_pattern(self, pattern: str) -> None:
        """Accepts every pattern, because any bytes are a v3 key."""

    def grant(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        before = self._permission(role, pattern)
        after = before._replace(read=before.read or read, write=before.write or write)
        return self._replace_permission(role, before, after)

    def revoke(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        before = self._permission(role, pattern)
        after = before._replace(read=before.read and not read, write=before.write and not write)
        if after == before:
            reason = "etcdserver: permission is not granted to the role"  # etcd's own message
            raise CommandError(ExitCode.BAD_ARGUMENTS, reason)
        return self._replace_permission(role, before, after)

    def access(self, user: str, key: str) -> tuple[Sequence[str], list[Grant]] | None:
        client = self._session.v3
        if not client.call(accounts.auth_enabled()):
            return None
        roles = client.call(accounts.roles_of(user)) if user else []
        grants = []
        for role in roles:
            if role == _ROOT:
                grants.append(Grant(role, ("read", "write"), "all keys", matches=True))
                continue
            for each in client.call(accounts.permissions(role)):
                allowed = {"read": each.read, "write": each.write}
                operations = [operation for operation in allowed if allowed[operation]]
                grants.append(Grant(role, operations, _format_range(each), _covers(each, raw(key))))
        return roles, grants

    def _permission(self, role: str, pattern: str) -> Permission:
        """Returns the role's permission for exactly this pattern, which may allow nothing."""
        name = raw(pattern)
        wanted = KeyRange.of_prefix(name[:-1]) if name.endswith(b"*") else KeyRange(name)
        for permission in self._call(accounts.permissions(role)):
            if (permission.key, permission.range_end) == wanted:
                return permission
        return Permission(*wanted, read=False, write=False)

    def _replace_permission(self, role: str, before: Permission, after: Permission) -> bool:
        if after == before:
            return False
        if after.read or after.write:
            self._call(accounts.grant_permission(role, after))
        else:
            self._call(accounts.revoke_permission(role, after.key, after.range_end))
        return True

    def _call[T](self, call: Call[T]) -> T:
        """Sends a call. As in v2, a rejection has the exit status 1."""
        try:
            return self._session.v3.call(call)
        except v3.Refused as error:
            raise CommandError(ExitCode.BAD_ARGUMENTS, str(error)) from error


def _covers(permission: Permission, key: bytes) -> bool:
    if permission.range_end == _ALL_KEYS.end:
        return permission.key <= key
    return key == permission.key or permission.key <= key < permission.range_end


def _format_range(permission: Permission) -> str:
    """Returns a permission's keys as text. A single key or a prefix is written as in v2."""
    key_range = KeyRange(permission.key, permission.range_end)
    first = printable_path(key_range.first)
    if not key_range.end:
        return first
    if key_range.end == _ALL_KEYS.end and key_range.first <= _ALL_KEYS.first:
        return "*"
    if key_range == KeyRange.of_prefix(key_range.first):
        return f"{first}*"
    if key_range.end == _ALL_KEYS.end:
        return f"from {first}"
    return f"from {first} to {printable_path(key_range.end)}"
