"""Finds the members for `vardctl auth setup`, and tries each of them without a login afterwards.

Users and roles are replicated, but each member has its own flags for whether and how it serves v2.
"""

import secrets
import time
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from vard_http._util.terminal import escape_name
from vard_http._vardctl.output.console import (
    ExitCode,
    command_error,
    echo_error,
    is_v2_disabled,
)
from vard_http._vardctl.session import Session
from vard_http.client import Client, ClientError, accounts
from vard_http.client.v3 import accounts as v3_accounts
from vard_http.client.v3 import maintenance
from vard_http.client.v3.messages import rpc_call, to_base64

_TIMEOUT_SECONDS: Final = 5.0
_CATCH_UP_SECONDS: Final = 5.0
"""A follower has this long to apply the change, before it counts as open."""

_POLL_INTERVAL_SECONDS: Final = 0.1


class Survey:
    """Contacts each member at the user's endpoints, or else at the URLs that it advertises.

    The constructor raises ClientError if no endpoint responds.
    """

    def __init__(self, session: Session) -> None:
        self._session = session
        members = session.v3.call(maintenance.members())
        self.first_url = session.v3.api.endpoints.order()[0]
        self.v2_url: str | None = None
        """The first URL that serves v2, if there is one."""
        self._urls: dict[int, str] = {}
        """Has a URL for each member that has responded, by the member's ID."""
        self._learner_urls: set[str] = set()
        self._unreachable: list[str] = []
        self._visit(self.first_url)
        ids = {int(member.id, 16) for member in members}
        for url in session.v3.endpoints:
            if url != self.first_url and not ids <= self._urls.keys():
                self._visit(url, among=ids)
        for member in members:
            id = int(member.id, 16)
            reasons = [self._visit(url) for url in member.client_urls if id not in self._urls]
            if id not in self._urls and member.client_urls:  # Even a learner accepts v2 writes.
                reason = "; ".join(filter(None, reasons)) or "another member responds at its URL"
                self._unreachable.append(f"{escape_name(member.name)} ({reason})")

    def check_closed(self) -> None:
        """Raises CommandError if a member lets a client in without a login, or may do so."""
        deadline = time.monotonic() + _CATCH_UP_SECONDS
        with self._session.new_anonymous_client(Client, certificate=False) as anonymous:
            for url in self._urls.values():
                while gap := next(self._gaps(anonymous, url), None):
                    if time.monotonic() > deadline:
                        raise command_error(ExitCode.UNHEALTHY, f"{url} {gap}")
                    time.sleep(_POLL_INTERVAL_SECONDS)
        if not self._unreachable:
            return
        untried = f"not tried without a login: {', '.join(self._unreachable)}"
        if self.v2_url is None:
            reason = (
                f"{untried}. If such a member serves v2, that is still open. Repeat this command"
                " with --endpoints that reach every member"
            )
            raise command_error(ExitCode.UNHEALTHY, reason)
        echo_error(f"Warning: {untried}. A member gets these settings as it catches up.")

    def _visit(self, url: str, among: set[int] | None = None) -> str:
        """Records the member at `url`, unless its ID is not `among` these. Returns any error."""
        status = replace(rpc_call("maintenance/status", {}), endpoint=url)
        try:
            response = self._session.v3.call(status, _TIMEOUT_SECONDS)
            id = int(response["header"].get("member_id", 0))
            if response.get("isLearner"):
                self._learner_urls.add(url)
            if among is None or id in among:
                if self._v2_auth(url) is not None:
                    self.v2_url = self.v2_url or url
                self._urls.setdefault(id, url)
        except (ClientError, ValueError) as error:  # ValueError: an unusable URL
            return str(error)
        return ""

    def _v2_auth(self, url: str) -> bool | None:
        """Returns whether v2 has auth enabled at `url`, or None if v2 is not served there."""
        call = replace(accounts.auth_enabled(), endpoint=url)
        try:
            return self._session.client.call(call, _TIMEOUT_SECONDS)
        except ClientError as error:
            if is_v2_disabled(error):
                return None
            raise

    def _gaps(self, anonymous: Client, url: str) -> Iterator[str]:
        """Yields the ways in which the member at `url` is open.

        A member may accept no connection without a certificate, and a certificate is a login. So
        the member is also asked whether it has auth enabled.
        """
        try:
            if self._v2_auth(url) is False:
                yield "still has authentication disabled in v2; repeat this command there"
            call = replace(v3_accounts.auth_enabled(), endpoint=url)
            is_voter = url not in self._learner_urls  # A learner does not answer this.
            if is_voter and not self._session.v3.call(call, _TIMEOUT_SECONDS):
                yield "still has authentication disabled in v3"
        except ClientError as error:
            yield f"could not be tried without a login: {error}"
        missing_key = f"/{secrets.token_hex(16)}"  # Deleting it needs the right to write.
        with suppress(ClientError):
            for method in ("GET", "DELETE"):
                response = anonymous.request(method, f"/v2/keys{missing_key}", endpoint=url)
                # With v2 disabled, the same status comes without JSON.
                if response.status == HTTPStatus.NOT_FOUND and response.body.startswith(b"{"):
                    yield "still accepts v2 requests without a login"
        with suppress(ClientError):
            read = {"key": to_base64(missing_key.encode()), "serializable": True}
            response = anonymous.request("POST", "/v3/kv/range", json=read, endpoint=url)
            if response.status == HTTPStatus.OK:
                yield "still accepts v3 requests without a login"
