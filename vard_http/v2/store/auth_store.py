"""v2's users and roles: what they allow, how they change, how they are stored (contract 14).

Names and patterns are the bytes of their UTF-8 text. A list is None where etcd keeps null, which
is not the same to it as an empty list: it shows both, and changing one into the other counts as
an update.
"""

import binascii
import re
from collections.abc import Callable
from typing import Any, Final, TypeVar

import msgspec
from msgspec.structs import replace

from vard_http.gocompat.gojson import JsonObject, decode_first_value, object_fields, string_or
from vard_http.v2.store import Directory, Node, Store, json_string

Names = tuple[bytes, ...] | None

ROOT: Final = b"root"
GUEST: Final = b"guest"

AUTH_PATH: Final = b"/2"
USERS_PATH: Final = b"/2/users"
ROLES_PATH: Final = b"/2/roles"
ENABLED_PATH: Final = b"/2/enabled"
"""Where etcd keeps them in the store."""

_BASIC_SCHEME: Final = b"basic "

# Python's strict decoder lets excess padding pass.
_BASE64: Final = re.compile(
    rb"(?:[A-Za-z0-9+/]{4})*(?:[A-Za-z0-9+/]{2}==|[A-Za-z0-9+/]{3}=)?", re.ASCII
)


class AuthError(Exception):
    """What was asked for cannot be done: an HTTP status and the text that says why.

    `message` is bytes, because names may hold bytes that are not UTF-8.
    """

    def __init__(self, status: int, message: bytes) -> None:
        super().__init__(status, message)
        self.status = status
        self.message = message


class Permissions(msgspec.Struct, frozen=True):
    """Patterns of keys that may be read and written."""

    read: Names = None
    write: Names = None

    def __bool__(self) -> bool:
        return bool(self.read or self.write)


class Role(msgspec.Struct, frozen=True):
    """A role as stored. `grant` and `revoke` are only there if they were empty when it was made."""

    name: bytes
    permissions: Permissions = Permissions()
    grant: Permissions | None = None
    revoke: Permissions | None = None


class _HidesPassword(msgspec.Struct, frozen=True):
    """Does not show its `password`, whoever prints it."""

    def __repr__(self) -> str:
        shown = ", ".join(f"{field}={value!r}" for field, value in self.__rich_repr__())
        return f"{type(self).__name__}({shown})"

    def __rich_repr__(self) -> list[tuple[str, Any]]:
        return [(f, getattr(self, f)) for f in self.__struct_fields__ if f != "password"]


class User(_HidesPassword, frozen=True):
    """A user as stored; `password` is a bcrypt hash."""

    name: bytes
    password: bytes
    roles: Names = None


class UserChange(_HidesPassword, frozen=True):
    """What a request says of a user; `password` is in clear."""

    name: bytes = b""
    password: bytes = b""
    roles: Names = None
    grant: Names = None
    revoke: Names = None


ACCEPTED_BCRYPT_HASH: Final = re.compile(r"\$2[aby]\$(0[4-9]|1[0-4])\$[./0-9A-Za-z]{53}")
"""A bcrypt hash that may come in place of a password; checking one of cost 14 takes a second."""

FULL_PERMISSIONS: Final = Permissions((b"/*",), (b"/*",))
ROOT_ROLE: Final = Role(ROOT, FULL_PERMISSIONS)
GUEST_ROLE: Final = Role(GUEST, FULL_PERMISSIONS)


def with_root_role(user: User) -> User:
    """The user, who has role root if it is the user root."""
    roles = user.roles or ()
    if user.name != ROOT or ROOT in roles:
        return user
    return replace(user, roles=(*roles, ROOT))


def apply_user_change(user: User, change: UserChange, password: bytes | None) -> User:
    """`user` after grants, then revokes; `password` is the hash of a new one.

    Raises AuthError for a grant that is held, a revoke that is not, or if nothing changes.
    """
    name, roles = change.name, set(user.roles or ())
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
    """`role` after the grants, then the revokes of `change`.

    Raises AuthError for a permission that is granted already, or if nothing changes.
    """
    old, grant, revoke = role.permissions, change.grant, change.revoke
    permissions = old
    if grant is not None or revoke is not None:
        grant, revoke = grant or Permissions(), revoke or Permissions()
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
    """Whether `role` lets a request read or write `key`, with `recursive` all below it too.

    `key` is the decoded path behind /v2/keys as it came, with a slash at its end or without.
    """
    if role.name == ROOT:
        return True
    for pattern in (role.permissions.write if write else role.permissions.read) or ():
        if pattern.endswith(b"*"):
            if key.startswith(pattern[:-1]):
                return True
        elif pattern == key and pattern and not recursive:
            # An empty pattern, on which etcd breaks, matches nothing.
            return True
    return False


def parse_basic_auth(header: bytes) -> tuple[bytes, bytes] | None:
    """User name and password in an Authorization header; None if it does not parse, as in Go."""
    scheme, encoded = header[: len(_BASIC_SCHEME)], header[len(_BASIC_SCHEME) :]
    if scheme.lower() != _BASIC_SCHEME or not _BASE64.fullmatch(encoded):
        return None
    name, colon, password = binascii.a2b_base64(encoded).partition(b":")
    return (name, password) if colon else None


def parse_user_change(text: bytes) -> UserChange:
    """The request for a user that `text` begins with. Raises ValueError."""
    change = UserChange()
    for name, value in object_fields(decode_first_value(text)):
        match name:
            case "user":
                change = replace(change, name=string_or(value, change.name))
            case "password":
                change = replace(change, password=string_or(value, change.password))
            case "roles" | "grant" | "revoke":
                change = replace(change, **{name: _names(value)})
    return change


def parse_user(text: bytes) -> User:
    """A user as stored, with role root if it is root. Raises ValueError."""
    stored = parse_user_change(text)
    return with_root_role(User(stored.name, stored.password, stored.roles))


def parse_role(text: bytes) -> Role:
    """The role that `text` begins with, as stored or in a request. Raises ValueError."""
    role = Role(b"")
    for name, value in object_fields(decode_first_value(text)):
        match name:
            case "role":
                role = replace(role, name=string_or(value, role.name))
            case "permissions":
                role = replace(role, permissions=_permissions(value, role.permissions))
            case "grant" | "revoke":
                before = getattr(role, name) or Permissions()
                after = None if value is None else _permissions(value, before)
                role = replace(role, **{name: after})
    return role


def _names(value: object) -> Names:
    if value is None:
        return None
    if not isinstance(value, list) or isinstance(value, JsonObject):
        raise ValueError("not a list")
    return tuple(string_or(name, b"") for name in value)


def _permissions(value: object, permissions: Permissions) -> Permissions:
    for name, member in object_fields(value):
        if name == "kv":
            for kind, patterns in object_fields(member):
                if kind in ("read", "write"):
                    permissions = replace(permissions, **{kind: _names(patterns)})
    return permissions


def encode_user(user: User) -> bytes:
    password = b'"password":%b,' % json_string(user.password) if user.password else b""
    name, roles = json_string(user.name), encode_names(user.roles)
    return b'{"user":%b,%b"roles":%b}' % (name, password, roles)


def encode_role(role: Role) -> bytes:
    parts = [b'"role":%b' % json_string(role.name)]
    named = (b"permissions", role.permissions), (b"grant", role.grant), (b"revoke", role.revoke)
    for name, permissions in named:
        if permissions is not None:
            read, write = encode_names(permissions.read), encode_names(permissions.write)
            parts.append(b'"%b":{"kv":{"read":%b,"write":%b}}' % (name, read, write))
    return b"{%b}" % b",".join(parts)


def encode_names(names: Names) -> bytes:
    """A list of strings, or null."""
    return b"null" if names is None else b"[%b]" % b",".join(map(json_string, names))


T = TypeVar("T", User, Role)
_ParseCache = dict[bytes, tuple[Node, T | None]]


class Accounts:
    """What the store says of users and roles at this moment.

    Values are parsed once: a node is never changed but replaced, so the one that a cached object
    was made from tells whether it still holds. Each look counts as the get that etcd makes for it
    (contract 12.1).
    """

    def __init__(self, store: Store) -> None:
        self._store = store
        self._users: _ParseCache[User] = {}
        self._roles: _ParseCache[Role] = {}

    @property
    def enabled(self) -> bool:
        return self._store.auth_enabled()

    @property
    def enabled_uncounted(self) -> bool:
        """`enabled`, without counting as a get in the statistics."""
        switch = self._store.peek(ENABLED_PATH)
        return isinstance(switch, Node) and switch.value == b"true"

    @property
    def has_users(self) -> bool:
        """Whether there is any user, hidden ones too."""
        users = self._store.peek(USERS_PATH)
        return isinstance(users, Directory) and bool(users.children)

    def user(self, name: bytes) -> User | None:
        """The user of that name, who has role root if it is root."""
        return self._find(USERS_PATH, name, self._users, parse_user)

    def role(self, name: bytes) -> Role | None:
        """The role of that name; root is built in."""
        return ROOT_ROLE if name == ROOT else self._find(ROLES_PATH, name, self._roles, parse_role)

    def require_user(self, name: bytes) -> User:
        """As `user`, but raises AuthError if there is none."""
        if (user := self.user(name)) is None:
            raise AuthError(404, b"auth: User %b does not exist." % name)
        return user

    def require_role(self, name: bytes) -> Role:
        """As `role`, but raises AuthError if there is none."""
        if (role := self.role(name)) is None:
            raise AuthError(404, b"auth: Role %b does not exist." % name)
        return role

    def user_names(self) -> list[bytes]:
        """The names of all users that are not hidden, sorted."""
        return self._names(USERS_PATH)

    def role_names(self) -> list[bytes]:
        """The names of all roles that are not hidden, and root, sorted."""
        return sorted([ROOT, *self._names(ROLES_PATH)])

    def _find(
        self, directory: bytes, name: bytes, known: _ParseCache[T], read: Callable[[bytes], T]
    ) -> T | None:
        node = None
        if name and b"/" not in name:
            node = self._store.lookup(b"%b/%b" % (directory, name))
        if not isinstance(node, Node) or node.value is None:
            known.pop(name, None)
            return None
        cached = known.get(name)
        if cached is None or cached[0] is not node:
            try:
                found = read(node.value)
            except ValueError:
                found = None
            cached = known[name] = (node, found)
        return cached[1]

    def _names(self, directory: bytes) -> list[bytes]:
        node = self._store.lookup(directory)
        if not isinstance(node, Directory):
            return []
        return sorted(name for name in node.children if not name.startswith(b"_"))
