"""Runs etcd or vard_http as a v2 proxy."""

import json
from collections.abc import Sequence
from typing import Self

from tests.harness.clients.v2 import get
from tests.harness.servers.processes import Endpoint, Kind, Server
from tests.harness.waiting import wait_until

NO_REFRESH = "--proxy-refresh-interval=3600000"
"""With this flag, a proxy does not fetch the member list again during a test."""

PROXY_CONFIG_PATH = "/v2/config/local/proxy"

ENDPOINT_FAILED = b'{"message":"httpproxy: unable to get response from 1 endpoint(s)"}'
NO_ENDPOINTS = b'{"message":"httpproxy: zero endpoints currently available"}'


class Proxy(Server):
    """Forwards requests to the members at `peer_urls`."""

    def __init__(self, kind: Kind, peer_urls: Sequence[str], *flags: str) -> None:
        cluster = ",".join(f"m{number}={url}" for number, url in enumerate(peer_urls))
        super().__init__(kind, Endpoint("p"), initial_cluster=cluster, extra_flags=flags)

    def __enter__(self) -> Self:
        return self

    def serve(self, endpoints: int = 1) -> None:
        """Starts the proxy and waits until it knows `endpoints` client URLs."""
        self.spawn()

        def known() -> bool:
            try:
                return len(json.loads(get(self, PROXY_CONFIG_PATH).body)["endpoints"]) == endpoints
            except OSError:
                assert self.alive, self.log()
                return False

        wait_until(known, f"the proxy knows {endpoints} endpoints")
