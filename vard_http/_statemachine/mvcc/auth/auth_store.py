"""Stores the v3 API's users and roles and authorizes requests (v3 contract 6).

The state is persisted in the store's metadata, in etcd's own encoding:

| name | value |
| --- | --- |
| `access` | whether auth is enabled, the auth revision, and the revision at which it was enabled |
| `user/NAME`, `role/NAME` | an encoded User or Role message; NAME is in hexadecimal |
"""

import struct
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final

from vard_http._protobuf import administration as pb
from vard_http._protobuf.messages import LeaseTimeToLiveRequest
from vard_http._protobuf.protobuf import Message, decode, encode
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.mvcc.auth.permissions import UserPermissions, required_access
from vard_http._statemachine.mvcc.keys.rows import MetadataValue
from vard_http._statemachine.mvcc.lease.leases import Leases

ROOT: Final = "root"
"""Names both the user that must exist and the role that may do everything."""

type LoginListener = Callable[[str, str], None]
"""A login listener receives the user name and the token of every applied login."""

PUBLIC_REQUESTS: Final = (pb.Session, pb.AuthStatusRequest)
"""These requests need no user."""

_permission_key: Final = attrgetter("key")

_STATE_FORMAT: Final = struct.Struct(">?QQ")
_STATE_NAME: Final = "access"
_USER_PREFIX: Final = "user/"
_ROLE_PREFIX: Final = "role/"


class AuthStore:
    """Holds the replicated users and roles, and executes the Auth service's requests on them."""

    def __init__(self, set_metadata: Callable[[str, MetadataValue], None]) -> None:
        """Creates an empty store that persists its changes through `set_metadata`."""
        self.enabled = False
        self.revision = 1
        self.enabled_revision = 0
        """The auth revision at which auth was last enabled."""
        self.users: dict[str, pb.User] = {}
        self.roles: dict[str, pb.Role] = {}
        self._on_login: LoginListener = lambda _user, _token: None
        self.on_change: Callable[[], None] = lambda: None
        """This is called after each change of users or roles, or of whether auth is enabled."""
        self._set_metadata = set_metadata
        self._holders: dict[str, dict[str, None]] = {}
        """Maps each role to the ordered set of the users that have it."""
        self._permission_cache: dict[str, UserPermissions] = {}
        """Keyed by user name. Every change updates or drops the entries it affects."""

    def set_login_listener(self, listener: LoginListener) -> None:
        """Registers the callback that receives every applied login."""
        self._on_login = listener

    def load(self, metadata: Mapping[str, bytes]) -> None:
        """Restores the state from the store's metadata."""
        if _STATE_NAME in metadata:
            state = _STATE_FORMAT.unpack(metadata[_STATE_NAME])
            self.enabled, self.revision, self.enabled_revision = state
        for name, value in metadata.items():
            if name.startswith(_USER_PREFIX):
                user = decode(pb.User, value)
                self.users[user.name] = user
                self._index_roles(user)
            elif name.startswith(_ROLE_PREFIX):
                role = decode(pb.Role, value)
                self.roles[role.name] = role

    def metadata(self) -> dict[str, bytes]:
        """Returns the metadata entries of the whole state, or none if it was never changed."""
        if self.revision == 1 and not self.enabled:
            return {}
        entries = {_STATE_NAME: self._encode_state()}
        for name, user in self.users.items():
            entries[_metadata_name(_USER_PREFIX, name)] = encode(user)
        for name, role in self.roles.items():
            entries[_metadata_name(_ROLE_PREFIX, name)] = encode(role)
        return entries

    def replace(
        self, users: Sequence[pb.User], roles: Sequence[pb.Role], revision: int, *, enabled: bool
    ) -> None:
        """Takes over the accounts of a standby's source."""
        for name in self.metadata():
            self._set_metadata(name, None)
        if enabled and not self.enabled:
            self.enabled_revision = revision
        self.enabled = enabled
        self.revision = revision
        self.users = {user.name: user for user in users}
        self.roles = {role.name: role for role in roles}
        self._permission_cache.clear()
        self._holders.clear()
        for user in users:
            self._index_roles(user)
        for name, value in self.metadata().items():
            self._set_metadata(name, value)
        self.on_change()

    def _encode_state(self) -> bytes:
        return _STATE_FORMAT.pack(self.enabled, self.revision, self.enabled_revision)

    # Authorization.

    def check(
        self, user: str, request: Message, leases: Leases, revision: int | None = None
    ) -> None:
        """Raises StatusError unless `user` may execute `request`. An empty name is anonymous.

        `revision` is the auth revision at which the user authenticated. If it is not the current
        one, the user has to log in again before accessing keys.
        """
        if not self.enabled or isinstance(request, PUBLIC_REQUESTS):
            return
        if not user:
            if isinstance(request, LeaseTimeToLiveRequest) and leases.get(request.ID) is None:
                # Any client may learn that a lease does not exist.
                return
            raise errors.USER_EMPTY.error()
        # None means that the request needs the root role.
        required = required_access(request, leases)
        if revision not in (None, self.revision) and required:
            raise errors.OLD_REVISION.error()
        account = self.users.get(user)
        if account is None:
            raise errors.USER_NOT_FOUND.error() if required is None else errors.DENIED.error()
        if ROOT in account.roles:
            return
        if required is None:
            # Users without the root role may still read their own account and their own roles.
            if isinstance(request, pb.AuthRoleGetRequest) and request.role in account.roles:
                return
            if isinstance(request, pb.AuthUserGetRequest) and request.name == user:
                return
            raise errors.DENIED.error()
        permissions = self._permission_cache.get(user) or self.permissions_of_user(user)
        if not all(map(permissions.allows, required)):
            raise errors.DENIED.error()

    def permissions_of_user(self, user: str) -> UserPermissions:
        """Returns what the roles of an existing user grant. The root role needs no grants."""
        if user not in self._permission_cache:
            roles = (self.roles[name] for name in self.users[user].roles if name in self.roles)
            grants = (grant for role in roles for grant in role.keyPermission)
            self._permission_cache[user] = UserPermissions(grants)
        return self._permission_cache[user]

    def execute(self, request: Message) -> pb.Headed:
        """Executes an Auth request and returns its response without a header.

        Raises StatusError, in which case nothing has changed.
        """
        before = (self.enabled, self.revision)
        response: pb.Headed | None = _BY_REQUEST[type(request)](self, request)
        if (self.enabled, self.revision) != before:
            self.on_change()
        return pb.Headed() if response is None else response

    # Writes.

    def _bump_revision(self) -> None:
        """Outdates every JWT for access to keys, since each names the revision of its login."""
        self.revision += 1
        self._set_metadata(_STATE_NAME, self._encode_state())

    def _set_user(self, user: pb.User) -> None:
        self.users[user.name] = user
        self._persist_user(user)
        self._bump_revision()

    def _index_roles(self, user: pb.User) -> None:
        for role in user.roles:
            self._holders.setdefault(role, {})[user.name] = None

    def _unindex_roles(self, name: str) -> None:
        for role in self.users[name].roles if name in self.users else ():
            self._holders[role].pop(name, None)

    def _persist_user(self, user: pb.User) -> None:
        self._permission_cache.pop(user.name, None)
        self._set_metadata(_metadata_name(_USER_PREFIX, user.name), partial(encode, user))

    def _set_role(self, role: pb.Role) -> None:
        self.roles[role.name] = role
        # The role is encoded when the metadata is flushed. Encoding it per grant is quadratic.
        self._set_metadata(_metadata_name(_ROLE_PREFIX, role.name), partial(encode, role))
        self._bump_revision()

    def _cached_users_with(self, role: pb.Role) -> list[str]:
        """Returns the users that have `role` and whose permissions are cached."""
        return [name for name in self._holders.get(role.name, ()) if name in self._permission_cache]

    def _invalidate_cache(self, role: pb.Role) -> None:
        for name in self._cached_users_with(role):
            del self._permission_cache[name]

    def _require_user(self, name: str) -> pb.User:
        if name not in self.users:
            raise errors.USER_NOT_FOUND.error()
        return self.users[name]

    def _require_role(self, name: str) -> pb.Role:
        if name not in self.roles:
            raise errors.ROLE_NOT_FOUND.error()
        return self.roles[name]

    def _guard_root(self, *names: str) -> None:
        """Rejects the removal of root while auth is enabled, since only root can disable it."""
        if self.enabled and set(names) == {ROOT}:
            raise errors.INVALID_MANAGEMENT.error()

    def enable(self, _: pb.AuthEnableRequest) -> None:
        if ROOT not in self.users:
            raise errors.ROOT_NOT_FOUND.error()
        if ROOT not in self.users[ROOT].roles:
            raise errors.ROOT_WITHOUT_ROLE.error()
        if not self.enabled:
            # As in etcd, enabling does not increase the auth revision.
            self.enabled = True
            self.enabled_revision = self.revision
            self._set_metadata(_STATE_NAME, self._encode_state())

    def disable(self, _: pb.AuthDisableRequest) -> None:
        if self.enabled:
            self.enabled = False
            self._bump_revision()

    def log_in(self, request: pb.Session) -> pb.AuthenticateResponse:
        """Passes a new token to the listener, unless the password changed after it was checked."""
        if not self.enabled:
            raise errors.AUTH_DISABLED.error()
        user = self.users.get(request.name)
        if user is None or user.password != request.hashedPassword:
            raise errors.AUTH_FAILED.error()
        self._on_login(user.name, request.token)
        return pb.AuthenticateResponse(token=request.token)

    def add_user(self, request: pb.AuthUserAddRequest) -> None:
        if not request.name:
            raise errors.USER_EMPTY.error()
        if request.name in self.users:
            raise errors.USER_EXISTS.error()
        password = request.hashedPassword.encode()
        self._set_user(pb.User(name=request.name, password=password, options=request.options))

    def delete_user(self, request: pb.AuthUserDeleteRequest) -> None:
        self._guard_root(request.name)
        user = self._require_user(request.name)
        self._unindex_roles(user.name)
        del self.users[user.name]
        self._permission_cache.pop(request.name, None)
        self._set_metadata(_metadata_name(_USER_PREFIX, request.name), None)
        self._bump_revision()

    def change_password(self, request: pb.AuthUserChangePasswordRequest) -> None:
        user = self._require_user(request.name)
        user.password = request.hashedPassword.encode()
        self._set_user(user)

    def reset_root(self, password: bytes) -> None:
        """Recreates the root user with this password hash. Does nothing if there are no users."""
        if self.users:
            self._unindex_roles(ROOT)
            self._holders.setdefault(ROOT, {})[ROOT] = None
            self._set_user(pb.User(name=ROOT, password=password, roles=[ROOT]))

    def grant_role(self, request: pb.AuthUserGrantRoleRequest) -> None:
        user = self._require_user(request.user)
        # The root role can be granted without having been added.
        if request.role != ROOT:
            self._require_role(request.role)
        if request.role not in user.roles:
            user.roles = sorted((*user.roles, request.role))
            self._holders.setdefault(request.role, {})[user.name] = None
            self._set_user(user)

    def revoke_role(self, request: pb.AuthUserRevokeRoleRequest) -> None:
        self._guard_root(request.name, request.role)
        user = self._require_user(request.name)
        if request.role not in user.roles:
            raise errors.ROLE_NOT_GRANTED.error()
        del self._holders[request.role][user.name]
        user.roles = [role for role in user.roles if role != request.role]
        self._set_user(user)

    def add_role(self, request: pb.AuthRoleAddRequest) -> None:
        if not request.name:
            raise errors.ROLE_EMPTY.error()
        if request.name in self.roles:
            raise errors.ROLE_EXISTS.error()
        self._set_role(pb.Role(name=request.name))

    def delete_role(self, request: pb.AuthRoleDeleteRequest) -> None:
        self._guard_root(request.role)
        deleted = self._require_role(request.role)
        del self.roles[deleted.name]
        self._set_metadata(_metadata_name(_ROLE_PREFIX, request.role), None)
        for name in self._holders.pop(request.role, ()):
            user = self.users[name]
            user.roles = [role for role in user.roles if role != request.role]
            self._persist_user(user)
        self._bump_revision()

    def grant_permission(self, request: pb.AuthRoleGrantPermissionRequest) -> None:
        role = self._require_role(request.name)
        new = request.perm
        if new is None:
            raise errors.NO_PERMISSION_GIVEN.error()
        # As in etcd, only the first permission with the same key can be replaced. If a later one
        # has the same range, the new permission is added beside it, and revoking removes both.
        granted = _permissions_of(role)
        index = bisect_left(granted, new.key, key=_permission_key)
        old = granted[index] if index < len(granted) else None
        if old is not None and (old.key, old.range_end) == (new.key, new.range_end):
            if old.permType != new.permType:
                self._invalidate_cache(role)
            granted[index] = new
        else:
            insort(granted, new, key=_permission_key)
            for name in self._cached_users_with(role):
                self._permission_cache[name].add(new)
        self._set_role(role)

    def revoke_permission(self, request: pb.AuthRoleRevokePermissionRequest) -> None:
        role = self._require_role(request.role)
        granted = _permissions_of(role)
        first = bisect_left(granted, request.key, key=_permission_key)
        stop = bisect_right(granted, request.key, key=_permission_key)
        remaining = [grant for grant in granted[first:stop] if grant.range_end != request.range_end]
        if len(remaining) == stop - first:
            raise errors.PERMISSION_NOT_GRANTED.error()
        granted[first:stop] = remaining
        self._invalidate_cache(role)
        self._set_role(role)

    # Reads.

    def grants_more_than(self, role_name: str, permission: pb.Permission) -> bool:
        """Returns whether a role has a permission with the same range, and with another right."""
        role = self.roles.get(role_name)
        if role is None or permission.permType == pb.PermissionType.READWRITE:
            return False
        return any(
            (other.key, other.range_end) == (permission.key, permission.range_end)
            and other.permType != permission.permType
            for other in role.keyPermission
        )

    def status(self, _: pb.AuthStatusRequest) -> pb.AuthStatusResponse:
        return pb.AuthStatusResponse(enabled=self.enabled, authRevision=self.revision)

    def get_user(self, request: pb.AuthUserGetRequest) -> pb.AuthUserGetResponse:
        return pb.AuthUserGetResponse(roles=self._require_user(request.name).roles)

    def get_role(self, request: pb.AuthRoleGetRequest) -> pb.AuthRoleGetResponse:
        return pb.AuthRoleGetResponse(perm=list(self._require_role(request.role).keyPermission))

    def list_users(self, _: pb.AuthUserListRequest) -> pb.AuthUserListResponse:
        return pb.AuthUserListResponse(users=sorted(self.users))

    def list_roles(self, _: pb.AuthRoleListRequest) -> pb.AuthRoleListResponse:
        return pb.AuthRoleListResponse(roles=sorted(self.roles))


def _permissions_of(role: pb.Role) -> list[pb.Permission]:
    """Returns the role's permissions, sorted by key, as a list that can be changed in place."""
    if not isinstance(role.keyPermission, list):
        role.keyPermission = list(role.keyPermission)
    return role.keyPermission


def _metadata_name(prefix: str, name: str) -> str:
    return prefix + name.encode("utf-8", "surrogateescape").hex()


_NOT_LOGGED: Final = 0

# Each row has the operation's number in the Raft log, its request class and its handler. The
# numbers are part of the log format. Reads do not go through the log.
_METHODS: Final[Sequence[tuple[int, type[Message], Any]]] = (
    (16, pb.AuthEnableRequest, AuthStore.enable),
    (17, pb.AuthDisableRequest, AuthStore.disable),
    (18, pb.Session, AuthStore.log_in),
    (19, pb.AuthUserAddRequest, AuthStore.add_user),
    (20, pb.AuthUserDeleteRequest, AuthStore.delete_user),
    (21, pb.AuthUserChangePasswordRequest, AuthStore.change_password),
    (22, pb.AuthUserGrantRoleRequest, AuthStore.grant_role),
    (23, pb.AuthUserRevokeRoleRequest, AuthStore.revoke_role),
    (24, pb.AuthRoleAddRequest, AuthStore.add_role),
    (25, pb.AuthRoleDeleteRequest, AuthStore.delete_role),
    (26, pb.AuthRoleGrantPermissionRequest, AuthStore.grant_permission),
    (27, pb.AuthRoleRevokePermissionRequest, AuthStore.revoke_permission),
    (_NOT_LOGGED, pb.AuthStatusRequest, AuthStore.status),
    (_NOT_LOGGED, pb.AuthUserGetRequest, AuthStore.get_user),
    (_NOT_LOGGED, pb.AuthUserListRequest, AuthStore.list_users),
    (_NOT_LOGGED, pb.AuthRoleGetRequest, AuthStore.get_role),
    (_NOT_LOGGED, pb.AuthRoleListRequest, AuthStore.list_roles),
)
_BY_REQUEST: Final = {request: method for _, request, method in _METHODS}

AUTH_WRITE_REQUESTS: Final = {
    number: request for number, request, _ in _METHODS if number != _NOT_LOGGED
}
"""Maps operation numbers to the request classes that go through the log."""
