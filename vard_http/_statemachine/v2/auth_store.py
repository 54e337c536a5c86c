"""Reads v2's users and roles from the store, at the paths where etcd has them."""

from collections.abc import Callable, Iterable
from typing import Final

from vard_http._statemachine.v2 import Directory, Node, Store
from vard_http._statemachine.v2.auth_json import parse_role, parse_user
from vard_http._statemachine.v2.auth_model import ROOT, ROOT_ROLE, AuthError, Role, User

AUTH_PATH: Final = b"/2"
USERS_PATH: Final = b"/2/users"
ROLES_PATH: Final = b"/2/roles"
ENABLED_PATH: Final = b"/2/enabled"


type _ParseCache[T] = dict[bytes, tuple[Node, T | None]]


class Accounts:
    """Reads the current users and roles from a store.

    Parsed values are cached together with their node. Nodes are immutable, so an entry is valid as
    long as the store has the same node. With `counts_gets`, each lookup counts as a get, as in etcd
    (v2 contract 12.1).
    """

    def __init__(self, store: Store, *, counts_gets: bool = True) -> None:
        self._store = store
        self._lookup = store.lookup if counts_gets else store.peek
        self.is_enabled: Callable[[], bool] = (
            store.auth_enabled if counts_gets else store.peek_auth_enabled
        )
        """Every request asks, and this costs less than the property."""
        self._users: _ParseCache[User] = {}
        self._roles: _ParseCache[Role] = {}

    @property
    def enabled(self) -> bool:
        """Returns whether v2 auth is enabled."""
        return self.is_enabled()

    @property
    def enabled_uncounted(self) -> bool:
        """Returns the same as `enabled` without counting a get in the statistics."""
        return self._store.peek_auth_enabled()

    @property
    def has_users(self) -> bool:
        """Returns whether any user exists, including hidden ones."""
        users = self._store.peek(USERS_PATH)
        return isinstance(users, Directory) and bool(users.children)

    def user(self, name: bytes) -> User | None:
        """Returns the user with this name, or None. The root user always has the root role."""
        return self._find(USERS_PATH, name, self._users, parse_user)

    def first_user(self, names: Iterable[bytes]) -> User | None:
        """Returns the first user that exists, as of the common names in a certificate chain."""
        return next(filter(None, map(self.user, names)), None)

    def role(self, name: bytes) -> Role | None:
        """Returns the role with this name, or None. The root role is built in."""
        return ROOT_ROLE if name == ROOT else self._find(ROLES_PATH, name, self._roles, parse_role)

    def require_user(self, name: bytes) -> User:
        """Returns the user with this name, or raises AuthError."""
        if (user := self.user(name)) is None:
            raise AuthError(404, b"auth: User %b does not exist." % name)
        return user

    def require_role(self, name: bytes) -> Role:
        """Returns the role with this name, or raises AuthError."""
        if (role := self.role(name)) is None:
            raise AuthError(404, b"auth: Role %b does not exist." % name)
        return role

    def user_names(self) -> list[bytes]:
        """Returns the sorted names of all users that are not hidden."""
        return self._names(USERS_PATH)

    def role_names(self) -> list[bytes]:
        """Returns the sorted names of all roles that are not hidden, including root."""
        return sorted([ROOT, *self._names(ROLES_PATH)])

    def _find[T: (User, Role)](
        self, directory: bytes, name: bytes, cache: _ParseCache[T], parse: Callable[[bytes], T]
    ) -> T | None:
        node = None
        if name and b"/" not in name:
            node = self._lookup(b"%b/%b" % (directory, name))
        if not isinstance(node, Node) or node.value is None:
            cache.pop(name, None)
            return None
        cached = cache.get(name)
        if cached is None or cached[0] is not node:
            try:
                parsed = parse(node.value)
            except ValueError:
                parsed = None
            cached = cache[name] = (node, parsed)
        return cached[1]

    def _names(self, directory: bytes) -> list[bytes]:
        node = self._lookup(directory)
        if not isinstance(node, Directory):
            return []
        return sorted(name for name in node.children if not name.startswith(b"_"))
