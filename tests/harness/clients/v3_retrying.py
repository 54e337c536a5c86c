"""Adds retries and watches to the v3 JSON client of tests/harness/clients/v3.py."""

import urllib.request
from base64 import b64decode
from typing import Any

import orjson

from tests.harness.clients.v3 import post_v3, to_base64
from tests.harness.servers.processes import Server
from tests.harness.timeouts import TIMEOUT_SECONDS
from tests.harness.waiting import wait_until

GRPC_UNAVAILABLE = 14
"""A request that times out, or is interrupted by an election, fails with this status code."""

Change = tuple[int, str, str]
"""A Change is the revision, key and value of a put."""


def call_with_retry(server: Server, path: str, **message: Any) -> dict[str, Any]:
    """Sends a request until it is not UNAVAILABLE. A write may be applied more than once."""
    responses = []

    def available() -> bool:
        responses.append(post_v3(server, path, **message))
        return responses[-1].get("code") != GRPC_UNAVAILABLE

    wait_until(available, f"{path} is available")
    return responses[-1]


def watch_changes(server: Server, first: int, last: int) -> list[Change]:
    """Watches all keys from revision `first`, and returns the puts up to revision `last`."""
    # In etcd, the range from "\0" to "\0" means all keys.
    all_keys = {"key": to_base64("\0"), "range_end": to_base64("\0")}
    request = {"create_request": {**all_keys, "start_revision": first}}
    url = f"{server.endpoint.client_url}/v3/watch"
    changes: list[Change] = []
    with urllib.request.urlopen(url, orjson.dumps(request), timeout=TIMEOUT_SECONDS) as lines:
        for line in lines:
            result = orjson.loads(line)["result"]
            assert not result.get("canceled"), result
            for event in result.get("events", ()):
                kv = event["kv"]
                key = b64decode(kv["key"]).decode()
                value = b64decode(kv["value"]).decode()
                changes.append((int(kv["mod_revision"]), key, value))
            if changes and changes[-1][0] >= last:
                break
    return changes
