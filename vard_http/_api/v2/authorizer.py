"""Authenticates v2 clients and checks key permissions (v2 contract 14.1, 14.5)."""

from collections.abc import Callable, Hashable
from functools import partial
from typing import Final, Protocol

from vard_http._api.common.basic_auth import parse_basic_auth
from vard_http._api.common.passwords import NO_HASH, PasswordChecker, as_v3_user
from vard_http._api.common.request import Credentials
from vard_http._api.v2.keys import Watch
from vard_http._replica import await_callback
from vard_http._statemachine.mvcc.auth.auth_store import AuthStore
from vard_http._statemachine.mvcc.errors import StatusError
from vard_http._statemachine.protection import Identity, Protection, V2Rights, v3_login
from vard_http._statemachine.v2.auth_model import GUEST, ROOT, User, allows
from vard_http._statemachine.v2.auth_store import Accounts

DecisionCallback = Callable[[Identity | None], None]
"""Receives the client if it is allowed, and otherwise None."""

type TokenResolver = Callable[[AuthStore, str], tuple[str, int]]
"""Returns the user of a v3 token and the auth revision for which it holds. Raises StatusError."""

_INSUFFICIENT: Final = "Insufficient credentials"
_ONLY_V3_ROOT: Final = (
    f"{_INSUFFICIENT}: only v3 has authentication, so v2 admits only v3's root. Log in as that, or"
    " give v2 its own users with `vardctl auth setup`, or set --unauthenticated-api=v2"
)


class WatchRights(Protocol):
    def may_watch(self, key: bytes, *, recursive: bool) -> bool: ...


class KeyRights(Protocol):
    """Says which keys a client may use. Two are equal only if they let it read the same."""

    def allows(self, key: bytes, *, write: bool = False, recursive: bool = False) -> bool: ...

    def has_readable_below(self, directory: bytes) -> bool: ...


class KeysAuthorizer:
    """Checks requests against the users and roles in the store, once auth is required."""

    def __init__(
        self,
        accounts: Accounts,
        protection: Protection | None = None,
        caller_of_token: TokenResolver = lambda *_: ("", 0),
    ) -> None:
        """`protection` is None if no v3 root can stand in for `accounts`, as in a gateway."""
        self.accounts = accounts
        self.passwords = PasswordChecker()
        self._protection = protection
        self.v3 = protection.v3 if protection else None
        self._caller_of_token = caller_of_token
        self.needs_v3_root = protection.v2_needs_v3_root if protection else lambda: False

    @property
    def is_required(self) -> bool:
        """Returns whether clients have to be authorized. It counts no get in the statistics."""
        return self.accounts.enabled_uncounted or self.needs_v3_root()

    @property
    def denial(self) -> str:
        """Returns what a client is told that lacks a permission."""
        return _ONLY_V3_ROOT if self.needs_v3_root() else _INSUFFICIENT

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
            if user and any(allows(role, key, write=write, recursive=recursive) for role in roles):
                password_hash = user.password if credentials.authorization else b""
                on_decision(Identity(user.name, "", credentials.peer_names, password_hash))
            else:
                on_decision(None)

        if self.needs_v3_root():
            self._identify_v3_root(credentials, on_decision)
        elif credentials.authorization:
            self._check_password(credentials, decide)
        elif (user := self.accounts.first_user(credentials.peer_names)) is not None:
            decide(user)
        else:
            is_allowed = self.guest_rights().allows(key, write=write)
            on_decision(Identity(b"", "", credentials.peer_names) if is_allowed else None)

    def identify_watcher(
        self, watch: Watch, credentials: Credentials, callback: Callable[[Hashable], None]
    ) -> None:
        """Checks the Authorization header of an open watch. Raises StoreError when overloaded.

        `callback` receives the client as `watch_rights` takes it, or None for wrong credentials.
        """

        def identified(user: User | None) -> None:
            callback(user and Identity(user.name, "", credentials.peer_names, user.password))

        if self.needs_v3_root():
            self._identify_v3_root(credentials, callback)
        else:
            self._check_password(credentials, identified)

    def guest_rights(self) -> V2Rights:
        """Returns what a client without credentials may do, if authorization is required."""
        guest = None if self.needs_v3_root() else self.accounts.role(GUEST)
        if self._protection is not None:
            return self._protection.guest_rights(guest)
        return V2Rights((guest,) if guest else (), is_guest=True)

    async def key_rights(self, credentials: Credentials) -> KeyRights:
        """Returns a client's rights, if authorization is required. Raises StoreError (300)."""
        user = await self.authenticate(credentials)
        if user is None and not credentials.authorization:
            return self.guest_rights()
        names = user.roles if user else None
        return V2Rights(tuple(filter(None, map(self.accounts.role, names or ()))))

    def watch_rights(self, client: Hashable) -> WatchRights:
        """Returns the current rights of a client that has a watch. It checks no password."""
        assert self._protection is not None
        assert isinstance(client, Identity)
        return self._protection.v2_rights(client)

    def user_name(self, credentials: Credentials) -> bytes:
        """Returns the user of an authorized request, or an empty name. It checks no password."""
        has_identity = credentials.authorization or credentials.peer_names
        if not (has_identity and self.is_required):
            return b""
        if credentials.authorization:
            basic = parse_basic_auth(credentials.authorization)
            return basic[0] if basic else b""
        if self.needs_v3_root():
            return credentials.peer_names[0]
        user = self.accounts.first_user(credentials.peer_names)
        return b"" if user is None else user.name

    async def is_root(self, credentials: Credentials) -> bool:
        """Returns whether the client has the root role. Raises StoreError (300) when overloaded."""
        user = await self.authenticate(credentials)
        return user is not None and ROOT in (user.roles or ())

    async def authenticate(self, credentials: Credentials) -> User | None:
        """Returns the authenticated user, or None. Raises StoreError (300) when overloaded."""
        if self.needs_v3_root():
            root = await await_callback(partial(self._identify_v3_root, credentials))
            return None if root is None else User(root.name, b"", (ROOT,))
        if not credentials.authorization:
            return self.accounts.first_user(credentials.peer_names)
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

    def _identify_v3_root(self, credentials: Credentials, callback: DecisionCallback) -> None:
        protection = self._protection
        assert protection is not None

        def identified(identity: Identity) -> None:
            callback(identity if protection.is_v3_root(identity) else None)

        self.identify_v3_user(protection.v3_accounts, credentials, identified, for_keys=True)

    def identify_v3_user(
        self,
        v3_accounts: AuthStore,
        credentials: Credentials,
        callback: Callable[[Identity], None],
        *,
        for_keys: bool,
    ) -> None:
        """Calls `callback` with the v3 user of a token, password or client certificate, if any.

        With `for_keys`, as for a Range, a JWT from before a change of users or roles is invalid.
        """
        if not credentials.authorization:
            callback(Identity(v3_user=Identity(certificate_names=credentials.peer_names).v3_name))
        elif basic := parse_basic_auth(credentials.authorization):
            name, password = basic
            claimed = v3_login(v3_accounts, _text(name))
            self.passwords.check(
                as_v3_user(name, claimed.password_hash or NO_HASH),
                password,
                lambda is_valid: callback(claimed if is_valid else Identity()),
                credentials.address,
            )
        else:
            token = _text(credentials.authorization.removeprefix(b"Bearer "))
            try:
                owner, revision = self._caller_of_token(v3_accounts, token)
            except StatusError:
                owner, revision = "", 0
            is_outdated = for_keys and revision != v3_accounts.revision
            callback(Identity() if is_outdated else v3_login(v3_accounts, owner))


def _text(raw: bytes) -> str:
    return raw.decode("utf-8", "surrogateescape")
