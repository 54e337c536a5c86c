"""Builds the calls for /v2/auth: users, roles, and enabling authentication.

Every call raises ApiError with etcd's message if it is rejected (401, 404, 409 and so on). A change
raises OutcomeUnknown if it gets no response.
"""

from collections.abc import Callable, Sequence
from typing import Any
from urllib.parse import quote

from vard_http.client.cluster import checked_list, json_reader
from vard_http.client.errors import ClientError
from vard_http.client.model import Role, User, raise_for_status
from vard_http.client.requests import Call, Request, get_request, json_request


def auth_enabled() -> Call[bool]:
    """Returns whether authentication is enabled."""
    return Call(get_request("/v2/auth/enable"), json_reader(lambda body: body["enabled"] is True))


def enable_auth() -> Call[None]:
    """Enables authentication. The user root must exist."""
    return Call(Request("PUT", "/v2/auth/enable"), raise_for_status, final=True)


def disable_auth() -> Call[None]:
    """Disables authentication."""
    return Call(Request("DELETE", "/v2/auth/enable"), raise_for_status, final=True)


def users() -> Call[tuple[User, ...]]:
    """Returns all users, sorted by name."""
    read = json_reader(lambda body: tuple(_user(each) for each in body["users"] or ()))
    return Call(get_request("/v2/auth/users"), read)


def user(name: str) -> Call[User]:
    """Returns the user `name`."""
    return Call(get_request(_path("user", name)), json_reader(_user))


def add_user(name: str, password: str, roles: Sequence[str] = ()) -> Call[User]:
    """Creates a user.

    If the user exists, this fails with 409 when `roles` are given, and otherwise changes the
    password.
    """
    return _put("user", name, {"password": password, "roles": checked_list(roles)}, _user)


def change_password(name: str, password: str) -> Call[User]:
    """Sets a user's password, and creates the user if it does not exist."""
    return _put("user", name, {"password": password}, _user)


def grant_roles(name: str, roles: Sequence[str]) -> Call[User]:
    """Grants roles to a user."""
    return _put("user", name, {"grant": checked_list(roles)}, _user)


def revoke_roles(name: str, roles: Sequence[str]) -> Call[User]:
    """Revokes roles from a user."""
    return _put("user", name, {"revoke": checked_list(roles)}, _user)


def remove_user(name: str) -> Call[None]:
    """Removes a user."""
    return Call(Request("DELETE", _path("user", name)), raise_for_status, final=True)


def roles() -> Call[tuple[Role, ...]]:
    """Returns all roles, sorted by name. The role root always exists."""
    read = json_reader(lambda body: tuple(_role(each) for each in body["roles"] or ()))
    return Call(get_request("/v2/auth/roles"), read)


def role(name: str) -> Call[Role]:
    """Returns the role `name`."""
    return Call(get_request(_path("role", name)), json_reader(_role))


def add_role(name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()) -> Call[Role]:
    """Creates a role that may read and write the keys matching the patterns (`/a`, `/a/*`)."""
    return _put("role", name, {"permissions": _permissions(read, write)}, _role)


def grant_permissions(
    name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()
) -> Call[Role]:
    """Adds read and write patterns to a role."""
    return _put("role", name, {"grant": _permissions(read, write)}, _role)


def revoke_permissions(
    name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()
) -> Call[Role]:
    """Removes read and write patterns from a role. Patterns that it lacks are ignored."""
    return _put("role", name, {"revoke": _permissions(read, write)}, _role)


def remove_role(name: str) -> Call[None]:
    """Removes a role. Its name stays in the role lists of users."""
    return Call(Request("DELETE", _path("role", name)), raise_for_status, final=True)


def _put[T](kind: str, name: str, change: dict[str, Any], read: Callable[[Any], T]) -> Call[T]:
    """Creates or changes a "user" or "role". `read` converts the response's JSON."""
    request = json_request("PUT", _path(kind, name), {kind: name, **change})
    return Call(request, json_reader(read), final=True)


def _permissions(read: Sequence[str], write: Sequence[str]) -> dict[str, Any]:
    return {"kv": {"read": checked_list(read), "write": checked_list(write)}}


def _user(raw: Any) -> User:
    """Parses a user, whose roles are objects after a read but only names after a change."""
    names = (each if isinstance(each, str) else each["role"] for each in raw.get("roles") or ())
    return User(raw["user"], tuple(names))


def _role(raw: Any) -> Role:
    kv = (raw.get("permissions") or {}).get("kv") or {}
    return Role(raw["role"], tuple(kv.get("read") or ()), tuple(kv.get("write") or ()))


class _InvalidName(ClientError, ValueError):
    """v2 cannot have this name, because it is not one segment of a URL's path."""


def _path(kind: str, name: str) -> str:
    if not name or "/" in name or name in (".", ".."):
        raise _InvalidName(f"not a name for a user or role: {name!r}")
    return f"/v2/auth/{kind}s/{quote(name, safe='')}"
