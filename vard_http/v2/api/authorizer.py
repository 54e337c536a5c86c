"""Who sends a request, and whether they may (contract 14.1, 14.5)."""

from collections.abc import Callable
from functools import partial

import msgspec

from vard_http.replica import await_callback
from vard_http.v2.api.basic_auth import parse_basic_auth
from vard_http.v2.api.passwords import NO_HASH, PasswordChecker
from vard_http.v2.store.auth_model import GUEST, ROOT, User, allows
from vard_http.v2.store.auth_store import Accounts

DecisionCallback = Callable[[bool], None]


class Credentials(msgspec.Struct, frozen=True):
    """What a request shows of its sender.

    `authorization` is that header, empty if there is none. `peer_names` are the common names of a
    verified client certificate's chain, the client's first. `address` is the client's IP address.
    """

    authorization: bytes
    peer_names: tuple[bytes, ...] = ()
    address: str = ""

    def __repr__(self) -> str:
        return "Credentials(...)"

    def __rich_repr__(self) -> list[tuple[str, object]]:
        return []


class KeysAuthorizer:
    """Decides by the users and roles in the store, once auth is on."""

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
        """Tell `on_decision`, at once or later, whether a request may touch `key`.

        `key` is the decoded path behind /v2/keys. Raises StoreError (300) when overloaded.
        """
        write = method not in (b"GET", b"HEAD")

        def decide(user: User | None) -> None:
            roles = filter(None, map(self.accounts.role, (user and user.roles) or ()))
            on_decision(any(allows(role, key, write=write, recursive=recursive) for role in roles))

        if credentials.authorization:
            self._check_password(credentials, decide)
        elif (user := self._user_of_certificate(credentials)) is not None:
            decide(user)
        else:
            # The guest's rights are compared without a look at `recursive`.
            guest = self.accounts.role(GUEST)
            on_decision(guest is not None and allows(guest, key, write=write, recursive=False))

    def author(self, credentials: Credentials) -> str:
        """Who sends a request that is allowed, for the history: USER@ADDRESS, or an address."""
        name = b""
        if (
            credentials.authorization or credentials.peer_names
        ) and self.accounts.enabled_uncounted:
            if credentials.authorization:
                name = (parse_basic_auth(credentials.authorization) or (b"",))[0]
            elif (user := self._user_of_certificate(credentials)) is not None:
                name = user.name
        address = credentials.address
        return f"{name.decode('utf-8', 'replace')}@{address}" if name else address

    async def is_root(self, credentials: Credentials) -> bool:
        """Whether the sender has role root. Raises StoreError (300) when overloaded."""
        user = await self.authenticate(credentials)
        return user is not None and ROOT in (user.roles or ())

    async def authenticate(self, credentials: Credentials) -> User | None:
        """The user that the sender has proved to be. Raises StoreError (300) when overloaded."""
        if not credentials.authorization:
            return self._user_of_certificate(credentials)
        user: User | None = await await_callback(partial(self._check_password, credentials))
        return user

    def _check_password(
        self, credentials: Credentials, then: Callable[[User | None], None]
    ) -> None:
        """Call `then` with the user if the password is theirs.

        A user who does not exist is checked as one who does: the time tells nobody which it is.
        """
        basic = parse_basic_auth(credentials.authorization)
        if basic is None:
            then(None)
            return
        name, password = basic
        user = self.accounts.user(name) or User(name, NO_HASH)
        self.passwords.check(
            user, password, lambda right: then(user if right else None), credentials.address
        )

    def _user_of_certificate(self, credentials: Credentials) -> User | None:
        return next(filter(None, map(self.accounts.user, credentials.peer_names)), None)
