"""Compares vard_http with etcd on the forms in which the public v2 clients send their requests.

confd, flannel, SkyDNS, libkv and valkeyrie use etcd's own Go client, and differ in their options.
"""

import pytest

from tests.e2e.conformance.departures import CORS_AS_IN_ETCD
from tests.e2e.conformance.runner import Runner, format_difference
from tests.e2e.conformance.side import Side
from tests.e2e.conformance.steps import SingleRequest
from tests.harness.clients.wire import FORM, request_bytes
from tests.harness.servers.processes import start_server

pytestmark = [pytest.mark.etcd, pytest.mark.ci]

MAX_INDEX = 2**64 - 1
GO_ETCD = {"Content-Type": f"{FORM}; param=value"}
NODE_ETCD = {"Accept": "application/json"}
CHUNKED = {"Content-Type": FORM, "Transfer-Encoding": "chunked"}


def send(method, target, body=None, headers=None):
    if headers is None:
        headers = {} if body is None else {"Content-Type": FORM}
    return SingleRequest(
        "client", request_bytes(method, f"/v2/keys{target}", headers, body), method
    )


REQUESTS = {
    "libkv and valkeyrie": [
        send("PUT", "/lock?prevExist=false", b"ttl=200&value="),
        send("PUT", f"/lock?prevExist=true&prevIndex={MAX_INDEX}", b"ttl=200&value="),
        # A waiter keeps the index of its last attempt, while the lock is held and once it is free.
        send("PUT", f"/lock?prevExist=false&prevIndex={MAX_INDEX}", b"ttl=200&value="),
        send("DELETE", "/lock"),
        send("PUT", f"/lock?prevExist=false&prevIndex={MAX_INDEX}", b"ttl=200&value="),
        send("PUT", "/lock?prevExist=false&prevIndex=4", b"ttl=200&value="),
        send("PUT", "/lock?prevExist=true&prevIndex=4&prevValue=old", b"value=new"),
        send("DELETE", "/lock?prevIndex=4&prevValue=old"),
    ],
    "confd and SkyDNS": [
        send("PUT", "/skydns/local/a", b"value=%7B%22host%22%3A%22a%22%7D"),
        send("GET", "/skydns?quorum=true&recursive=true&sorted=true"),
        send("GET", "/skydns/local?quorum=false&recursive=true&sorted=false"),
        send("GET", "/skydns?recursive=true&wait=true&waitIndex=1"),
    ],
    "flannel": [
        send("PUT", "/subnets/10.1.5.0-24?prevExist=false", b"ttl=86400&value=%7B%7D"),
        send("PUT", "/subnets/10.1.5.0-24?prevIndex=1", b"ttl=86400&value=%7B%7D"),
        send("GET", "/subnets?quorum=true&recursive=true&sorted=false"),
    ],
    "go-etcd": [
        # An empty value is left out of the form.
        send("PUT", "/go/empty", b"", GO_ETCD),
        send("PUT", "/go/empty", b"ttl=200", GO_ETCD),
        send("PUT", "/go/directory?dir=true&prevExist=false", b"", GO_ETCD),
        send("POST", "/go/directory", b"", GO_ETCD),
        send("POST", "/go/directory", b"ttl=200&value=v", GO_ETCD),
        send("DELETE", "/go/directory?dir=false&recursive=true"),
    ],
    "python-etcd and Patroni": [
        send("PUT", "/python/k", b""),
        send("PUT", "/python/k", b"value=v&prevIndex=0"),
        send("PUT", "/python/k", b"ttl=200&refresh=true&prevExist=true"),
        # The caller's conditions are passed on in any combination.
        send("PUT", "/python/new", b"value=v&prevExist=false&prevValue=old"),
        send("POST", "/python/queue", b"value=v&prevIndex=3"),
        send("DELETE", "/python/k?prevValue=v"),
    ],
    "etcd4j": [
        send("PUT", "/java/k", b"ttl=&value=v"),
        send("PUT", "/java/k", b"6\r\nvalue=\r\n4\r\nlong\r\n0\r\n\r\n", CHUNKED),
        send("PUT", "/java/directory", b"dir=true&ttl="),
        send("GET", "/java?dir=true&consistent=true&sorted=true"),
        send("GET", "/java/k?consistent=true&wait=true&waitIndex=1"),
    ],
    "node-etcd": [
        # Only the value is in the body. Without one, there is no Content-Type.
        send(
            "PUT", "/node/k?ttl=200&prevExist=false", b"value=v", NODE_ETCD | {"Content-Type": FORM}
        ),
        send("PUT", "/node/k?ttl=200&refresh=true", b"", NODE_ETCD),
        send("PUT", "/node/k", b"", NODE_ETCD),
        send("PUT", "/node/directory?dir=true", b"", NODE_ETCD),
        send("DELETE", "/node/directory?dir=true", b"", NODE_ETCD),
    ],
}


@pytest.fixture(scope="module")
def pair():
    with start_server("etcd") as left, start_server("vard", [CORS_AS_IN_ETCD]) as right:
        yield Runner(Side("etcd", left), Side("vard", right))


@pytest.mark.parametrize("client", REQUESTS)
def test_a_client_gets_the_responses_of_etcd(pair, client):
    for step in REQUESTS[client]:
        difference = pair.replay_one(step)
        assert difference is None, format_difference(difference, ("etcd", "vard"))
