"""Users and roles of the v3 API (contract 6).

They are kept as facts beside the store's rows, in etcd's own form:

| fact | value |
| --- | --- |
| `access` | whether it is on, how many changes there were, and when it was enabled |
| `user/NAME`, `role/NAME` | the messages User and Role; names in hexadecimal |
"""

import struct
from bisect import bisect_left, bisect_right, insort
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from operator import attrgetter
from typing import Any, Final

from vard_http.v3.mvcc import errors
from vard_http.v3.mvcc.leases import Leases
from vard_http.v3.mvcc.permissions import UserPermissions, required_access
from vard_http.v3.mvcc.rows import MetadataValue
from vard_http.v3.pb import administration as pb
from vard_http.v3.pb.messages import LeaseTimeToLiveRequest
from vard_http.v3.pb.protobuf import Message, decode, encode

ROOT: Final = "root"
"""The user who must exist, and the role that may do everything."""

_permission_key: Final = attrgetter("key")

_STATE_FORMAT: Final = struct.Struct(">?QQ")
_STATE_NAME: Final = "access"
_USER_PREFIX: Final = "user/"
_ROLE_PREFIX: Final = "role/"


class AuthStore:
    """What the log says of users and roles; requests are its own messages.

    `on_session` gets the user and the token of everybody who logs in.
    """

    def __init__(self, set_metadata: Callable[[str, MetadataValue], None]) -> None:
        """`set_metadata` keeps a fact."""
        self.enabled = False
        self.revision = 1
        self.enabled_revision = 0
        """The revision at which it was enabled."""
        self.users: dict[str, pb.User] = {}
        self.roles: dict[str, pb.Role] = {}
        self.on_session: Callable[[str, str], None] = lambda _user, _token: None
        self._set_metadata = set_metadata
        self._permission_cache: dict[str, UserPermissions] = {}
        """A cache by user; each change updates or drops the entries that it affects."""

    def load(self, metadata: Mapping[str, bytes]) -> None:
        if _STATE_NAME in metadata:
            self.enabled, self.revision, self.enabled_revision = _STATE_FORMAT.unpack(
                metadata[_STATE_NAME]
            )
        for name, value in metadata.items():
            if name.startswith(_USER_PREFIX):
                user = decode(pb.User, value)
                self.users[user.name] = user
            elif name.startswith(_ROLE_PREFIX):
                role = decode(pb.Role, value)
                self.roles[role.name] = role

    def metadata(self) -> dict[str, bytes]:
        """All that is kept; nothing if there never was a change."""
        if self.revision == 1 and not self.enabled:
            return {}
        users = {
            _metadata_name(_USER_PREFIX, name): encode(user) for name, user in self.users.items()
        }
        roles = {
            _metadata_name(_ROLE_PREFIX, name): encode(role) for name, role in self.roles.items()
        }
        return {_STATE_NAME: self._encode_state(), **users, **roles}

    def _encode_state(self) -> bytes:
        return _STATE_FORMAT.pack(self.enabled, self.revision, self.enabled_revision)

    # Who may do what.

    def check(
        self, user: str, request: Message, leases: Leases, revision: int | None = None
    ) -> None:
        """Raises StatusError unless `user` may have `request` carried out; empty is nobody.

        If he was known at another `revision` than this, he has to log in again to use keys.
        """
        if not self.enabled or isinstance(request, pb.Session):
            return
        if not user:
            if isinstance(request, LeaseTimeToLiveRequest) and leases.get(request.ID) is None:
                return  # that there is no such lease may be told to anybody
            raise errors.USER_EMPTY.error()
        wanted = required_access(request, leases)
        if revision not in (None, self.revision) and any(wanted or ()):
            raise errors.OLD_REVISION.error()
        known = self.users.get(user)
        if known is None:
            raise errors.USER_NOT_FOUND.error() if wanted is None else errors.DENIED.error()
        if ROOT in known.roles:
            return
        if wanted is None:
            # Without role root one may still look at oneself and at one's own roles.
            if isinstance(request, pb.AuthRoleGetRequest) and request.role in known.roles:
                return
            if isinstance(request, pb.AuthUserGetRequest) and request.name == user:
                return
            raise errors.DENIED.error()
        rights = self._permission_cache.get(user)
        if rights is None:
            roles = (self.roles[name] for name in known.roles if name in self.roles)
            rights = UserPermissions(one for role in roles for one in role.keyPermission)
            self._permission_cache[user] = rights
        if not all(map(rights.allows, wanted)):
            raise errors.DENIED.error()

    def execute(self, request: Message) -> pb.Headed:
        """The answer, without a header. Raises StatusError if nothing was done."""
        answer: pb.Headed | None = _BY_REQUEST[type(request)](self, request)
        return pb.Headed() if answer is None else answer

    # Changes.

    def _bump_revision(self) -> None:
        self.revision += 1
        self._set_metadata(_STATE_NAME, self._encode_state())

    def _set_user(self, user: pb.User) -> None:
        self.users[user.name] = user
        self._persist_user(user)
        self._bump_revision()

    def _persist_user(self, user: pb.User) -> None:
        self._permission_cache.pop(user.name, None)
        self._set_metadata(_metadata_name(_USER_PREFIX, user.name), partial(encode, user))

    def _set_role(self, role: pb.Role) -> None:
        self.roles[role.name] = role
        # It is encoded when facts are written; doing so for each grant would be quadratic.
        self._set_metadata(_metadata_name(_ROLE_PREFIX, role.name), partial(encode, role))
        self._bump_revision()

    def _cached_users_with(self, role: pb.Role) -> list[str]:
        """The users who have `role` and whose rights are cached."""
        return [name for name in self._permission_cache if role.name in self.users[name].roles]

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
        """While access is checked, somebody must be able to change that."""
        if self.enabled and set(names) == {ROOT}:
            raise errors.INVALID_MANAGEMENT.error()

    def enable(self, _: pb.AuthEnableRequest) -> None:
        if ROOT not in self.users:
            raise errors.ROOT_NOT_FOUND.error()
        if ROOT not in self.users[ROOT].roles:
            raise errors.ROOT_WITHOUT_ROLE.error()
        if not self.enabled:
            self.enabled, self.enabled_revision = True, self.revision  # which etcd leaves as it is
            self._set_metadata(_STATE_NAME, self._encode_state())

    def disable(self, _: pb.AuthDisableRequest) -> None:
        if self.enabled:
            self.enabled = False
            self._bump_revision()

    def log_in(self, request: pb.Session) -> pb.AuthenticateResponse:
        """Tell all members of a token, unless the password has changed since it was checked."""
        if not self.enabled:
            raise errors.AUTH_DISABLED.error()
        user = self.users.get(request.name)
        if user is None or user.password != request.hashedPassword:
            raise errors.AUTH_FAILED.error()
        self.on_session(user.name, request.token)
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
        del self.users[self._require_user(request.name).name]
        self._permission_cache.pop(request.name, None)
        self._set_metadata(_metadata_name(_USER_PREFIX, request.name), None)
        self._bump_revision()

    def change_password(self, request: pb.AuthUserChangePasswordRequest) -> None:
        user = self._require_user(request.name)
        user.password = request.hashedPassword.encode()
        self._set_user(user)

    def reset_root(self, password: bytes) -> None:
        """Let root in by the hash of another password, unless there are no users."""
        if self.users:
            self._set_user(pb.User(name=ROOT, password=password, roles=[ROOT]))

    def grant_role(self, request: pb.AuthUserGrantRoleRequest) -> None:
        user = self._require_user(request.user)
        if request.role != ROOT:
            self._require_role(request.role)
        if request.role not in user.roles:
            user.roles = sorted((*user.roles, request.role))
            self._set_user(user)

    def revoke_role(self, request: pb.AuthUserRevokeRoleRequest) -> None:
        self._guard_root(request.name, request.role)
        user = self._require_user(request.name)
        if request.role not in user.roles:
            raise errors.ROLE_NOT_GRANTED.error()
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
        del self.roles[self._require_role(request.role).name]
        self._set_metadata(_metadata_name(_ROLE_PREFIX, request.role), None)
        for user in self.users.values():
            if request.role in user.roles:
                user.roles = [role for role in user.roles if role != request.role]
                self._persist_user(user)
        self._bump_revision()

    def grant_permission(self, request: pb.AuthRoleGrantPermissionRequest) -> None:
        role = self._require_role(request.name)
        if (new := request.perm) is None:
            raise errors.NO_PERMISSION_GIVEN.error()
        # As etcd: a range that has a permission gets another one beside it, unless that is the
        # first of its key. Only revoking it takes both.
        held = _permissions_of(role)
        at = bisect_left(held, new.key, key=_permission_key)
        if at < len(held) and (held[at].key, held[at].range_end) == (new.key, new.range_end):
            if held[at].permType != new.permType:
                self._invalidate_cache(role)
            held[at] = new
        else:
            insort(held, new, key=_permission_key)
            for name in self._cached_users_with(role):
                self._permission_cache[name].add(new)
        self._set_role(role)

    def revoke_permission(self, request: pb.AuthRoleRevokePermissionRequest) -> None:
        role = self._require_role(request.role)
        held = _permissions_of(role)
        first = bisect_left(held, request.key, key=_permission_key)
        stop = bisect_right(held, request.key, key=_permission_key)
        others = [one for one in held[first:stop] if one.range_end != request.range_end]
        if len(others) == stop - first:
            raise errors.PERMISSION_NOT_GRANTED.error()
        held[first:stop] = others
        self._invalidate_cache(role)
        self._set_role(role)

    # Questions.

    def get_user(self, request: pb.AuthUserGetRequest) -> pb.AuthUserGetResponse:
        return pb.AuthUserGetResponse(roles=self._require_user(request.name).roles)

    def get_role(self, request: pb.AuthRoleGetRequest) -> pb.AuthRoleGetResponse:
        return pb.AuthRoleGetResponse(perm=list(self._require_role(request.role).keyPermission))

    def list_users(self, _: pb.AuthUserListRequest) -> pb.AuthUserListResponse:
        return pb.AuthUserListResponse(users=sorted(self.users))

    def list_roles(self, _: pb.AuthRoleListRequest) -> pb.AuthRoleListResponse:
        return pb.AuthRoleListResponse(roles=sorted(self.roles))


def _permissions_of(role: pb.Role) -> list[pb.Permission]:
    """The role's own list, sorted by key, to be changed in place."""
    if not isinstance(role.keyPermission, list):
        role.keyPermission = list(role.keyPermission)
    return role.keyPermission


def _metadata_name(kind: str, name: str) -> str:
    return kind + name.encode("utf-8", "surrogateescape").hex()


# By their number in the log: the changes. 0: a question, which is not in it.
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
    (0, pb.AuthUserGetRequest, AuthStore.get_user),
    (0, pb.AuthUserListRequest, AuthStore.list_users),
    (0, pb.AuthRoleGetRequest, AuthStore.get_role),
    (0, pb.AuthRoleListRequest, AuthStore.list_roles),
)
_BY_REQUEST: Final = {request: method for _, request, method in _METHODS}

AUTH_WRITE_REQUESTS: Final = {number: request for number, request, _ in _METHODS if number}
"""The requests that are in the log, by their number there."""

AUTH_READ_REQUESTS: Final = [request for number, request, _ in _METHODS if not number]
