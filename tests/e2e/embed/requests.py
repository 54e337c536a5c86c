"""Sends blocking requests to an embedded server, each on a new connection."""

import json
from base64 import b64decode, b64encode
from contextlib import closing
from http.client import HTTPConnection

from tests.harness.timeouts import TIMEOUT_SECONDS


def connect(server):
    return closing(HTTPConnection(server.host, server.port, timeout=TIMEOUT_SECONDS))


def send(connection, path, **fields):
    """Sends a v3 request without waiting for its response. Strings are encoded as base64."""
    body = {
        name: b64encode(value.encode()).decode() if name in ("key", "value") else value
        for name, value in fields.items()
    }
    connection.request("POST", f"/v3/{path}", json.dumps(body))


def call(server, path, **fields):
    """Returns the status and the decoded body of the response to a v3 request."""
    with connect(server) as connection:
        send(connection, path, **fields)
        response = connection.getresponse()
        return response.status, json.load(response)


def put(server, key, value, **fields):
    status, body = call(server, "kv/put", key=key, value=value, **fields)
    assert status == 200, body


def get(server, key, **fields):
    """Returns the value of a key, or None."""
    status, body = call(server, "kv/range", key=key, **fields)
    assert status == 200, body
    return b64decode(body["kvs"][0]["value"]).decode() if "kvs" in body else None
