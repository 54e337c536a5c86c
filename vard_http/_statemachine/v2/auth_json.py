"""Converts v2's users and roles from and to JSON as Go does (v2 contract 14.1)."""

from msgspec.structs import replace

from vard_http._gocompat.gojson import JsonObject, decode_first_value, object_fields, string_or
from vard_http._statemachine.v2 import json_string
from vard_http._statemachine.v2.auth_model import (
    Names,
    Permissions,
    Role,
    User,
    UserChange,
    with_root_role,
)


def parse_user_change(text: bytes) -> UserChange:
    """Parses the first JSON value in `text` as a request for a user. Raises ValueError."""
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
    """Parses a stored user, and adds the root role if it is root. Raises ValueError."""
    stored = parse_user_change(text)
    return with_root_role(User(stored.name, stored.password, stored.roles))


def parse_role(text: bytes) -> Role:
    """Parses the first JSON value in `text` as a stored role or a request. Raises ValueError."""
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
    """Merges a JSON object into `permissions`, as Go does when it decodes into a struct."""
    for name, member in object_fields(value):
        if name == "kv":
            for kind, patterns in object_fields(member):
                if kind in ("read", "write"):
                    permissions = replace(permissions, **{kind: _names(patterns)})
    return permissions


def encode_user(user: User) -> bytes:
    """Encodes a user as etcd stores it. An empty password is omitted."""
    password = b'"password":%b,' % json_string(user.password) if user.password else b""
    name = json_string(user.name)
    roles = encode_names(user.roles)
    return b'{"user":%b,%b"roles":%b}' % (name, password, roles)


def encode_role(role: Role) -> bytes:
    """Encodes a role as etcd stores it."""
    parts = [b'"role":%b' % json_string(role.name)]
    named = (b"permissions", role.permissions), (b"grant", role.grant), (b"revoke", role.revoke)
    for name, permissions in named:
        if permissions is not None:
            read = encode_names(permissions.read)
            write = encode_names(permissions.write)
            parts.append(b'"%b":{"kv":{"read":%b,"write":%b}}' % (name, read, write))
    return b"{%b}" % b",".join(parts)


def encode_names(names: Names) -> bytes:
    """Encodes a JSON list of strings, or null."""
    return b"null" if names is None else b"[%b]" % b",".join(map(json_string, names))
