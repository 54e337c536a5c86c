"""Keeps a client's requests and credentials from URLs at which another cluster responds.

A member advertises the URLs of its own network. From the near end of a tunnel, those can lead to
another cluster. So such a URL is used only after it has shown the cluster's ID to a request without
credentials. Like exchange.py, this module does no I/O.
"""

import json
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import replace
from http import HTTPStatus
from typing import Final

from vard_http.client.model import Response
from vard_http.client.requests import get_request, json_request
from vard_http.client.transport.endpoints import Endpoints
from vard_http.client.transport.exchange import Abandon, Attempt, Failure, Open, Operation

_MEMBER_LISTS: Final = ("/v2/members", "/vard/members")
"""Anybody may read these. vard_http serves the second one even if v2 is disabled."""

_WATCH: Final = replace(
    json_request("POST", "/v3/watch", {"create_request": {"key": "AA=="}}),  # the key b"\0"
    repeatable=True,
    hold=2.0,
    streamed=True,
)
"""With auth enabled, etcd 3.5 shows its ID to an anonymous client only as it rejects a watch."""


class OtherCluster(Failure):
    """The outcome of a check that has found another cluster's ID."""


class ClusterGuard:
    """Knows which URLs have yet to show the cluster's ID. The user's own endpoints never have to.

    `checks_any_url` extends the check from the URLs that a sync has added to every other URL.
    """

    def __init__(self, endpoints: Endpoints) -> None:
        self.checks_any_url = False
        self._endpoints = endpoints
        self._cluster_id: int | None = None
        self._trusted = set(endpoints.urls)
        self._advertised: set[str] = set()

    def expect(self, cluster_id: int, urls: Iterable[str]) -> None:
        """Records the cluster's ID, and the URLs that its members advertise."""
        self._cluster_id = cluster_id
        self._advertised.update(urls)

    def is_trusted(self, url: str) -> bool:
        """Returns whether the user has named `url`, or it has shown the cluster's ID."""
        return url in self._trusted

    def must_check(self, url: str) -> bool:
        return url not in self._trusted and (self.checks_any_url or url in self._advertised)

    def check(self, url: str, timeout: float | None) -> Operation[Failure | None]:
        """Trusts `url` if it has the cluster's ID, and otherwise returns why it does not."""
        if self._cluster_id is None:
            self._cluster_id = yield from self._read_own_id(timeout)
        if self._cluster_id is None:
            return Failure("no endpoint shows a cluster ID to compare with", sent=False)
        found = yield from _read_cluster_id(url, timeout)
        if isinstance(found, Failure):
            return replace(found, sent=False)  # The caller's own request was not sent.
        if found != self._cluster_id:
            reason = f"another cluster responds there: {found:x} instead of {self._cluster_id:x}"
            return OtherCluster(reason, sent=False)
        self._trusted.add(url)
        return None

    def _read_own_id(self, timeout: float | None) -> Operation[int | None]:
        for url in filter(self.is_trusted, self._endpoints.order()):
            found = yield from _read_cluster_id(url, timeout)
            if not isinstance(found, Failure):
                return found
        return None


def cluster_id_of(response: Response) -> int | None:
    """Returns the cluster ID in a response of either API, if it has one."""
    with suppress(KeyError, ValueError):
        return int(response.headers["x-etcd-cluster-id"], 16)
    with suppress(KeyError, TypeError, ValueError, AttributeError, RecursionError):
        message = json.loads(response.body.partition(b"\n")[0])  # A stream has one on each line.
        return int(message.get("result", message)["header"]["cluster_id"])
    return None


def _read_cluster_id(url: str, timeout: float | None) -> Operation[int | Failure]:
    """Asks for the cluster ID at `url`, without credentials."""
    for request in (*map(get_request, _MEMBER_LISTS), _WATCH):
        outcome = yield Attempt(url, request, timeout, trusted=False)
        if isinstance(outcome, Open):
            yield Abandon()
            outcome = outcome.head
        if isinstance(outcome, Failure):
            return outcome
        assert isinstance(outcome, Response)
        if (cluster_id := cluster_id_of(outcome)) is not None:
            return cluster_id
        if outcome.status != HTTPStatus.NOT_FOUND:
            break
    return Failure("it does not show its cluster ID", sent=False)
