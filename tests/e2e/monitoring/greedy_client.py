"""A client that takes more than its share of a member."""

import json
import sys
from contextlib import ExitStack, closing, suppress
from http.client import HTTPConnection
from urllib.parse import urlsplit

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS

GREEDY = "127.0.0.2"


needs_second_address = pytest.mark.skipif(sys.platform != "linux", reason="needs 127.0.0.2")


def post(path, times=1, **fields):
    return "POST", f"/v3/{path}", json.dumps(fields) * times


def connect(server, address):
    port = urlsplit(server.endpoint).port
    return closing(HTTPConnection("127.0.0.1", port, TIMEOUT_SECONDS, (address, 0)))


WATCH = post("watch", create_request={"key": "aw=="})


def be_greedy(server, requests):
    """Returns a context manager that closes the connections."""
    with ExitStack() as stack:
        for request in requests:
            connection = stack.enter_context(connect(server, GREEDY))
            with suppress(ConnectionError):
                connection.request(*request)
        return stack.pop_all()
