"""`Locks`, through which `lock` and `elect` use either API."""

from abc import ABC, abstractmethod

from vard_http._vardctl.session import Session
from vard_http.client import Election, Lock


class Locks(ABC):
    """Gives access to the locks and elections of one API. Its methods raise CommandError."""

    def __init__(self, session: Session, prefix: str | None) -> None:
        self._session = session
        self._prefix = prefix

    @abstractmethod
    def lock(self, name: str, ttl: int) -> Lock:
        """Returns the lock `name`, without acquiring it."""

    @abstractmethod
    def election(self, name: str, ttl: int) -> Election:
        """Returns the election `name`, without campaigning."""

    @abstractmethod
    def show(self, name: str) -> None:
        """Prints what is known about the holder of a lock."""

    @abstractmethod
    def revoke(self, name: str, *, confirmed: bool) -> None:
        """Takes a lock from its holder, after a prompt unless the user has `confirmed` already."""
