"""Defines v2's users and roles, their changes and permissions (v2 contract 14).

Names and patterns are UTF-8 bytes. A list is None where etcd stores null. That differs from an
empty list: responses show the difference, and changing one into the other counts as an update.
"""

import re
from typing import Any, Final

import msgspec
from msgspec.structs import replace

Names = tuple[bytes, ...] | None

ROOT: Final = b"root"
GUEST: Final = b"guest"


class AuthError(Exception):
    """Raised when a request to /v2/auth fails. It carries the HTTP status and etcd's message.

    `message` is bytes because names need not be valid UTF-8.
    """

    def __init__(self, status: int, message: bytes) -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message


class Permissions(msgspec.Struct, frozen=True):
    """Lists the key patterns that a role may read and write."""

    read: Names = None
    write: Names = None

    def __bool__(self) -> bool:
        return bool(self.read or self.write)


class Role(msgspec.Struct, frozen=True):
    """A stored role, or a request to change one.

    A stored role has `grant` or `revoke` only if they were present and empty when it was created.
    """

    name: bytes
    permissions: Permissions = Permissions()
    grant: Permissions | None = None
    revoke: Permissions | None = None


class _HidesPassword(msgspec.Struct, frozen=True):
    """Omits the `password` field from repr() and from rich tracebacks."""

    def __repr__(self) -> str:
        fields = ", ".join(f"{field}={value!r}" for field, value in self.__rich_repr__())
        return f"{type(self).__name__}({fields})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [(f, getattr(self, f)) for f in self.__struct_fields__ if f != "password"]


class User(_HidesPassword, frozen=True):
    """A stored user. `password` is a bcrypt hash."""

    name: bytes
    password: bytes
    roles: Names = None


class UserChange(_HidesPassword, frozen=True):
    """A request to create or change a user. `password` is in plain text."""

    name: bytes = b""
    password: bytes = b""
    roles: Names = None
    grant: Names = None
    revoke: Names = None


ACCEPTED_BCRYPT_HASH: Final = re.compile(r"\$2[aby]\$(0[4-9]|[12][0-9]|3[01])\$[./0-9A-Za-z]{53}")
"""Matches the hashes accepted in place of a password. Its group is the cost."""

FULL_PERMISSIONS: Final = Permissions((b"/*",), (b"/*",))
ROOT_ROLE: Final = Role(ROOT, FULL_PERMISSIONS)
GUEST_ROLE: Final = Role(GUEST, FULL_PERMISSIONS)


def without_all_keys(role: Role) -> Role:
    """Returns the role without the patterns /* and *, which match all keys."""

    def narrow(patterns: Names) -> Names:
        return patterns and tuple(each for each in patterns if each not in (b"/*", b"*"))

    granted = role.permissions
    return replace(role, permissions=Permissions(narrow(granted.read), narrow(granted.write)))


def with_root_role(user: User) -> User:
    """Returns the user, with the root role added if it is the root user."""
    roles = user.roles or ()
    if user.name != ROOT or ROOT in roles:
        return user
    return replace(user, roles=(*roles, ROOT))


def apply_user_change(user: User, change: UserChange, password: bytes | None) -> User:
    """Returns `user` after the grants and then the revokes. `password` is a new hash, if any.

    Raises AuthError for a duplicate grant, for revoking a role that the user lacks, and if nothing
    changes.
    """
    name = change.name
    roles = set(user.roles or ())
    for role in change.grant or ():
        if role in roles:
            raise AuthError(409, b"auth: Granting duplicate role %b for user %b" % (role, name))
        roles.add(role)
    for role in change.revoke or ():
        if role not in roles:
            raise AuthError(409, b"auth: Revoking ungranted role %b for user %b" % (role, name))
        roles.remove(role)
    changed = User(user.name, password or user.password, tuple(sorted(roles)))
    if changed == user:
        raise AuthError(
            400, b"auth: User not updated. Use grant/revoke/password to update the user."
        )
    return changed


def apply_role_change(role: Role, change: Role) -> Role:
    """Returns `role` after the grants and then the revokes of `change`.

    Raises AuthError for a duplicate grant and if nothing changes.
    """
    old = role.permissions
    permissions = old
    if change.grant is not None or change.revoke is not None:
        grant = change.grant or Permissions()
        revoke = change.revoke or Permissions()
        permissions = Permissions(
            _apply_pattern_changes(b"read", old.read, grant.read, revoke.read),
            _apply_pattern_changes(b"write", old.write, grant.write, revoke.write),
        )
    changed = Role(role.name, permissions)
    if changed == role:
        raise AuthError(400, b"auth: Role not updated. Use grant/revoke to update the role.")
    return changed


def _apply_pattern_changes(kind: bytes, old: Names, grant: Names, revoke: Names) -> Names:
    patterns = set(old or ())
    for pattern in grant or ():
        if pattern in patterns:
            raise AuthError(409, b"auth: Granting duplicate %b permission %b" % (kind, pattern))
        patterns.add(pattern)
    return tuple(sorted(patterns - set(revoke or ())))


def allows(role: Role, key: bytes, *, write: bool, recursive: bool) -> bool:
    """Returns whether `role` may read or write `key` and, with `recursive`, everything below it.

    `key` is the decoded request path after /v2/keys, including any trailing slash.
    """
    if role.name == ROOT:
        return True
    for pattern in (role.permissions.write if write else role.permissions.read) or ():
        if pattern.endswith(b"*"):
            if key.startswith(pattern[:-1]):
                return True
        elif pattern == key and pattern and not recursive:
            # An empty pattern matches nothing here; etcd fails on it.
            return True
    return False
