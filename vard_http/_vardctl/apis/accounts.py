"""`Accounts`, through which vardctl manages either API's users and roles."""

from abc import ABC, abstractmethod
from collections.abc import Container, Sequence
from typing import ClassVar, Literal, NamedTuple

from vard_http._vardctl.session import Session
from vard_http.client import Role


class Grant(NamedTuple):
    """Holds one permission of a role. `matches` says whether it covers the queried key."""

    role: str
    operations: Sequence[str]
    keys: str
    matches: bool


class Accounts(ABC):
    """Manages the users and roles of one API.

    A `pattern` is a key, or a prefix followed by `*`. Methods raise CommandError, except for
    `access`, which raises ClientError.
    """

    name: ClassVar[str]
    """The name of the API: v2 or v3."""

    def __init__(self, session: Session) -> None:
        self._session = session

    @property
    def session(self) -> Session:
        return self._session

    def absence_hint(self, kind: Literal["user", "role", "auth"]) -> str:
        """Returns a hint if the other API has what this one lacks, or an empty string."""
        return ""

    def namesake_hint(self, user: str) -> str:
        """Returns a hint if the other API has a user of this name, or an empty string."""
        return ""

    def holders(self, role: str) -> Sequence[str]:
        """Returns the names of the users that have a role."""
        return [user for user, roles in self.roles_by_user().items() if role in roles]

    def roles_by_user(self, only: Container[str] | None = None) -> dict[str, Sequence[str]]:
        """Returns the roles of all users, or of those that exist among `only`."""
        return {user: self.roles_of(user) for user in self.users() if only is None or user in only}

    @abstractmethod
    def is_enabled(self) -> bool: ...

    @abstractmethod
    def enable(self) -> None:
        """Enables authentication, with full access for the user root."""

    @abstractmethod
    def disable(self) -> None: ...

    @abstractmethod
    def users(self) -> Sequence[str]:
        """Returns the names of all users."""

    @abstractmethod
    def roles_of(self, user: str) -> Sequence[str]:
        """Returns the names of a user's roles."""

    @abstractmethod
    def add_user(self, name: str, password: str) -> None: ...

    @abstractmethod
    def remove_user(self, name: str) -> None: ...

    @abstractmethod
    def change_password(self, name: str, password: str) -> None:
        """Sets a user's password."""

    @abstractmethod
    def grant_roles(self, user: str, roles: Sequence[str]) -> None: ...

    @abstractmethod
    def revoke_roles(self, user: str, roles: Sequence[str]) -> None: ...

    @abstractmethod
    def roles(self) -> Sequence[str]:
        """Returns the names of all roles."""

    @abstractmethod
    def role(self, name: str) -> Role:
        """Returns a role with the patterns that it may read and write."""

    @abstractmethod
    def add_role(self, name: str) -> None:
        """Creates a role without permissions."""

    @abstractmethod
    def remove_role(self, name: str) -> None: ...

    @abstractmethod
    def check_pattern(self, pattern: str) -> None:
        """Rejects a pattern that could never match."""

    @abstractmethod
    def grant(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        """Adds permissions to a role, and returns whether that has changed it."""

    @abstractmethod
    def revoke(self, role: str, pattern: str, *, read: bool, write: bool) -> bool:
        """Removes permissions from a role, and returns whether that has changed it."""

    @abstractmethod
    def access(self, user: str, key: str) -> tuple[Sequence[str], list[Grant]] | None:
        """Returns a user's roles and their permissions, or None if authentication is disabled.

        An empty `user` stands for an unauthenticated client.
        """
