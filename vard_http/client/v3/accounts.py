"""Builds the calls for v3's users and roles, which `Client.call` sends.

Every call raises Refused with etcd's message if it is rejected.
"""

from base64 import b64decode
from collections.abc import Mapping
from dataclasses import replace
from typing import Any, NamedTuple

from vard_http.client.model import Response
from vard_http.client.requests import Call
from vard_http.client.v3.messages import (
    AUTH_NOT_ENABLED,
    INVALID_ARGUMENT,
    Refused,
    read_response,
    rpc_call,
    to_base64,
)


class Permission(NamedTuple):
    """Covers the keys from `key` up to `range_end`, or only `key` if that is empty."""

    key: bytes
    range_end: bytes
    read: bool
    write: bool


def auth_enabled() -> Call[bool]:
    """Returns whether authentication is enabled. It needs no credentials."""

    # etcd 3.4 has no AuthStatus call, but the error of an empty login shows whether auth is on.
    def read(response: Response) -> bool:
        try:
            read_response(response)
        except Refused as error:
            if error.code not in (AUTH_NOT_ENABLED, INVALID_ARGUMENT):
                raise
            return error.code != AUTH_NOT_ENABLED
        return True

    return Call(rpc_call("auth/authenticate", {}, token="").request, read)


def enable_auth() -> Call[None]:
    """Enables authentication. The user root must exist and have the role root."""
    return _change("enable")


def disable_auth() -> Call[None]:
    """Disables authentication."""
    return _change("disable")


def users() -> Call[list[str]]:
    """Returns the names of all users."""
    return _names("user/list", "users")


def roles_of(user: str) -> Call[list[str]]:
    """Returns the names of a user's roles."""
    return _names("user/get", "roles", name=user)


def add_user(name: str, password: str) -> Call[None]:
    """Creates a user without roles."""
    return _change("user/add", name=name, password=password)


def add_user_without_password(name: str) -> Call[None]:
    """Creates a user without roles, which can log in only with a client certificate."""
    return _change("user/add", name=name, options={"no_password": True})


def change_password(name: str, password: str) -> Call[None]:
    """Sets the password of an existing user."""
    return _change("user/changepw", name=name, password=password)


def remove_user(name: str) -> Call[None]:
    """Removes a user."""
    return _change("user/delete", name=name)


def grant_role(user: str, role: str) -> Call[None]:
    """Grants a role to a user."""
    return _change("user/grant", user=user, role=role)


def revoke_role(user: str, role: str) -> Call[None]:
    """Revokes a role from a user."""
    return _change("user/revoke", name=user, role=role)


def roles() -> Call[list[str]]:
    """Returns the names of all roles."""
    return _names("role/list", "roles")


def permissions(role: str) -> Call[list[Permission]]:
    """Returns the permissions of a role."""
    call = rpc_call("auth/role/get", {"role": role})
    return call.returning(lambda response: list(map(_read_permission, response.get("perm", ()))))


def add_role(name: str) -> Call[None]:
    """Creates a role without permissions."""
    return _change("role/add", name=name)


def remove_role(name: str) -> Call[None]:
    """Removes a role, also from its users."""
    return _change("role/delete", role=name)


def grant_permission(role: str, permission: Permission) -> Call[None]:
    """Gives a role a permission, which replaces the one that it has for the same range."""
    kind = ("READ" if permission.read else "") + ("WRITE" if permission.write else "")
    fields = {"key": to_base64(permission.key), "range_end": to_base64(permission.range_end)}
    return _change("role/grant", name=role, perm={"permType": kind, **fields})


def revoke_permission(role: str, key: bytes, range_end: bytes) -> Call[None]:
    """Removes a role's permission for exactly this range."""
    return _change("role/revoke", role=role, key=to_base64(key), range_end=to_base64(range_end))


def _change(method: str, **message: Any) -> Call[None]:
    call = rpc_call(f"auth/{method}", message, repeatable=False).returning(lambda _: None)
    # etcd rejects some invalid changes with status 500, and its message is the best explanation.
    return replace(call, final=True)


def _names(method: str, field: str, **message: str) -> Call[list[str]]:
    return rpc_call(f"auth/{method}", message).returning(lambda body: list(body.get(field, ())))


def _read_permission(message: Mapping[str, Any]) -> Permission:
    kind = message.get("permType", "READ")  # JSON omits READ, the enum's default
    key = b64decode(message.get("key", ""))
    range_end = b64decode(message.get("range_end", ""))
    return Permission(key, range_end, "READ" in kind, "WRITE" in kind)
