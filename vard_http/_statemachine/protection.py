"""Says whose accounts protect each API, and what a known client may read there.

v2 and v3 have separate users. Once either API has authentication, the other admits only that API's
root until it has its own. An API that is switched off has no say over the other. A member decides
this before it proposes, so no command depends on it.
"""

from collections.abc import Callable
from typing import Final

import msgspec

from vard_http._protobuf import administration as pb
from vard_http._statemachine.mvcc.auth import auth_store as v3_auth
from vard_http._statemachine.mvcc.auth.permissions import UserPermissions
from vard_http._statemachine.mvcc.log.apply import V3Applier
from vard_http._statemachine.v2 import Store, auth_model
from vard_http._statemachine.v2.auth_store import Accounts

ALL_V3_KEYS: Final = UserPermissions(
    [pb.Permission(permType=pb.PermissionType.READWRITE, key=b"\0", range_end=b"\0")]
)
NO_V3_KEYS: Final = UserPermissions(())


class Identity(msgspec.Struct, frozen=True, gc=False):
    """Says who a client has proved to be. It outlasts the token that proved it."""

    v2_user: bytes = b""
    v3_user: str = ""
    certificate_names: tuple[bytes, ...] = ()
    """These count in an API in which the client has not logged in."""
    password_hash: bytes = b""
    """If a password was the proof, the identity holds only while the user has this stored hash."""

    @property
    def name(self) -> bytes:
        """Returns the name of the user who has logged in, or an empty one."""
        return self.v2_user or self.v3_user.encode("utf-8", "surrogateescape")

    @property
    def v3_name(self) -> str:
        certified = self.certificate_names[0] if self.certificate_names else b""
        return self.v3_user or certified.decode("utf-8", "surrogateescape")

    def holds_for(self, stored_hash: bytes) -> bool:
        """Returns whether the login is still valid, given its user's present password hash."""
        return self.password_hash in (b"", stored_hash)


def v3_login(
    accounts: v3_auth.AuthStore, name: str, certificate_names: tuple[bytes, ...] = ()
) -> Identity:
    """Returns the identity of a client who knows the present password of a v3 user."""
    user = accounts.users.get(name)
    return Identity(b"", name, certificate_names, b"" if user is None else user.password)


class V2Rights(msgspec.Struct, frozen=True):
    """Holds the roles of a v2 client."""

    roles: tuple[auth_model.Role, ...]
    is_guest: bool = False

    def allows(self, key: bytes, *, write: bool = False, recursive: bool = False) -> bool:
        # As in etcd, `recursive` is ignored for the guest role.
        recursive = recursive and not self.is_guest
        return any(
            auth_model.allows(role, key, write=write, recursive=recursive) for role in self.roles
        )

    def has_readable_below(self, directory: bytes) -> bool:
        below = directory.rstrip(b"/") + b"/"
        patterns = (pattern for role in self.roles for pattern in role.permissions.read or ())
        return any(pattern.startswith(below) for pattern in patterns)

    def may_watch(self, key: bytes, *, recursive: bool) -> bool:
        """Returns whether either spelling of a key, with or without a final slash, is readable."""
        return any(self.allows(each, recursive=recursive) for each in (key, key + b"/"))


ALL_V2_KEYS: Final = V2Rights((auth_model.ROOT_ROLE,))
NO_V2_KEYS: Final = V2Rights(())


class Protection:
    """Reads the accounts of both APIs. `open_api` names one that is left open on purpose."""

    def __init__(
        self, v2: Store, v3: V3Applier, open_api: str = "none", *, serves_v2: bool = True
    ) -> None:
        self._serves_v2 = serves_v2
        self._v2 = v2
        self.v2_accounts = Accounts(v2, counts_gets=False)
        self.v3 = v3
        self._open_api = open_api

    @property
    def v3_accounts(self) -> v3_auth.AuthStore:
        return self.v3.store.auth

    @property
    def has_auth(self) -> bool:
        """Returns whether either API has authentication."""
        return self.v3_accounts.enabled or self.v2_accounts.enabled

    def observe(self, observer: Callable[[], None]) -> None:
        """Calls `observer` after each change of accounts, and before any later event is sent."""
        self._v2.account_observers.append(observer)
        self.v3.account_observers.append(observer)

    def v2_needs_v3_root(self) -> bool:
        has_v3_auth = self.v3.store.auth.enabled
        return has_v3_auth and self._open_api != "v2" and not self.v2_accounts.enabled

    def v3_needs_v2_root(self) -> bool:
        has_v2_auth = self._serves_v2 and self._v2.peek_auth_enabled()
        return has_v2_auth and self._open_api != "v3" and not self.v3_accounts.enabled

    def new_members_need_v2_root(self) -> bool:
        """Returns whether v3's root must not decide alone where v2's protected data is sent.

        While v2 is switched off, anybody can become the root of an open v3.
        """
        return not self._serves_v2 and self._open_api != "v3" and self.v2_accounts.enabled

    def guest_rights(self, guest: auth_model.Role | None) -> V2Rights:
        """Returns what the role guest gives a client without a login, while v2 has auth.

        etcd creates it with access to all keys. Nobody has chosen that, or what is left of it, for
        a cluster with v3 users, so only its other patterns count there.
        """
        if guest is None:
            return V2Rights((), is_guest=True)
        if self.v3_accounts.enabled and self._open_api != "v2":
            guest = auth_model.without_all_keys(guest)
        return V2Rights((guest,), is_guest=True)

    def is_v2_root(self, identity: Identity) -> bool:
        user = self._v2_user(identity)
        return user is not None and auth_model.ROOT in (user.roles or ())

    def is_v3_root(self, identity: Identity) -> bool:
        user = self._v3_user(identity)
        return user is not None and v3_auth.ROOT in user.roles

    def v2_rights(self, identity: Identity) -> V2Rights:
        if self.v2_needs_v3_root():
            return ALL_V2_KEYS if self.is_v3_root(identity) else NO_V2_KEYS
        if not self.v2_accounts.enabled:
            return ALL_V2_KEYS
        user = self._v2_user(identity)
        if user is not None:
            return V2Rights(tuple(filter(None, map(self.v2_accounts.role, user.roles or ()))))
        if identity.v2_user:
            return NO_V2_KEYS
        return self.guest_rights(self.v2_accounts.role(auth_model.GUEST))

    def v3_rights(self, identity: Identity) -> UserPermissions:
        """Returns a client's v3 permissions. The object stays the same until they may shrink."""
        if self.v3_needs_v2_root():
            return ALL_V3_KEYS if self.is_v2_root(identity) else NO_V3_KEYS
        accounts = self.v3_accounts
        if not accounts.enabled or self.is_v3_root(identity):
            return ALL_V3_KEYS
        user = self._v3_user(identity)
        return NO_V3_KEYS if user is None else accounts.permissions_of_user(user.name)

    def _v2_user(self, identity: Identity) -> auth_model.User | None:
        if not identity.v2_user:
            return self.v2_accounts.first_user(identity.certificate_names)
        user = self.v2_accounts.first_user((identity.v2_user,))
        return user if user is not None and identity.holds_for(user.password) else None

    def _v3_user(self, identity: Identity) -> pb.User | None:
        user = self.v3_accounts.users.get(identity.v3_name)
        if user is not None and identity.v3_user and not identity.holds_for(user.password):
            return None
        return user
