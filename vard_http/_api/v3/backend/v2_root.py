"""Recognizes v2's root among the clients of the v3 API.

While only v2 has authentication, v3 has no users, so no login enters the log. The token is the
Authorization header that v2's clients send with every request, and each member verifies it by
itself. Once v3 has users too, a login there can also prove the password of v2's root.
"""

from base64 import b64encode
from collections.abc import Callable
from typing import Final

from vard_http._api.common.basic_auth import parse_basic_auth
from vard_http._api.common.passwords import NO_HASH, PasswordChecker
from vard_http._statemachine.mvcc import errors
from vard_http._statemachine.protection import Identity, Protection
from vard_http._statemachine.v2 import StoreError
from vard_http._statemachine.v2.auth_model import User

_REMEDY: Final = (
    "only v2 has authentication, so v3 admits only v2's root. Log in as that, or give v3 its own"
    " users with `vardctl auth setup`, or set --unauthenticated-api=v3"
)
_ANONYMOUS: Final = errors.USER_EMPTY._replace(text=f"{errors.USER_EMPTY.text}: {_REMEDY}")
_NOT_ROOT: Final = errors.DENIED._replace(text=f"{errors.DENIED.text}: {_REMEDY}")


class V2Root:
    """Identifies v3's clients as users of v2."""

    def __init__(self, protection: Protection, passwords: PasswordChecker) -> None:
        self._protection = protection
        self._passwords = passwords
        self._equal_hashes: dict[str, tuple[bytes, bytes]] = {}
        """Maps a root of both APIs to its hashes in v3 and v2, if they are of one password."""

    async def note_v3_login(self, name: str, password: bytes, v3_hash: bytes, address: str) -> None:
        """Tries a password that has matched `v3_hash` in v2 too. Raises StoreError when overloaded.

        The name alone proves nothing, because v3's root can give any v3 user a new password.
        """
        namesake = Identity(name.encode("utf-8", "surrogateescape"), name)
        protection = self._protection
        if protection.is_v3_root(namesake) and protection.is_v2_root(namesake):
            user = self._user(namesake.v2_user)
            if await self._passwords.verify(user, password, address):
                self._equal_hashes[name] = v3_hash, user.password

    def is_proved_by(self, identity: Identity) -> bool:
        """Returns whether a client has shown this member the credentials of a root of v2."""
        if self._protection.is_v2_root(identity):
            return True
        v3_user = self._protection.v3_accounts.users.get(identity.v3_user)
        namesake = Identity(identity.name)
        if v3_user is None or not self._protection.is_v2_root(namesake):
            return False
        hashes = v3_user.password, self._user(namesake.v2_user).password
        return self._equal_hashes.get(identity.v3_user) == hashes

    async def log_in(self, name: bytes, password: bytes, address: str) -> str:
        """Returns root's token. Raises StatusError, and StoreError when overloaded.

        Another user of v2 learns that v3 has no authentication, so that a client which logs in to
        both APIs can still use v2.
        """
        if not await self._passwords.verify(self._user(name), password, address):
            raise errors.AUTH_FAILED.error()
        if not self._protection.is_v2_root(Identity(name)):
            raise errors.AUTH_DISABLED.error()
        return "Basic " + b64encode(b"%b:%b" % (name, password)).decode()

    def verify(self, token: bytes, address: str, done: Callable[[], None]) -> None:
        """Checks a token's password, so that `identify` knows it. Then it calls `done`."""
        if (basic := parse_basic_auth(token)) is None:
            done()
            return
        name, password = basic
        try:
            self._passwords.check(self._user(name), password, lambda _: done(), address)
        except StoreError:  # Too many checks are queued, so the token counts as invalid.
            done()

    def identify(self, token: bytes, certificate_names: tuple[bytes, ...]) -> Identity:
        """Returns the client if it is root. Raises StatusError."""
        name = password_hash = b""
        if token:
            name, password = parse_basic_auth(token) or (b"", b"")
            user = self._user(name)
            if not self._passwords.is_verified(user, password):
                raise errors.INVALID_TOKEN.error()
            password_hash = user.password
        identity = Identity(name, "", certificate_names, password_hash)
        if not self._protection.is_v2_root(identity):
            raise (_NOT_ROOT if name or certificate_names else _ANONYMOUS).error()
        return identity

    def _user(self, name: bytes) -> User:
        """Returns a user. An unknown one is verified too, so that timing does not reveal it."""
        return self._protection.v2_accounts.user(name) or User(name, NO_HASH)
