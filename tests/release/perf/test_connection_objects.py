"""Keeps the objects that exist for each client connection small."""

import gc
from collections import Counter
from contextlib import ExitStack
from urllib.parse import urlsplit

import pytest

from tests.harness.clients.channels import open_channel
from tests.harness.clients.wire import Connection, open_watch
from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http.embed import Server

pytestmark = pytest.mark.ci

CLIENTS = 10

MAX_SHARED_KEYS = 29
"""Up to this many attributes, the instances of a class share the keys of their `__dict__`.

With one more, CPython gives each a table of 1.5 KB. Attributes in `__slots__` do not count.
"""


def own_objects():
    return [each for each in gc.get_objects() if is_own(type(each))]


def is_own(kind):
    return str(kind.__module__).startswith("vard_http.")


def connect_clients(server, stack):
    port = urlsplit(server.endpoint).port
    for _ in range(CLIENTS):
        stack.enter_context(Connection(port))
        watch = open_watch(port, "/v2/keys/key?wait=true")
        stack.enter_context(watch.connection)
        channel = stack.enter_context(open_channel(server.address))
        channel.unary_unary("/etcdserverpb.Maintenance/Status")(b"", TIMEOUT_SECONDS)


def test_the_objects_of_connections_share_the_keys_of_their_attributes():
    with Server(enable_v2=True) as server, ExitStack() as stack:
        earlier = {id(each): each for each in own_objects()}
        connect_clients(server, stack)
        created = [each for each in own_objects() if id(each) not in earlier]
        counts = Counter(map(type, created))
        sizes = {
            type(each).__name__: len(getattr(each, "__dict__", ()))
            for each in created
            if counts[type(each)] >= CLIENTS
        }
    assert "GrpcConnection" in sizes
    assert "Http1Connection" in sizes
    assert not {name: size for name, size in sizes.items() if size > MAX_SHARED_KEYS}
