"""Queries the history of keys with POST /vard/history."""

import base64
import json
from typing import Any

import msgspec

from tests.harness.servers.processes import Server


def query_history(server: Server, key: bytes, api: int, **more: object) -> Any:
    """Returns the parsed response for a key of the v2 or v3 API. `more` holds further fields."""
    body = msgspec.json.encode({"key": key, "api": api, **more})
    with server.connect() as connection:
        response = connection.request("POST", "/vard/history", {}, body)
    assert response.status == 200, response.body
    return json.loads(response.body)


def changes_of(
    server: Server, key: bytes, api: int, **more: object
) -> list[tuple[str, bytes | None]]:
    """Returns the action and the resulting value of each change to a key, newest first."""
    return [
        (item["action"], None if "deleted" in item else base64.b64decode(item["value"]))
        for item in query_history(server, key, api, **more)["changes"]
    ]


def values_at(server: Server, key: bytes, api: int, **more: object) -> dict[bytes, bytes | None]:
    """Returns the keys that have changed since revision `then`, with their values at that time."""
    return {
        base64.b64decode(item["key"]): item["value"] and base64.b64decode(item["value"])
        for item in query_history(server, key, api, **more)["keys"]
    }
