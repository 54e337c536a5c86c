"""Provides v2 clients that fail over between members, as etcd's own clients do."""

import json
from collections import deque
from collections.abc import Iterable, Mapping
from urllib.parse import urlsplit

from tests.harness.clients.http1 import Response
from tests.harness.clients.v2 import CONNECTION_ERRORS
from tests.harness.clients.wire import Connection

REQUESTS_PER_SYNC = 10


class FailoverClient:
    """A FailoverClient is connected to the first of `ports`.

    It moves to the next port after a 5xx status, or if no complete response arrives within
    `timeout` seconds.
    """

    def __init__(self, ports: Iterable[int], timeout: float) -> None:
        self.ports = deque(ports)
        self._timeout = timeout
        self._connection: Connection | None = None

    def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str] | None = None,
        body: bytes | None = None,
    ) -> Response:
        """Sends a request to the current member, without retrying. Raises CONNECTION_ERRORS."""
        try:
            if self._connection is None:
                self._connection = Connection(self.ports[0], self._timeout)
            response = self._connection.request(method, target, headers, body)
        except CONNECTION_ERRORS:
            self._fail_over()
            raise
        if response.status >= 500:
            self._fail_over()
        return response

    def close(self) -> None:
        """Closes the connection. The next request opens a new one."""
        if self._connection is not None:
            self._connection.close()
            self._connection = None

    def _fail_over(self) -> None:
        self.close()
        self.ports.rotate(-1)


class AutoSyncClient(FailoverClient):
    """Refreshes `ports` from the member list every REQUESTS_PER_SYNC requests.

    The Go client does this every few seconds (`AutoSync`), etcdctl before each command, and
    python-etcd after each failover.
    """

    def __init__(self, ports: Iterable[int], timeout: float) -> None:
        super().__init__(ports, timeout)
        self._requests = 0

    def request(
        self,
        method: str,
        target: str,
        headers: Mapping[str, str] | None = None,
        body: bytes | None = None,
    ) -> Response:
        self._requests += 1
        if self._requests % REQUESTS_PER_SYNC == 0:
            self._sync()
        return super().request(method, target, headers, body)

    def _sync(self) -> None:
        response = super().request("GET", "/v2/members")
        if response.status == 200:
            urls = [
                url
                for member in json.loads(response.body)["members"]
                for url in member["clientURLs"]
            ]
            others = {urlsplit(url).port or 0 for url in urls} - {self.ports[0]}
            self.ports = deque([self.ports[0], *sorted(others)])
