"""The two servers of an import or a move, and the user's choices."""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import cached_property
from http import HTTPStatus
from typing import Final, NamedTuple, Self

from vard_http._backup.guest import effective_guest, without_all_keys
from vard_http._backup.hidden_nodes import find_hidden
from vard_http._backup.http_server import HttpServer
from vard_http._backup.options import REQUEST_TIMEOUT_SECONDS, ConnectionOptions, Login
from vard_http._migration.v3_server import V3Server
from vard_http._statemachine.bump import DEFAULT_BUMP
from vard_http.client import ApiError, Client, Role, Tls, Unauthorized, v3
from vard_http.client.runtime.sync import wait_for
from vard_http.client.v3.messages import V3Missing


class Choices(NamedTuple):
    hidden: Sequence[str] = ()
    overwrite: bool = False
    leave_out: Collection[str] = ()
    """Has the values of --leave-out: what the copy may lack without failing."""
    bump: int = DEFAULT_BUMP


class Access(NamedTuple):
    """Holds the patterns of the v2 keys that a client may read and write."""

    read: Collection[str] = ()
    write: Collection[str] = ()


FULL_ACCESS: Final = Access(["/*"], ["/*"])


@dataclass(frozen=True)
class Side:
    """Makes the clients for one server. Its properties raise TransferError and ClientError."""

    url: str
    options: ConnectionOptions
    login: Login | None

    @classmethod
    def of(cls, url: str, options: ConnectionOptions) -> Self:
        """Returns the side, after a prompt for its password if that is needed."""
        return cls(url, options, options.read_login())

    def logged_in_as(self, login: Login | None) -> Self:
        return replace(self, login=login)

    @cached_property
    def v2(self) -> Client:
        return self.options.make_client(Client, self.url, self.login)

    @cached_property
    def v3(self) -> V3Server | None:
        """Is None if the server has no v3 API."""
        try:
            return V3Server(self.options.make_client(v3.Client, self.url, self.login))
        except V3Missing:
            return None

    def anonymous_access(self) -> Access | None:
        """Returns what v2 allows without a login, or None if this user may not see that."""
        anonymous = self.logged_in_as(None).v2
        has_auth = False
        with suppress(ApiError, Unauthorized):
            if has_auth := anonymous.auth_enabled():
                roles = self.v2.roles()
                guest = next((role for role in roles if role.name == "guest"), Role("guest"))
                if self._may_log_in_by_certificate():
                    guest = without_all_keys(guest)
                guest = effective_guest(guest, anonymous)
                return Access(guest.read, guest.write)
        # A gateway has v3's users, and in vard_http v3's authentication protects v2 too.
        try:
            anonymous.get("/")
        except Unauthorized:
            return Access()
        if self._may_log_in_by_certificate():
            return Access()
        return None if has_auth else FULL_ACCESS

    def _may_log_in_by_certificate(self) -> bool:
        """Returns whether v3's users protect v2, although a request without a password passes."""
        return bool(self.options.cert_file) and self.is_member_of_vard_http and self._has_v3_auth()

    def _has_v3_auth(self) -> bool:
        return self.v3 is not None and self.v3.is_authenticated

    def find_hidden(self) -> Collection[bytes] | None:
        """Returns the hidden v2 nodes, or None if they cannot be known. Raises OSError."""
        tls = self.options.tls or Tls()
        server = HttpServer(self.v2.endpoints[0], tls, REQUEST_TIMEOUT_SECONDS, *self.login or ())
        return wait_for(find_hidden(server))

    @cached_property
    def is_member_of_vard_http(self) -> bool:
        return self.v2.request("POST", "/vard/backup").status != HTTPStatus.NOT_FOUND
