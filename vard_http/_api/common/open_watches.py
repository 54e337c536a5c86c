"""Checks open watches again when their clients' permissions change, in either API."""

from collections.abc import Callable, Hashable
from dataclasses import dataclass, field

from vard_http._util.logger import Logger

log = Logger("auth")


@dataclass(slots=True)
class _Group[Rights]:
    rights: Rights
    checks: set[Callable[[Rights], None]] = field(default_factory=set)


class OpenWatches[Client: Hashable, Rights]:
    """Groups watches by client, so that a change costs time only for the watches that it concerns.

    Each watch has a check, which receives its client's new rights, and ends what they do not allow.
    """

    def __init__(self, get_rights: Callable[[Client], Rights]) -> None:
        self._get_rights = get_rights
        self._groups: dict[Client, _Group[Rights]] = {}

    @property
    def clients(self) -> list[Client]:
        return list(self._groups)

    def rights_of(self, client: Client) -> Rights:
        group = self._groups.get(client)
        return self._get_rights(client) if group is None else group.rights

    def add(self, client: Client, check: Callable[[Rights], None]) -> None:
        if client not in self._groups:
            self._groups[client] = _Group(self._get_rights(client))
        self._groups[client].checks.add(check)

    def remove(self, client: Client, check: Callable[[Rights], None]) -> None:
        checks = self._groups[client].checks
        checks.remove(check)
        if not checks:
            del self._groups[client]

    def recheck(self) -> None:
        """Looks up the rights of each client again."""
        for client in self.clients:
            self.update(client, self._get_rights(client))

    def update(self, client: Client, rights: Rights) -> None:
        """Runs the checks of a client's watches, if its rights have changed."""
        group = self._groups.get(client)
        if group is None or group.rights == rights:
            return
        group.rights = rights
        for check in list(group.checks):
            try:
                if check in group.checks:  # Ending one watch may close a connection with others.
                    check(rights)
            except Exception:  # The log is being applied, which no connection may interrupt.
                log.exception("a watch could not be ended")
