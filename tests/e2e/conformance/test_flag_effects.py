"""Compares vard_http with etcd under the flags that change what clients receive."""

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from tests.e2e.conformance.departures import CORS_AS_IN_ETCD
from tests.e2e.conformance.runner import Runner, format_difference
from tests.e2e.conformance.side import Side
from tests.e2e.conformance.steps import SingleRequest, Step
from tests.harness.clients.wire import FORM, ConnectionEnded, request_bytes
from tests.harness.servers.processes import Server
from tests.harness.waiting import wait_until

pytestmark = [pytest.mark.etcd, pytest.mark.ci]


@dataclass(frozen=True)
class Case:
    """Holds flags, and requests whose responses they may change."""

    flags: tuple[str, ...]
    steps: tuple[Step, ...]


def request(method: str, target: str, **headers: str) -> SingleRequest:
    named = {name.replace("_", "-").title(): value for name, value in headers.items()}
    return SingleRequest("flag", request_bytes(method, target, named), method)


def put(form: str) -> SingleRequest:
    data = request_bytes("PUT", "/v2/keys/k", {"Content-Type": FORM}, form.encode())
    return SingleRequest("flag", data, "PUT")


TARGETS = ("/v2/keys/none", "/version", "/nope", "/v2/keys//a", "/v2/stats/self/")
# A site that is not listed is refused, and a listener on loopback serves every address. etcd does
# neither, so those cases are left to tests/unit/_api/http/test_sites.py.
ORIGINS = ("http://a:1", "http://b:2")
HOSTS = ("good", "good:99", "127.0.0.1", "127.0.0.1:1", "[::1]:2", "x.good")

CASES = {
    "cors": Case(
        ("--cors=http://b:2,http://a:1",),
        (
            *(request("GET", "/v2/keys/none", origin=origin) for origin in ORIGINS),
            *(request("GET", target, origin="http://a:1") for target in TARGETS),
            *(request("OPTIONS", target, origin="http://b:2") for target in TARGETS),
            request("POST", "/version", origin="http://a:1"),
            request("GET", "/v2/keys/none"),
        ),
    ),
    "enable-v2": Case(
        ("--enable-v2=false",),
        tuple(
            request(method, target)
            for method in ("GET", "PUT", "OPTIONS", "PATCH")
            for target in (
                *("/v2/keys", "/v2/keys/a", "/v2//keys", "/v2/members", "/v2/machines"),
                *("/v2/stats/self", "/v2/stats/store", "/v2/auth/users", "/v2/auth/enable"),
                *("/version", "/health", "/", "/v2"),
            )
        ),
    ),
    "max-request-bytes": Case(
        ("--max-request-bytes=99999999",),
        (
            put("value=" + "x" * ((10 << 20) - 6)),
            put("value=" + "x" * ((10 << 20) - 5)),
            put("value=" + "x" * ((10 << 20) + 100)),
            put("ttl=99&value=" + "%20" * 1_200_000),
        ),
    ),
}


@contextmanager
def started_pair(flags: Sequence[str]) -> Iterator[Runner]:
    with (
        Server("etcd", extra_flags=flags) as left,
        Server("vard", extra_flags=[CORS_AS_IN_ETCD, *flags]) as right,
    ):
        for server in (left, right):
            server.spawn()
        for server in (left, right):
            wait_until(lambda server=server: is_ready(server), "the server to start")
        yield Runner(Side("etcd", left), Side("vard", right))


def is_ready(server: Server) -> bool:
    """Returns whether the cluster version is known, which is the last of the initial entries."""
    try:
        with server.connect() as connection:
            return b"not_decided" not in connection.request("GET", "/version").body
    except OSError, ConnectionEnded:
        return False


@pytest.mark.parametrize("name", CASES)
def test_vard_responds_like_etcd(name: str) -> None:
    case = CASES[name]
    with started_pair(case.flags) as pair:
        for step in case.steps:
            difference = pair.replay_one(step)
            assert difference is None, format_difference(difference, ("etcd", "vard"))


def test_the_whitelist_refuses_what_it_refuses_in_etcd() -> None:
    """The text of the refusal differs, because etcd's names its own program and rules."""
    requests = [
        *(("GET", "/v2/keys/none", host) for host in HOSTS),
        *(("GET", target, "evil<b>%22") for target in TARGETS),
        *(("OPTIONS", target, "bad:1") for target in TARGETS),
        ("PUT", "/v2/keys/none", "bad"),
    ]
    with started_pair(["--host-whitelist=good,127.0.0.1,::1"]) as pair:
        for method, target, host in requests:
            with pair.left.server.connect() as etcd, pair.right.server.connect() as vard:
                expected = etcd.request(method, target, {"Host": host})
                assert vard.request(method, target, {"Host": host}).status == expected.status
