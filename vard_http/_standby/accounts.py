"""Users and roles as the Auth service shows them, which is without the hashes of the passwords.

Each change raises the auth revision by one. If the visible differences account for the whole rise,
no password has changed, and the standby needs no snapshot.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Final, Self

from msgspec.structs import replace

from vard_http._protobuf import administration as admin
from vard_http._protobuf.protobuf import encode
from vard_http._standby.governor import Governor
from vard_http._standby.source import ALL_KEYS, SourceConnection
from vard_http._statemachine.mvcc.auth.auth_store import ROOT, AuthStore
from vard_http._statemachine.mvcc.standby.commands import SetAccounts

_MAX_NAMED: Final = 10
_MAX_NAME_LENGTH: Final = 64

_EVERYTHING: Final = [admin.Permission(admin.PermissionType.READWRITE, b"", ALL_KEYS)]
"""Newer versions of etcd show this for the root role, whatever it was granted."""


@dataclass(frozen=True)
class Accounts:
    is_enabled: bool
    users: Mapping[str, Sequence[str]]
    roles: Mapping[str, Sequence[admin.Permission]]

    @classmethod
    def of(cls, auth: AuthStore) -> Self:
        users = {name: list(user.roles) for name, user in auth.users.items()}
        roles = {name: list(role.keyPermission) for name, role in auth.roles.items()}
        return cls(auth.enabled, users, roles)


async def read_accounts(
    connection: SourceConnection, governor: Governor, known: Accounts
) -> Accounts:
    """Reads the source's users and roles, without passwords.

    The result is of one moment only if the auth revision is the same before and after.
    """
    call = connection.call
    users = {}
    user_list = await call("Auth/UserList", admin.AuthUserListRequest(), admin.AuthUserListResponse)
    for name in user_list.users:
        async with governor.step(connection):
            user_request = admin.AuthUserGetRequest(name)
            user = await call("Auth/UserGet", user_request, admin.AuthUserGetResponse)
        users[name] = list(user.roles)
    roles = {}
    role_list = await call("Auth/RoleList", admin.AuthRoleListRequest(), admin.AuthRoleListResponse)
    for name in role_list.roles:
        async with governor.step(connection):
            role_request = admin.AuthRoleGetRequest(name)
            role = await call("Auth/RoleGet", role_request, admin.AuthRoleGetResponse)
        is_hidden = name == ROOT and list(role.perm) == _EVERYTHING
        roles[name] = known.roles.get(name, []) if is_hidden else list(role.perm)
    return Accounts(await connection.accepts_logins(), users, roles)


def has_same_passwords(old: Accounts, new: Accounts, changes: int) -> bool:
    """Returns whether it takes all of `changes` to get from `old` to `new`."""
    if new.users.keys() - old.users.keys():
        return False
    deleted_roles = old.roles.keys() - new.roles.keys()
    needed = len(old.users) - len(new.users) + len(old.roles.keys() ^ new.roles.keys())
    needed += old.is_enabled and not new.is_enabled
    # Revocations count as one, because deleting and adding an account does any number in two steps.
    has_revoked = False
    for name, roles in new.users.items():
        needed += len(set(roles) - set(old.users[name]))
        has_revoked |= bool(set(old.users[name]) - set(roles) - deleted_roles)
    for name, permissions in new.roles.items():
        before = old.roles.get(name, ())
        needed += len(set(map(encode, permissions)) - set(map(encode, before)))
        has_revoked |= bool(_ranges(before) - _ranges(permissions))
    return changes == needed + has_revoked


def _ranges(permissions: Sequence[admin.Permission]) -> set[tuple[bytes, bytes]]:
    return {(each.key, each.range_end) for each in permissions}


def with_known_passwords(accounts: Accounts, auth: AuthStore, revision: int) -> SetAccounts:
    """Returns the command that stores `accounts` with the passwords that the copy already has.

    Leaves out new users. Without root, auth stays off, or nobody could manage the standby.
    """
    known = (user for name, user in auth.users.items() if name in accounts.users)
    return SetAccounts(
        enabled=accounts.is_enabled and ROOT in auth.users,
        revision=revision,
        users=[encode(replace(user, roles=accounts.users[user.name])) for user in known],
        roles=[encode(admin.Role(name, granted)) for name, granted in accounts.roles.items()],
    )


def describe_changes(old: Accounts, new: Accounts) -> str:
    found = [*_changes("user", old.users, new.users), *_changes("role", old.roles, new.roles)]
    if old.is_enabled != new.is_enabled:
        found.insert(0, f"auth was {'enabled' if new.is_enabled else 'disabled'}")
    if len(found) > _MAX_NAMED:
        found[_MAX_NAMED:] = [f"and {len(found) - _MAX_NAMED} more"]
    return ", ".join(found)


def _changes(kind: str, old: Mapping[str, object], new: Mapping[str, object]) -> list[str]:
    def verb(name: str) -> str:
        if name not in old:
            return "added"
        return "changed" if name in new else "deleted"

    names = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
    return [f"{kind} {name[:_MAX_NAME_LENGTH]!r} was {verb(name)}" for name in names]
