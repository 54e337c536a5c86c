"""How a joining member validates the member list of a running cluster."""

import contextlib
import socket
import ssl
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.harness.timeouts import TIMEOUT_SECONDS
from vard_http._replica import StartError
from vard_http._replica.cluster.join import (
    MAX_RESPONSE_BYTES,
    RemoteMember,
    assign_ids,
    fetch_cluster,
)

A, B, C = "http://a:1", "http://b:1", "http://c:1"


def resolve(address: str) -> str:
    return {"a:1": "10.0.0.1:1", "alias:1": "10.0.0.1:1"}.get(address, address)


def test_ids_are_assigned_by_matching_peer_urls() -> None:
    members = [RemoteMember(1, (B,)), RemoteMember(2, ("http://alias:1",))]
    assert assign_ids({"one": (A,), "two": (B,)}, members, resolve) == {"two": 1, "one": 2}


@pytest.mark.parametrize(
    ("members", "reason"),
    [
        ([RemoteMember(1, (A,))], "member count is unequal"),
        ([RemoteMember(1, (A,)), RemoteMember(0xC, (C,))], r"\(1 http://a:1, c http://c:1\)"),
        ([RemoteMember(1, (A,)), RemoteMember(2, (A, B))], r"\(1 http://a:1, 2 http://a:1 http"),
    ],
)
def test_mismatched_members_are_rejected(members: list[RemoteMember], reason: str) -> None:
    with pytest.raises(StartError, match=reason):
        assign_ids({"one": (A,), "two": (B,)}, members, resolve)


@pytest.mark.parametrize(
    ("cluster", "body"),
    [
        ("c", b'[{"id":18446744073709551616,"peerURLs":["http://a:1"]}]'),
        ("c", b'[{"id":0,"peerURLs":["http://a:1"]}]'),
        ("-1", b'[{"id":1,"peerURLs":["http://a:1"]}]'),
        ("f" * 17, b'[{"id":1,"peerURLs":["http://a:1"]}]'),
        ("c", b'[{"id":1,"peerURLs":["http://a:1"]}%b]' % (b" " * MAX_RESPONSE_BYTES)),
    ],
    ids=["id too large", "id is zero", "negative cluster", "cluster too large", "oversized"],
)
def test_an_invalid_member_list_is_rejected(cluster: str, body: bytes) -> None:
    head = f"HTTP/1.0 200 OK\r\nX-Etcd-Cluster-Id: {cluster}\r\n\r\n".encode()
    failures: list[object] = []
    with socket.create_server(("127.0.0.1", 0)) as listener, ThreadPoolExecutor(1) as threads:

        def respond() -> None:
            with listener.accept()[0] as connection:
                connection.recv(8192)
                with contextlib.suppress(OSError):
                    connection.sendall(head + body)

        responded = threads.submit(respond)
        url = f"http://127.0.0.1:{listener.getsockname()[1]}"
        remote = fetch_cluster(
            [url],
            TIMEOUT_SECONDS,
            ssl.create_default_context,
            lambda *_, **fields: failures.append(fields),
        )
        responded.result(TIMEOUT_SECONDS)
    assert remote is None
    assert failures
