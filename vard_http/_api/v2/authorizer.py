"""Authenticates v2 clients and checks key permissions (v2 contract 14.1, 14.5)."""

from collections.abc import Callable
from functools import partial

from vard_http._api.common.basic_auth import parse_basic_auth
from vard_http._api.common.passwords import NO_HASH, PasswordChecker
from vard_http._api.common.request import Credentials
from vard_http._replica import await_callback
from vard_http._statemachine.key_history import author_of
from vard_http._statemachine.v2.auth_model import GUEST, ROOT, User, allows
from vard_http._statemachine.v2.auth_store import Accounts

DecisionCallback = Callable[[bool], None]


class KeysAuthorizer:
    """Checks requests against the users and roles in the store. It is used once auth is enabled."""

    def __init__(self, accounts: Accounts) -> None:
        self.accounts = accounts
        self.passwords = PasswordChecker()

    def authorize(
        self,
        method: bytes,
        key: bytes,
        *,
        recursive: bool,
        credentials: Credentials,
        on_decision: DecisionCallback,
    ) -> None:
        """Calls `on_decision`, immediately or later, with whether the request may access `key`.

        `key` is the decoded path after /v2/keys. Raises StoreError (300) when overloaded.
        """
        write = method not in (b"GET", b"HEAD")

        def decide(user: User | None) -> None:
            role_names = user.roles if user is not None else None
            roles = filter(None, map(self.accounts.role, role_names or ()))
            on_decision(any(allows(role, key, write=write, recursive=recursive) for role in roles))

        if credentials.authorization:
            self._check_password(credentials, decide)
        elif (user := self._user_of_certificate(credentials)) is not None:
            decide(user)
        else:
            # As in etcd, `recursive` is ignored for the guest role.
            guest = self.accounts.role(GUEST)
            on_decision(guest is not None and allows(guest, key, write=write, recursive=False))

    def author(self, credentials: Credentials) -> str:
        """Names the client of an authorized request for the history: USER@ADDRESS, or ADDRESS."""
        return author_of(self.user_name(credentials), credentials.address)

    def user_name(self, credentials: Credentials) -> bytes:
        """Returns the user of an authorized request, or an empty name. It checks no password."""
        has_identity = credentials.authorization or credentials.peer_names
        if not (has_identity and self.accounts.enabled_uncounted):
            return b""
        if credentials.authorization:
            basic = parse_basic_auth(credentials.authorization)
            return basic[0] if basic else b""
        user = self._user_of_certificate(credentials)
        return b"" if user is None else user.name

    async def is_root(self, credentials: Credentials) -> bool:
        """Returns whether the client has the root role. Raises StoreError (300) when overloaded."""
        user = await self.authenticate(credentials)
        return user is not None and ROOT in (user.roles or ())

    async def authenticate(self, credentials: Credentials) -> User | None:
        """Returns the authenticated user, or None. Raises StoreError (300) when overloaded."""
        if not credentials.authorization:
            return self._user_of_certificate(credentials)
        user: User | None = await await_callback(partial(self._check_password, credentials))
        return user

    def _check_password(
        self, credentials: Credentials, callback: Callable[[User | None], None]
    ) -> None:
        """Calls `callback` with the user if the password is correct, and otherwise with None.

        An unknown user is checked too, so that timing does not reveal which users exist.
        """
        basic = parse_basic_auth(credentials.authorization)
        if basic is None:
            callback(None)
            return
        name, password = basic
        user = self.accounts.user(name) or User(name, NO_HASH)
        self.passwords.check(
            user,
            password,
            lambda is_valid: callback(user if is_valid else None),
            credentials.address,
        )

    def _user_of_certificate(self, credentials: Credentials) -> User | None:
        """Returns the first user that a common name in the certificate chain names, or None."""
        return next(filter(None, map(self.accounts.user, credentials.peer_names)), None)
