"""Users, roles and the switch of authentication as calls.

All of them raise ApiError with etcd's words when refused (401, 404, 409 ...), and OutcomeUnknown
when a change got no answer.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import Any, TypeVar
from urllib.parse import quote

from vard_http.client.cluster import checked_list, json_reader
from vard_http.client.model import Role, User, raise_for_status
from vard_http.client.requests import Call, Request, get_request, json_request

T = TypeVar("T")


def auth_enabled() -> Call[bool]:
    """Whether users need a password and a right."""
    return Call(get_request("/v2/auth/enable"), json_reader(lambda body: body["enabled"] is True))


def enable_auth() -> Call[None]:
    """Turn authentication on; the user root must exist."""
    return Call(Request("PUT", "/v2/auth/enable"), raise_for_status, final=True)


def disable_auth() -> Call[None]:
    """Turn authentication off."""
    return Call(Request("DELETE", "/v2/auth/enable"), raise_for_status, final=True)


def users() -> Call[tuple[User, ...]]:
    """All users, by name."""
    read = json_reader(lambda body: tuple(_user(each) for each in body["users"] or ()))
    return Call(get_request("/v2/auth/users"), read)


def user(name: str) -> Call[User]:
    """One user."""
    return Call(get_request(_path("user", name)), json_reader(_user))


def add_user(name: str, password: str, roles: Sequence[str] = ()) -> Call[User]:
    """Make a user. With `roles` one that exists is refused (409); without, etcd takes it for a
    change of the password."""
    return _put("user", name, {"password": password, "roles": checked_list(roles)}, _user)


def change_password(name: str, password: str) -> Call[User]:
    """Give a user a new password. A user that does not exist is made."""
    return _put("user", name, {"password": password}, _user)


def grant_roles(name: str, roles: Sequence[str]) -> Call[User]:
    """Give a user more roles."""
    return _put("user", name, {"grant": checked_list(roles)}, _user)


def revoke_roles(name: str, roles: Sequence[str]) -> Call[User]:
    """Take roles from a user."""
    return _put("user", name, {"revoke": checked_list(roles)}, _user)


def remove_user(name: str) -> Call[None]:
    """Remove a user."""
    return Call(Request("DELETE", _path("user", name)), raise_for_status, final=True)


def roles() -> Call[tuple[Role, ...]]:
    """All roles, by name; root is always there."""
    read = json_reader(lambda body: tuple(_role(each) for each in body["roles"] or ()))
    return Call(get_request("/v2/auth/roles"), read)


def role(name: str) -> Call[Role]:
    """One role."""
    return Call(get_request(_path("role", name)), json_reader(_role))


def add_role(name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()) -> Call[Role]:
    """Make a role that may read and write what the patterns match (`/a`, `/a/*`)."""
    return _put("role", name, {"permissions": _permissions(read, write)}, _role)


def grant_permissions(
    name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()
) -> Call[Role]:
    """Let a role read and write more."""
    return _put("role", name, {"grant": _permissions(read, write)}, _role)


def revoke_permissions(
    name: str, *, read: Sequence[str] = (), write: Sequence[str] = ()
) -> Call[Role]:
    """Let a role read and write less; patterns that it has not are ignored."""
    return _put("role", name, {"revoke": _permissions(read, write)}, _role)


def remove_role(name: str) -> Call[None]:
    """Remove a role. Users keep its name."""
    return Call(Request("DELETE", _path("role", name)), raise_for_status, final=True)


def _put(kind: str, name: str, change: dict[str, Any], read: Callable[[Any], T]) -> Call[T]:
    """Make or change a "user" or "role"; `read` is for the answer."""
    request = json_request("PUT", _path(kind, name), {kind: name, **change})
    return Call(request, json_reader(read), final=True)


def _permissions(read: Sequence[str], write: Sequence[str]) -> dict[str, Any]:
    return {"kv": {"read": checked_list(read), "write": checked_list(write)}}


def _user(raw: Any) -> User:
    """Reads give whole roles, changes give their names."""
    names = (each if isinstance(each, str) else each["role"] for each in raw.get("roles") or ())
    return User(raw["user"], tuple(names))


def _role(raw: Any) -> Role:
    kv = (raw.get("permissions") or {}).get("kv") or {}
    return Role(raw["role"], tuple(kv.get("read") or ()), tuple(kv.get("write") or ()))


def _path(kind: str, name: str) -> str:
    if not name or "/" in name or name in (".", ".."):
        raise ValueError(f"not a name for a user or role: {name!r}")
    return f"/v2/auth/{kind}s/{quote(name, safe='')}"
